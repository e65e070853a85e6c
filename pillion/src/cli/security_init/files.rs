//! The content of the files of `pillion security init`, and their creation.
//!
//! **Invariant:** no existing file is changed, and a file with a secret has mode 0600 from the moment it exists.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::certificates::Certificates;

pub(super) const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const BROKER: &str = "broker.pem";
const BROKER_KEY: &str = "broker.key";
pub(super) const USERS: &str = "users.txt";
pub(super) const JAVA: &str = "client.properties";
pub(super) const LIBRDKAFKA: &str = "librdkafka.properties";
pub(super) const SERVER: &str = "server.properties";

pub(super) const NAMES: [&str; 8] = [CA, CA_KEY, BROKER, BROKER_KEY, USERS, JAVA, LIBRDKAFKA, SERVER];

const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;

/// Everything that the files contain.
pub(super) struct Setup<'a> {
    /// An absolute path without a trailing slash.
    pub(super) directory: &'a str,
    /// The address that the broker binds.
    pub(super) listener: String,
    /// The address that clients connect to.
    pub(super) bootstrap: String,
    pub(super) admin: &'a str,
    pub(super) password: String,
    pub(super) certificates: Certificates,
}

impl Setup<'_> {
    /// Creates all files. After a failure it removes those that it created, so that the command can be repeated.
    pub(super) fn write(&self) -> Result<()> {
        let (directory, certificates) = (Path::new(self.directory), &self.certificates);
        fs::create_dir_all(directory).with_context(|| format!("cannot create {}", self.directory))?;
        let files = [
            (CA, PUBLIC, &certificates.ca_certificate),
            (CA_KEY, SECRET, &certificates.ca_key),
            (BROKER, PUBLIC, &certificates.broker_certificate),
            (BROKER_KEY, SECRET, &certificates.broker_key),
            (USERS, SECRET, &format!("{}={}\n", self.admin, self.password)),
            (JAVA, SECRET, &self.java(&self.password)),
            (LIBRDKAFKA, SECRET, &self.librdkafka(&self.password)),
            (SERVER, SECRET, &self.server()),
        ];
        let mut created = Vec::new();
        let result = files.into_iter().try_for_each(|(name, mode, content)| {
            let path = directory.join(name);
            create(&path, mode, content, &mut created).with_context(|| format!("cannot create {}", path.display()))
        });
        for path in created.iter().filter(|_| result.is_err()) {
            // The first error is the one to report.
            let _ = fs::remove_file(path);
        }
        result
    }

    fn server(&self) -> String {
        self.server_settings(&java_escaped(self.directory))
    }

    /// The broker's settings as assignments for a shell or for systemd.
    pub(super) fn variables(&self) -> String {
        let settings = self.server_settings(self.directory);
        let assignment = |(key, value): (&str, &str)| {
            format!("PILLION_{}={}\n", key.replace('.', "_").to_uppercase(), pillion_cdc::shell_quoted(value))
        };
        settings.lines().filter_map(|line| line.split_once('=')).map(assignment).collect()
    }

    fn server_settings(&self, directory: &str) -> String {
        let Self { listener, bootstrap, admin, .. } = self;
        format!(
            "\
# Every client connects over TLS and logs in.
listeners=SASL_SSL://{listener}
advertised.listeners=SASL_SSL://{bootstrap}
ssl.keystore.location={directory}/{BROKER}
ssl.keystore.key.location={directory}/{BROKER_KEY}
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
sasl.scram.users.file={directory}/{USERS}

# Other users may do only what `pillion acl grant` allows.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{admin}
"
        )
    }

    pub(super) fn java(&self, password: &str) -> String {
        let Self { bootstrap, admin, .. } = self;
        let directory = java_escaped(self.directory);
        format!(
            "\
bootstrap.servers={bootstrap}
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{admin}\" password=\"{password}\";
ssl.truststore.type=PEM
ssl.truststore.location={directory}/{CA}
"
        )
    }

    pub(super) fn librdkafka(&self, password: &str) -> String {
        let Self { directory, bootstrap, admin, .. } = self;
        format!(
            "\
bootstrap.servers={bootstrap}
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.username={admin}
sasl.password={password}
ssl.ca.location={directory}/{CA}
"
        )
    }
}

fn create(path: &Path, mode: u32, content: &str, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    created.push(path.to_owned());
    file.write_all(content.as_bytes())?;
    file.sync_all()
}

/// A value for a properties file, which Java reads as ISO 8859-1 with backslash escapes.
fn java_escaped(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!(r"\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}
