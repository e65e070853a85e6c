//! The hosts of a connection string and the choice among them (PostgreSQL documentation, "Specifying Multiple Hosts").

use std::net::IpAddr;
use std::path::Path;

use super::parameters::Parameters;
use super::{PostgresUrlError, invalid};

const DEFAULT_PORT: u16 = 5432;
/// The socket directory of distribution packages. Builds from source use `/tmp`.
const PACKAGED_SOCKET_DIRECTORY: &str = "/var/run/postgresql";

/// One entry of the host list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    /// A host name, an IP address, or the directory of a Unix socket.
    pub(super) name: String,
    /// The address to connect to without resolving `name`.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

impl Host {
    pub(super) fn name_in_password_file(&self) -> &str {
        if self.name == default_socket_directory() { "localhost" } else { &self.name }
    }
}

fn default_socket_directory() -> &'static str {
    if Path::new(PACKAGED_SOCKET_DIRECTORY).is_dir() { PACKAGED_SOCKET_DIRECTORY } else { "/tmp" }
}

/// Combines the lists `host`, `hostaddr` and `port` into at least one host.
pub(super) fn list(parameters: &Parameters) -> Result<Vec<Host>, PostgresUrlError> {
    let entries = |name| match parameters.get(name) {
        None => Vec::new(),
        Some(directory) if directory.starts_with('/') && Path::new(directory).is_dir() => vec![directory],
        Some(list) => list.split(',').map(str::trim).collect(),
    };
    let (names, addresses, ports) = (entries("host"), entries("hostaddr"), entries("port"));
    let count = if names.is_empty() { addresses.len().max(1) } else { names.len() };
    for (name, found, is_shared) in [("hostaddr", addresses.len(), false), ("port", ports.len(), ports.len() == 1)] {
        if found != 0 && found != count && !is_shared {
            let name = parameters.describe(name);
            return Err(invalid(format!("{name} has {found} entries for {count} hosts; give one for each host")));
        }
    }
    let host = |index: usize| {
        let address = entry(&addresses, index).map(str::parse::<IpAddr>).transpose();
        let address = address
            .map_err(|_| invalid(format!("{} must be a numeric IP address", parameters.describe("hostaddr"))))?;
        let port = entry(&ports, if ports.len() == 1 { 0 } else { index }).map_or(Ok(DEFAULT_PORT), str::parse);
        // The value is not repeated: in `user:password/database`, with the host forgotten, it is the password.
        let port =
            port.map_err(|_| invalid(format!("{} must be a number from 1 to 65535", parameters.describe("port"))))?;
        let name = match (entry(&names, index), address) {
            (Some(name), _) if name.contains('@') && !name.starts_with('/') => return Err(PostgresUrlError::AtSign),
            (Some(name), _) => name.to_owned(),
            (None, Some(address)) => address.to_string(),
            (None, None) => default_socket_directory().to_owned(),
        };
        Ok(Host { name, address, port })
    };
    (0..count).map(host).collect()
}

fn entry<'a>(list: &[&'a str], index: usize) -> Option<&'a str> {
    list.get(index).copied().filter(|entry| !entry.is_empty())
}

/// The kind of server to connect to: `target_session_attrs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
    /// The default with several hosts. libpq takes the first that responds, but the connector's slot is on the primary.
    PreferPrimary,
}

/// The state of a server, as a new session sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerState {
    pub(crate) is_standby: bool,
    pub(crate) is_read_only: bool,
}

impl Target {
    pub(super) fn new(parameters: &Parameters, host_count: usize) -> Result<Target, PostgresUrlError> {
        let choices = [
            ("any", Target::Any),
            ("read-write", Target::ReadWrite),
            ("read-only", Target::ReadOnly),
            ("primary", Target::Primary),
            ("standby", Target::Standby),
            ("prefer-standby", Target::PreferStandby),
        ];
        let default = if host_count > 1 { Target::PreferPrimary } else { Target::Any };
        Ok(parameters.choice("target_session_attrs", &choices)?.unwrap_or(default))
    }

    /// The reason why `server` is not of this kind, if it is not.
    pub(crate) fn mismatch(self, server: ServerState) -> Option<&'static str> {
        match self {
            Target::ReadWrite if server.is_read_only => Some("it is read-only, and target_session_attrs is read-write"),
            Target::ReadOnly if !server.is_read_only => Some("it is writable, and target_session_attrs is read-only"),
            Target::Primary | Target::PreferPrimary if server.is_standby => {
                Some("it is a standby, and target_session_attrs is primary")
            }
            Target::Standby | Target::PreferStandby if !server.is_standby => {
                Some("it is a primary, and target_session_attrs is standby")
            }
            _ => None,
        }
    }

    /// Whether a writable primary among the other hosts would be better than `server`, which is of this kind.
    pub(crate) fn prefers_writable(self, server: ServerState) -> bool {
        matches!(self, Target::Primary | Target::PreferPrimary) && server.is_read_only
    }

    /// Whether any server is accepted when none is of this kind.
    pub(crate) fn is_preference(self) -> bool {
        matches!(self, Target::PreferStandby | Target::PreferPrimary)
    }
}
