//! What an address says about TLS, in libpq's words (PostgreSQL documentation, 32.19 SSL Support).

use std::path::{Path, PathBuf};

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};
use thiserror::Error;

use crate::postgres::quoting::printable;

/// `sslmode`, weakest first. libpq's `allow`, encrypted only if the server insists, is taken as `prefer`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsMode {
    /// Never encrypted.
    Disable,
    /// Encrypted if the server can; its certificate is not looked at. The default.
    Prefer,
    /// Encrypted; its certificate is looked at only where there is a file of root certificates, as libpq has it.
    Require,
    /// Its certificate is signed by an authority that is trusted.
    VerifyCa,
    /// And is for the host's name.
    VerifyFull,
}

/// `channel_binding`: whether a password that is proved by SCRAM is bound to the TLS it is proved through.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ChannelBinding {
    /// Never.
    Disable,
    /// Where the server can. The default.
    #[default]
    Prefer,
    /// Or the connection is refused.
    Require,
}

/// An option that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SettingsError {
    /// Not one of libpq's.
    #[error("sslmode={0} is unknown: expected disable, prefer, require, verify-ca or verify-full")]
    Mode(String),
    /// libpq refuses this too: any certificate authority in the world would do.
    #[error("sslmode={0} is too weak for sslrootcert=system: use sslmode=verify-full")]
    WeakForSystem(&'static str),
    /// `channel_binding` is none of libpq's words.
    #[error("channel_binding={0} is unknown: expected disable, prefer or require")]
    ChannelBinding(String),
    /// Nothing to bind to.
    #[error("channel_binding=require needs TLS, but sslmode=disable turns it off. Set sslmode=verify-full")]
    NothingToBind,
    /// An option of libpq's that is not built.
    #[error("{name} is not supported: {instead}")]
    Unsupported {
        /// Its name.
        name: &'static str,
        /// What to do instead.
        instead: &'static str,
    },
    /// Any other invalid part of a connection string. The message names it and gives the fix.
    #[error("{0}")]
    Invalid(String),
}

/// TLS as an address asks for it. Empty options count as not given, as with libpq.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TlsSettings {
    mode: TlsMode,
    channel_binding: ChannelBinding,
    root_certificates: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    /// False with `sslcertmode=disable`.
    sends_certificate: bool,
    /// False with `sslsni=0`.
    sends_server_name: bool,
    /// The lowest and highest allowed minor version of TLS 1.
    minor_versions: (u8, u8),
}

/// Which authorities are trusted.
pub(super) enum Roots {
    /// The operating system's.
    System,
    /// Those in a file.
    File(PathBuf),
    /// None: no file was named, and there is none here.
    Missing(PathBuf),
}

impl TlsMode {
    /// libpq's word.
    pub(crate) fn name(self) -> &'static str {
        match self {
            TlsMode::Disable => "disable",
            TlsMode::Prefer => "prefer",
            TlsMode::Require => "require",
            TlsMode::VerifyCa => "verify-ca",
            TlsMode::VerifyFull => "verify-full",
        }
    }

    fn parse(text: &str) -> Result<TlsMode, SettingsError> {
        match text {
            "disable" => Ok(TlsMode::Disable),
            "allow" | "prefer" => Ok(TlsMode::Prefer),
            "require" => Ok(TlsMode::Require),
            "verify-ca" => Ok(TlsMode::VerifyCa),
            "verify-full" => Ok(TlsMode::VerifyFull),
            _ => Err(SettingsError::Mode(printable(text))),
        }
    }

    pub(super) fn checks_authority(self) -> bool {
        self >= TlsMode::VerifyCa
    }
}

impl TlsSettings {
    /// Reads the options that were given.
    pub(crate) fn of_options(options: &[(&'static str, String)]) -> Result<TlsSettings, SettingsError> {
        let given = |name: &str| {
            options.iter().rev().find(|(option, value)| *option == name && !value.is_empty()).map(|(_, value)| value)
        };
        let channel_binding = match given("channel_binding").map(String::as_str) {
            None | Some("prefer") => ChannelBinding::Prefer,
            Some("disable") => ChannelBinding::Disable,
            Some("require") => ChannelBinding::Require,
            Some(other) => return Err(SettingsError::ChannelBinding(printable(other))),
        };
        if given("sslpassword").is_some() {
            let instead =
                "decrypt the key first, with `openssl pkey -in KEY -out PLAIN`, and restrict the file's permissions";
            return Err(SettingsError::Unsupported { name: "sslpassword", instead });
        }
        if given("sslnegotiation").is_some_and(|value| value != "postgres") {
            let instead = "remove it; a server that accepts direct TLS also accepts the default negotiation";
            return Err(SettingsError::Unsupported { name: "sslnegotiation=direct", instead });
        }
        let root_certificates = given("sslrootcert").map(PathBuf::from);
        let is_system = root_certificates.as_deref() == Some(Path::new("system"));
        let mode = match given("sslmode") {
            Some(text) => TlsMode::parse(text)?,
            None if is_system => TlsMode::VerifyFull,
            None => TlsMode::Prefer,
        };
        if is_system && mode < TlsMode::VerifyFull {
            return Err(SettingsError::WeakForSystem(mode.name()));
        }
        if mode == TlsMode::Disable && channel_binding == ChannelBinding::Require {
            return Err(SettingsError::NothingToBind);
        }
        let path = |name| given(name).map(PathBuf::from);
        let version = |name, default| given(name).map_or(Ok(default), |value| minor_version(name, value));
        let (lowest, highest) = (version("ssl_min_protocol_version", 2)?, version("ssl_max_protocol_version", 3)?);
        if highest < lowest.max(2) {
            let message = "ssl_max_protocol_version must be at least TLSv1.2 and at least ssl_min_protocol_version";
            return Err(SettingsError::Invalid(message.to_owned()));
        }
        Ok(TlsSettings {
            mode,
            channel_binding,
            root_certificates,
            certificate: path("sslcert"),
            key: path("sslkey"),
            sends_certificate: given("sslcertmode").is_none_or(|value| value != "disable"),
            sends_server_name: given("sslsni").is_none_or(|value| value.starts_with('1')),
            minor_versions: (lowest, highest),
        })
    }

    /// A warning if libpq would check a revocation list that no parameter names.
    pub(crate) fn warning(&self) -> Option<String> {
        let list = of_home("root.crl");
        (self.effective_mode().checks_authority() && list.is_file())
            .then(|| format!("{} is ignored: certificate revocation lists are not checked", list.display()))
    }

    pub(super) fn protocol_versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let (lowest, highest) = self.minor_versions;
        let allowed = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| (lowest..=highest).contains(minor));
        allowed.map(|(_, version)| version).collect()
    }

    pub(super) fn sends_server_name(&self) -> bool {
        self.sends_server_name
    }

    /// The mode that was asked for.
    pub(crate) fn mode(&self) -> TlsMode {
        self.mode
    }

    /// Whether SCRAM is bound to it.
    pub(crate) fn channel_binding(&self) -> ChannelBinding {
        self.channel_binding
    }

    /// Whether the server's certificate is verified.
    pub(crate) fn verifies_server(&self) -> bool {
        self.effective_mode().checks_authority()
    }

    /// The mode that is kept: with a file of root certificates, `require` checks the authority, as libpq has it.
    pub(super) fn effective_mode(&self) -> TlsMode {
        match (self.mode, self.roots()) {
            (TlsMode::Require, Roots::File(_)) => TlsMode::VerifyCa,
            (mode, _) => mode,
        }
    }

    pub(super) fn roots(&self) -> Roots {
        match &self.root_certificates {
            Some(path) if path == Path::new("system") => Roots::System,
            Some(path) => Roots::File(path.clone()),
            None => {
                let path = of_home("root.crt");
                if path.is_file() { Roots::File(path) } else { Roots::Missing(path) }
            }
        }
    }

    /// Where the trusted authorities come from, for messages.
    pub(super) fn roots_name(&self) -> String {
        match self.roots() {
            Roots::System => "system".to_owned(),
            Roots::File(path) | Roots::Missing(path) => path.display().to_string(),
        }
    }

    /// Files of the certificate to show and its key, if there is one.
    pub(super) fn client_certificate(&self) -> Option<(PathBuf, PathBuf)> {
        let of = |named: &Option<PathBuf>, file| named.clone().unwrap_or_else(|| of_home(file));
        let (certificate, key) = (of(&self.certificate, "postgresql.crt"), of(&self.key, "postgresql.key"));
        (self.sends_certificate && (self.certificate.is_some() || certificate.is_file())).then_some((certificate, key))
    }
}

fn minor_version(name: &str, value: &str) -> Result<u8, SettingsError> {
    let known =
        (0..).zip(["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"]).find(|(_, word)| word.eq_ignore_ascii_case(value));
    known.map(|(minor, _)| minor).ok_or_else(|| {
        SettingsError::Invalid(format!("{name}={} is unknown: expected TLSv1.2 or TLSv1.3", printable(value)))
    })
}

/// A file where libpq looks for it.
fn of_home(file: &str) -> PathBuf {
    std::env::home_dir().unwrap_or_default().join(".postgresql").join(file)
}
