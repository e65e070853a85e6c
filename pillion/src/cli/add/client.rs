//! `pillion add client`: creates a Kafka client's user and ACLs, and prints its settings.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use pillion_client::{AclPermission, ErrorCode, ScramMechanism};

use crate::cli::acl::permissions::{Permissions, principal};
use crate::cli::client::ClientFlags;
use crate::cli::process::{self, Kind};
use crate::cli::{password, user};
use crate::config::environment_name;

/// The least number that Kafka allows. A generated password cannot be guessed in any case.
const ITERATIONS: u16 = 4096;

/// Give a Kafka client a user and its rights, and print its settings
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion add client billing --consume 'outbox.event.*' --output billing.properties
  pillion add client reports --consume outbox.event.order --group reports-v2 --format java
  pillion add client importer --produce prices --format json

The group of --consume has the client's name, unless you give --group. The password is printed
only once. For an existing user, the command only adds the rights. To replace a password, run
`pillion user set-password`.")]
pub(super) struct AddClient {
    /// User name
    #[arg(value_name = "NAME", value_parser = user::name)]
    name: String,
    #[command(flatten)]
    permissions: Permissions,
    /// Form of the printed settings
    #[arg(long, value_name = "FORMAT", default_value = "properties")]
    format: Format,
    /// Write the settings to this new file, which only you can read, instead of printing them
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClientFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    /// For librdkafka and the clients built on it, kcat, and pillion's --command-config
    Properties,
    /// For the Java client
    Java,
    /// Variables for a separate `pillion cdc`
    Env,
    /// An object with the keys of librdkafka
    Json,
}

impl AddClient {
    pub(super) fn execute(mut self) -> Result<()> {
        self.permissions.default_to_group(&self.name)?;
        process::run(Kind::Tool, self.add())
    }

    async fn add(&self) -> Result<()> {
        let acls = self.permissions.acls(&principal(&self.name).map_err(anyhow::Error::msg)?, AclPermission::Allow)?;
        let (cluster, process) = self.cluster.resolve_with_process()?;
        let (servers, security) = (cluster.config.bootstrap_servers.join(","), &cluster.config.security);
        let listener = process.local_login().and_then(|login| {
            let others = login.listeners.iter().filter(|_| login.is_used_by(security));
            login.listener_at(&servers).into_iter().chain(others).find(|it| it.protocol.starts_with("SASL"))
        });
        let (address, protocol) =
            listener.map_or((&*servers, security.protocol().name()), |it| (&it.advertised, &it.protocol));
        let admin = cluster.connect().await?.admin();
        ensure!(
            protocol.starts_with("SASL"),
            "the broker at {servers} asks for no password, so a client needs only that address. Nothing was changed"
        );

        let granted = admin.create_acls(&acls).await.and_then(|results| results.into_iter().collect::<Result<(), _>>());
        match granted {
            Err(error) if error.error_code() == Some(ErrorCode::SecurityDisabled) => {
                writeln!(std::io::stderr(), "warning: the broker checks no ACLs, so this user can do everything")?;
            }
            granted => granted?,
        }
        if user::find(&admin, &self.name).await?.is_some() {
            return Ok(writeln!(
                std::io::stderr(),
                "User {0} has these rights now, and keeps its password. For a new one, run `pillion user set-password {0}`.",
                self.name
            )?);
        }
        // The password is written first, so that no user is left whose password nobody has.
        let password = password::generate();
        self.write(&settings(self.format, (address, protocol), (&self.name, &password)))?;
        for &mechanism in ScramMechanism::ALL {
            if let Err(error) = admin.set_scram_credential(&self.name, mechanism, &password, ITERATIONS).await {
                bail!("{error}. Run `pillion user delete {} --if-exists`, and then this command again", self.name);
            }
        }
        let trust = if protocol == "SASL_SSL" { " Also give the client the broker's CA certificate." } else { "" };
        Ok(writeln!(std::io::stderr(), "Created user {}. Keep these settings secret.{trust}", self.name)?)
    }

    fn write(&self, settings: &str) -> Result<()> {
        let Some(path) = &self.output else { return Ok(write!(std::io::stdout(), "{settings}")?) };
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let written = file.and_then(|mut file| file.write_all(settings.as_bytes()));
        written.with_context(|| format!("cannot create {}, so the user was not created", path.display()))
    }
}

fn settings(format: Format, (address, protocol): (&str, &str), (user, password): (&str, &str)) -> String {
    let all = [
        ("bootstrap.servers", address),
        ("security.protocol", protocol),
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.username", user),
        ("sasl.password", password),
    ];
    let properties =
        |settings: &[(&str, &str)]| String::from_iter(settings.iter().map(|(key, value)| format!("{key}={value}\n")));
    match format {
        Format::Properties => properties(&all),
        Format::Java => {
            // The name is quoted for JAAS, and then escaped for the properties file.
            let user = format!("{user:?}").replace('\\', "\\\\");
            let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
            format!(
                "{}sasl.jaas.config={module} required username={user} password=\"{password}\";\n",
                properties(&all[..3])
            )
        }
        Format::Env => {
            let word = |value: &str| pillion_cdc::shell_word(value).unwrap_or_else(|| pillion_cdc::shell_quoted(value));
            all.iter().map(|(key, value)| format!("{}={}\n", environment_name(key), word(value))).collect()
        }
        Format::Json => format!("{}\n", serde_json::Value::from_iter(all)),
    }
}
