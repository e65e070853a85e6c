//! TLS and SASL settings of a command: Kafka's keys, from a profile, a file, the environment and flags.

pub(super) mod profiles;

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use pillion_client::SecurityConfig;

use self::profiles::Profile;
use super::text::escaped;
use crate::config::redaction;
use crate::config::{BOOTSTRAP_SERVERS, bootstrap_servers, environment_name, normalized, read_properties};

/// The heading of these flags in the help.
pub(super) const HEADING: &str = "Connection options";

/// TLS and SASL, with the flag names of Kafka's own tools.
#[derive(Debug, Args)]
pub(super) struct SecurityFlags {
    /// Read TLS and SASL settings from a Kafka client properties file (security.protocol, sasl.mechanism,
    /// sasl.username, sasl.password, ssl.ca.location and others)
    #[arg(
        long,
        aliases = ["consumer.config", "producer.config"],
        short_alias = 'F',
        value_name = "FILE",
        env = "PILLION_COMMAND_CONFIG",
        help_heading = HEADING
    )]
    command_config: Option<PathBuf>,
    /// Set one TLS or SASL setting; can be repeated. Other users can see a command line, so put a password in the file
    /// or in PILLION_SASL_PASSWORD
    #[arg(
        short = 'X',
        long = "command-property",
        aliases = ["consumer-property", "producer-property"],
        value_name = "KEY=VALUE",
        help_heading = HEADING
    )]
    command_properties: Vec<String>,
}

impl SecurityFlags {
    /// Combines profile, file, environment and flags. Each takes precedence over those before it. `bootstrap` is the
    /// address that the command uses, which a warning compares with the file's.
    pub(super) fn read(&self, profile: Option<&Profile>, bootstrap: &str) -> Result<SecurityConfig> {
        let mut security = profile.map(Profile::security).transpose()?.unwrap_or_default();
        let origin = self.command_config.as_deref().map(|path| path.to_string_lossy()).unwrap_or_default();
        let (addresses, settings): (Vec<_>, _) =
            self.file_settings()?.into_iter().partition(|(key, _)| key == BOOTSTRAP_SERVERS);
        for (key, value) in &settings {
            set(&mut security, key, value, &origin)?;
        }
        if addresses.last().is_some_and(|(_, own)| !own.is_empty() && !share_an_address(own, bootstrap)) {
            let warning = format!(
                "{BOOTSTRAP_SERVERS} in {} is ignored, and this command connects to {bootstrap}. To use the \
                 file's address, give it with -b, or save the file with `pillion profile set NAME`",
                redaction::masked(&origin)
            );
            writeln!(std::io::stderr(), "warning: {}", escaped(&warning))?;
        }
        // Only a broker has this setting. The key store beside it is the broker's certificate, which a client cannot use.
        let has_broker_key = std::env::var_os("PILLION_SSL_KEYSTORE_KEY_LOCATION").is_some_and(|path| !path.is_empty());
        for key in SecurityConfig::keys().filter(|key| !(has_broker_key && *key == "ssl.keystore.location")) {
            let name = environment_name(key);
            let Some(value) = std::env::var_os(&name) else { continue };
            let Some(value) = value.to_str() else { bail!("{name} is not UTF-8; save the env file as UTF-8") };
            // An env file with CRLF line endings leaves a carriage return in each value.
            let value = value.trim_end_matches('\r');
            if !value.is_empty() {
                set(&mut security, key, value, &name)?;
            }
        }
        for (key, value) in self.flag_settings()? {
            set(&mut security, &key, &value, "-X")?;
        }
        validate(&security)?;
        Ok(security)
    }

    /// The file's security settings and its address. Other keys are ignored, because other clients may share the file.
    pub(super) fn file_settings(&self) -> Result<Vec<(String, String)>> {
        let Some(path) = &self.command_config else { return Ok(Vec::new()) };
        let mut properties = read_properties(path).map_err(anyhow::Error::msg)?;
        for (key, _) in properties.iter().filter(|(key, _)| !SecurityConfig::is_key(key)) {
            if let Some(known) = SecurityConfig::keys().find(|known| strsim::osa_distance(known, key) == 1) {
                writeln!(std::io::stderr(), "warning: {} is ignored; did you mean {known}?", escaped(key))?;
            }
        }
        properties.retain(|(key, _)| key == BOOTSTRAP_SERVERS || SecurityConfig::is_key(key));
        Ok(properties)
    }

    /// The settings of `-X`.
    pub(super) fn flag_settings(&self) -> Result<Vec<(String, String)>> {
        let parse = |property: &String| {
            let Some((key, value)) = property.split_once('=') else { bail!("-X: expected KEY=VALUE") };
            let (key, value) = (key.trim(), value.trim());
            let fix = match key {
                _ if SecurityConfig::is_key(key) => return Ok((key.to_owned(), value.to_owned())),
                "brokers" | BOOTSTRAP_SERVERS | "metadata.broker.list" => "use -b HOST:PORT",
                "user" => "use -X sasl.username=NAME",
                "pass" => "use -X sasl.password=PASSWORD",
                "tls.enabled" => "use -X security.protocol=SSL, or SASL_SSL with a password",
                "isolation.level" => "use `pillion consume TOPIC --read-committed`",
                _ => {
                    let key = if redaction::is_printable_key(key, !value.is_empty()) { key } else { "the key" };
                    bail!("-X: {key} is not a TLS or SASL setting; `pillion config keys` lists them");
                }
            };
            bail!("-X: {key} is not a TLS or SASL setting; {fix}")
        };
        self.command_properties.iter().map(parse).collect()
    }
}

fn share_an_address(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|list| bootstrap_servers(list).replace("localhost:", "127.0.0.1:"));
    one.split(',').any(|address| other.split(',').any(|other| other == address))
}

/// Sets one key. The error names `origin`, and has no secret in it.
pub(super) fn set(security: &mut SecurityConfig, key: &str, value: &str, origin: &str) -> Result<()> {
    let outcome = match normalized(key, value.to_owned()) {
        Ok(value) => security.set(key, &value).map_err(|error| error.to_string()),
        Err(reason) => Err(format!("{key}: {reason}")),
    };
    outcome.map_err(|reason| anyhow!(redaction::secrets([value]).message(&format!("{origin}: {reason}"))))
}

/// Checks that the settings are complete and consistent.
pub(super) fn validate(security: &SecurityConfig) -> Result<()> {
    security.validate().map_err(|errors| anyhow!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))
}

#[cfg(test)]
mod tests;
