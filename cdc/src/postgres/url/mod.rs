//! PostgreSQL connection settings, read by libpq's rules. The password is kept out of everything that is printed.
//!
//! ```text
//! text ─▶ syntax ─▶ dialect (JDBC, SQLAlchemy, Prisma) ─▶ parameters (+ service file, PG* variables) ─▶ PostgresUrl
//! ```

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio_postgres::config::{self, SslMode};

use super::tls::{ChannelBinding, SettingsError, TlsMode, TlsSettings};
use hosts::Host;
pub(crate) use hosts::{ServerState, Target};
use parameters::{Environment, Parameters};

mod dialect;
mod files;
mod hosts;
mod ignored;
mod parameters;
mod replication_login;
mod syntax;
#[cfg(test)]
mod tests;

/// Long enough for a slow handshake, short enough to try again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A peer that vanished without a word is noticed within about half a minute.
pub(crate) const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
pub(crate) const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);

/// `postgresql://user:password@host:port[,host:port…]/database?…`, libpq's `key=value` form, or a JDBC, SQLAlchemy or
/// Prisma URL. `/path` as host is the directory of a Unix socket. Printing it, `Debug` included, never shows the password.
///
/// As in libpq, parsing takes missing parameters from the service file and the `PG*` variables, unless the text has
/// `use_environment=false`. The password file is read for each connection.
///
/// TLS is as libpq has it: `sslmode` (`prefer` by default), `sslrootcert` (a file, or `system`; else
/// `~/.postgresql/root.crt`), `sslcert` and `sslkey` (else `~/.postgresql/postgresql.crt` and `.key`),
/// `channel_binding` (`prefer` by default).
#[derive(Clone, PartialEq, Eq)]
pub struct PostgresUrl {
    /// Never empty.
    hosts: Vec<Host>,
    target: Target,
    shuffles_hosts: bool,
    /// The settings that all hosts share.
    config: tokio_postgres::Config,
    tls: TlsSettings,
    /// `None` if a password is given.
    password_file: Option<PathBuf>,
    /// The variables and the service that supplied settings, for error messages.
    inherited: Vec<String>,
    warnings: Warnings,
    /// `require_auth=password`.
    asks_for_clear_password: bool,
    /// The login of `postgres.replication.url`.
    replication: Option<Arc<PostgresUrl>>,
}

/// Two URLs that differ only in ignored parameters are equal, so their warnings are not compared.
#[derive(Clone, Eq)]
struct Warnings(Vec<String>);

impl PartialEq for Warnings {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// An address that cannot be used.
#[derive(Debug, Error)]
pub enum PostgresUrlError {
    /// Not an address.
    #[error("the PostgreSQL URL is invalid; expected postgresql://user:password@host:port/database")]
    Syntax(#[source] tokio_postgres::Error),
    /// The address is empty, and the environment names no host either.
    #[error("the PostgreSQL URL names {0} hosts; expected postgresql://user@host/database, or set PGHOST")]
    Hosts(usize),
    /// No user.
    #[error("the PostgreSQL URL names no user; expected postgresql://user@host/database, or set PGUSER")]
    NoUser,
    /// A password that is not text.
    #[error("the PostgreSQL password is not UTF-8")]
    Password,
    /// An `@` behind the first: what was taken for the host or database is the rest of a password.
    #[error("the PostgreSQL URL has more than one @; in a password write it as %40")]
    AtSign,
    /// An invalid or unsupported part of the address, about TLS or anything else. The message names it.
    #[error("invalid PostgreSQL URL: {0}")]
    Tls(#[from] SettingsError),
}

/// Logs the warnings that the first connection would log.
pub fn log_url_warnings(url: &PostgresUrl) {
    url.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
}

/// A warning if `password` is a console's placeholder, such as `[YOUR-PASSWORD]` or `{your_password}`.
fn placeholder_warning(password: &str) -> Option<String> {
    let inner = password.strip_prefix(['[', '{', '<'])?.strip_suffix([']', '}', '>'])?;
    let warning = "the password in the PostgreSQL URL looks like a placeholder; replace it, including its brackets";
    inner.to_ascii_lowercase().ends_with("password").then(|| warning.to_owned())
}

/// The error for an invalid part. `message` must not repeat text that could belong to a password.
fn invalid(message: impl Into<String>) -> PostgresUrlError {
    SettingsError::Invalid(message.into()).into()
}

impl PostgresUrl {
    fn parse(text: &str, environment: Environment<'_>) -> Result<PostgresUrl, PostgresUrlError> {
        let parts = syntax::split(text)?;
        let dialect::Translation { mut parameters, mut warnings } = dialect::translate(parts)?;
        warnings.extend(parameters.get("password").and_then(placeholder_warning));
        let uses_environment =
            parameters.choice("use_environment", &[("true", true), ("false", false)])? != Some(false);
        let environment = if uses_environment { environment } else { &|_: &str| None };
        parameters.inherit(environment)?;
        parameters.refuse_unsupported()?;
        if text.trim().is_empty() && parameters.get("host").or(parameters.get("hostaddr")).is_none() {
            return Err(PostgresUrlError::Hosts(0));
        }
        let hosts = hosts::list(&parameters)?;
        let tls = TlsSettings::of_options(&parameters.pairs()).map_err(|error| parameters.with_tls_origins(error))?;
        warnings.extend(tls.warning());
        let password_file = match (parameters.get("password"), parameters.get("passfile")) {
            (Some(_), _) => None,
            (None, Some(path)) => Some(PathBuf::from(path)),
            (None, None) => files::in_home(environment, ".pgpass"),
        };
        Ok(PostgresUrl {
            target: Target::new(&parameters, hosts.len())?,
            shuffles_hosts: parameters.choice("load_balance_hosts", &[("disable", false), ("random", true)])?
                == Some(true),
            config: shared_config(&parameters, environment)?,
            inherited: parameters.origins(|_| true),
            hosts,
            tls,
            password_file,
            warnings: Warnings(warnings),
            asks_for_clear_password: parameters.get("require_auth") == Some("password"),
            replication: None,
        })
    }

    /// For `tokio-postgres`: the first host only, because `Control` chooses among several.
    pub(crate) fn client_config(&self) -> tokio_postgres::Config {
        let mut config = self.config.clone();
        // A host that is only an address is also the name that its certificate must have.
        config.host(self.host()).port(self.port());
        if let Some(address) = self.hosts[0].address {
            config.hostaddr(address);
        }
        config.ssl_mode(match self.tls.mode() {
            _ if self.is_unix_socket() => SslMode::Disable,
            TlsMode::Disable => SslMode::Disable,
            TlsMode::Prefer => SslMode::Prefer,
            TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => SslMode::Require,
        });
        config.channel_binding(match self.tls.channel_binding() {
            ChannelBinding::Disable => config::ChannelBinding::Disable,
            ChannelBinding::Prefer => config::ChannelBinding::Prefer,
            ChannelBinding::Require => config::ChannelBinding::Require,
        });
        config
    }

    /// This URL without its `target_session_attrs`.
    pub(crate) fn in_any_role(self) -> PostgresUrl {
        PostgresUrl { target: Target::Any, ..self }
    }

    /// One single-host URL per host, in the order in which they are tried.
    pub(crate) fn each_host(&self) -> Vec<PostgresUrl> {
        let single = |host: &Host| PostgresUrl { hosts: vec![host.clone()], ..self.clone() };
        self.balanced(self.hosts.iter().map(single).collect())
    }

    /// One URL per address of the first host, each pinned to its address.
    pub(crate) async fn each_address(&self) -> std::io::Result<Vec<PostgresUrl>> {
        let host = &self.hosts[0];
        let pinned = |address| PostgresUrl { hosts: vec![Host { address, ..host.clone() }], ..self.clone() };
        if self.is_unix_socket() || host.address.is_some() {
            return Ok(vec![pinned(host.address)]);
        }
        let mut addresses: Vec<IpAddr> = Vec::new();
        for found in tokio::net::lookup_host((host.name.as_str(), host.port)).await? {
            if !addresses.contains(&found.ip()) {
                addresses.push(found.ip());
            }
        }
        Ok(self.balanced(addresses.into_iter().map(Some).map(pinned).collect()))
    }

    fn balanced(&self, mut urls: Vec<PostgresUrl>) -> Vec<PostgresUrl> {
        if self.shuffles_hosts {
            rand::seq::SliceRandom::shuffle(urls.as_mut_slice(), &mut rand::rng());
        }
        urls
    }

    /// Looks the first host up in the password file, unless a password is given.
    ///
    /// # Errors
    /// The reason why an existing file is ignored.
    pub(crate) fn load_password(&mut self) -> Result<(), String> {
        let Some(path) = &self.password_file else { return Ok(()) };
        let (host, port) = (self.hosts[0].name_in_password_file(), self.port().to_string());
        if let Some(password) = files::password(path, [host, &port, self.database(), self.user()])? {
            self.config.password(password);
        }
        Ok(())
    }

    /// The kind of server to connect to (`target_session_attrs`).
    pub(crate) fn target(&self) -> Target {
        self.target
    }

    /// The limit for each name lookup, and for connecting to each address.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT)
    }

    /// The variables and the service that supplied settings.
    pub(crate) fn inherited(&self) -> &[String] {
        &self.inherited
    }

    /// Settings that are accepted but may not do what their author expects.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings.0
    }

    /// The command-line options for the server (`options`); empty if there are none.
    pub(crate) fn options(&self) -> &str {
        self.config.get_options().unwrap_or_default()
    }

    /// This URL with a further command-line option, which takes precedence.
    pub(crate) fn with_option(&self, option: &str) -> PostgresUrl {
        let mut url = self.clone();
        url.config.options(format!("{} {option}", self.options()).trim_start());
        url
    }

    /// Whether the URL allows a password in clear text, whatever the server is.
    pub(crate) fn asks_for_clear_password(&self) -> bool {
        self.asks_for_clear_password
    }

    /// How the connection is encrypted.
    pub(crate) fn tls(&self) -> &TlsSettings {
        &self.tls
    }

    /// Whether a connection to the first host offers or requires TLS.
    pub(crate) fn may_use_tls(&self) -> bool {
        self.tls.mode() != TlsMode::Disable && !self.is_unix_socket()
    }

    /// Whether the first host is the folder of a Unix socket, where nothing is encrypted.
    pub(crate) fn is_unix_socket(&self) -> bool {
        self.address().starts_with('/')
    }

    /// What to connect to: the first host's address, where one is known beside its name.
    pub(crate) fn address(&self) -> String {
        self.hosts[0].address.map_or_else(|| self.host(), |address| address.to_string())
    }

    /// The first host's name, its address, or the folder of its Unix socket.
    pub fn host(&self) -> String {
        self.hosts[0].name.clone()
    }

    /// The first host's port.
    pub fn port(&self) -> u16 {
        self.hosts[0].port
    }

    /// The hosts and the database, without the user.
    pub(crate) fn location(&self) -> String {
        let hosts: Vec<String> = self.hosts.iter().map(|host| format!("{}:{}", host.name, host.port)).collect();
        format!("{}/{}", hosts.join(","), self.database())
    }

    /// The user.
    pub fn user(&self) -> &str {
        self.config.get_user().unwrap_or_default()
    }

    /// The database; the user's name where the address names none, as Postgres has it.
    pub fn database(&self) -> &str {
        self.config.get_dbname().unwrap_or_else(|| self.user())
    }

    /// The password; empty if there is none. Only the URL of a `Control` has the one from the password file.
    pub(crate) fn password(&self) -> &str {
        self.config.get_password().and_then(|bytes| std::str::from_utf8(bytes).ok()).unwrap_or_default()
    }
}

fn shared_config(
    parameters: &Parameters,
    environment: Environment<'_>,
) -> Result<tokio_postgres::Config, PostgresUrlError> {
    let mut config = tokio_postgres::Config::new();
    let login = || ["USER", "LOGNAME"].into_iter().filter_map(environment).find(|name| !name.is_empty());
    config.user(parameters.get("user").map(str::to_owned).or_else(login).ok_or(PostgresUrlError::NoUser)?);
    let application = parameters.get("application_name").or(parameters.get("fallback_application_name"));
    config.application_name(application.unwrap_or("pillion"));
    if let Some(password) = parameters.get("password") {
        config.password(password);
    }
    if let Some(database) = parameters.get("dbname") {
        config.dbname(database);
    }
    if let Some(options) = parameters.get("options") {
        config.options(options);
    }
    // Zero means no limit in libpq. Here it selects the default, so that a dead host cannot block a failover.
    let positive = |name| {
        parameters
            .integer(name)
            .map(|number| number.and_then(|number| u32::try_from(number).ok().filter(|number| *number > 0)))
    };
    if let Some(seconds) = positive("connect_timeout")? {
        config.connect_timeout(Duration::from_secs(seconds.into()));
    }
    if let Some(seconds) = positive("keepalives_interval")? {
        config.keepalives_interval(Duration::from_secs(seconds.into()));
    }
    if let Some(count) = positive("keepalives_count")?.or(positive("keepalives_retries")?) {
        config.keepalives_retries(count);
    }
    config.keepalives(parameters.integer("keepalives")? != Some(0));
    Ok(config)
}

impl FromStr for PostgresUrl {
    type Err = PostgresUrlError;

    fn from_str(text: &str) -> Result<PostgresUrl, PostgresUrlError> {
        PostgresUrl::parse(text, &|name| match name {
            "HOME" => std::env::home_dir().map(|home| home.to_string_lossy().into_owned()),
            _ => std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()),
        })
    }
}

impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "postgresql://{}@{}", self.user(), self.location())
    }
}

impl fmt::Debug for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PostgresUrl({self})")
    }
}
