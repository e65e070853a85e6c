//! The file of profiles: reading, checking and replacing it.
//!
//! ```toml
//! current = "staging"
//!
//! [profiles.staging]
//! "bootstrap.servers" = "kafka-1:9092"
//! ```
//! Invariants: the file is replaced atomically, with mode 0600. No message contains a secret.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use pillion_client::SecurityConfig;
use rustix::fs::{FlockOperation, flock};
use toml::{Table, Value};

use crate::cli::security;
use crate::config::redaction::{self, HIDDEN};
use crate::config::{BOOTSTRAP_SERVERS, normalized, read_toml};

const HEADER: &str = "# Written by `pillion profile`, which does not keep comments.\n";
const NAME_RULE: &str = "a profile name has 1 to 64 letters, digits, hyphens and underscores";
/// The limit of the configuration reader, which must be able to read the file again.
const FILE_BYTES_MAX: usize = 1 << 20;
const PROFILES_MAX: usize = 200;

/// All saved profiles.
#[derive(Default)]
pub(crate) struct Profiles {
    current: Option<String>,
    profiles: BTreeMap<String, Profile>,
}

/// A cluster's address and security settings.
#[derive(Clone)]
pub(crate) struct Profile {
    pub(crate) name: String,
    settings: BTreeMap<&'static str, String>,
}

impl Profiles {
    /// Reads the user's file. Without one there are no profiles.
    pub(crate) fn load() -> Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let profiles = Self::read(&path)?;
        let is_shared = path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0);
        if is_shared && profiles.all().any(|profile| profile.settings.keys().any(|key| SecurityConfig::is_secret(key)))
        {
            let path = redaction::escaped(&path.to_string_lossy());
            writeln!(
                std::io::stderr(),
                "warning: other users can access the secrets in {path}; run `chmod 600` on it"
            )?;
        }
        Ok(profiles)
    }

    /// Applies `change` to the user's file. Concurrent changes wait for each other.
    pub(crate) fn change(change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let path = path().context("neither HOME nor XDG_CONFIG_HOME is set, so profiles cannot be saved; set one")?;
        // The target of a symbolic link is replaced, not the link.
        let path = path.canonicalize().unwrap_or(path);
        let failed = || format!("cannot write {}", path.display());
        let directory = path.parent().with_context(failed)?;
        DirBuilder::new().recursive(true).mode(0o700).create(directory).with_context(failed)?;
        let lock = File::open(directory).with_context(failed)?;
        flock(&lock, FlockOperation::LockExclusive).with_context(failed)?;
        let mut profiles = Self::read(&path)?;
        change(&mut profiles)?;
        let text = profiles.to_toml();
        let fits = text.len() <= FILE_BYTES_MAX && profiles.profiles.len() <= PROFILES_MAX;
        ensure!(fits, "{} would exceed 1 MiB or {PROFILES_MAX} profiles; delete a profile", path.display());
        // A temporary file is created with mode 0600.
        let mut file = tempfile::NamedTempFile::new_in(directory).with_context(failed)?;
        file.write_all(text.as_bytes()).and_then(|()| file.as_file().sync_all()).with_context(failed)?;
        file.persist(&path).map_err(|error| error.error).with_context(failed)?;
        Ok(())
    }

    fn read(path: &Path) -> Result<Self> {
        if !path.exists() {
            return Ok(Self::default());
        }
        let table = read_toml(path).map_err(anyhow::Error::msg)?;
        Self::from_toml(table).map_err(|error| anyhow!("{}: {error:#}", path.display()))
    }

    fn from_toml(table: Table) -> Result<Self> {
        let mut read = Self::default();
        for (key, value) in table {
            match (key.as_str(), value) {
                ("current", Value::String(name)) => {
                    read.current = Some(name.trim().to_owned()).filter(|name| !name.is_empty())
                }
                ("profiles", Value::Table(profiles)) => {
                    for (name, settings) in profiles {
                        ensure!(is_name(&name) && settings.is_table(), "expected [profiles.NAME] tables; {NAME_RULE}");
                        let mut profile = Profile { name: name.clone(), settings: BTreeMap::new() };
                        profile.add_toml("", settings).with_context(|| format!("profile {name}"))?;
                        profile.check()?;
                        read.profiles.insert(name, profile);
                    }
                }
                _ => bail!("expected only current = \"NAME\" and [profiles.NAME] tables"),
            }
        }
        Ok(read)
    }

    fn to_toml(&self) -> String {
        let settings = |profile: &Profile| {
            Value::Table(
                profile.settings.iter().map(|(key, value)| ((*key).to_owned(), value.clone().into())).collect(),
            )
        };
        let mut table = Table::new();
        table.extend(self.current.clone().map(|name| ("current".to_owned(), Value::from(name))));
        let profiles = self.all().map(|profile| (profile.name.clone(), settings(profile)));
        table.insert("profiles".to_owned(), Value::Table(profiles.collect()));
        format!("{HEADER}{table}")
    }

    /// The profiles, sorted by name.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Profile> {
        self.profiles.values()
    }

    /// The profile with this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Profile> {
        ensure!(is_name(name), NAME_RULE);
        self.profiles
            .get(name)
            .with_context(|| format!("profile {name} does not exist; `pillion profile list` lists them"))
    }

    /// The profile that `pillion profile use` chose.
    pub(crate) fn current(&self) -> Result<Option<&Profile>> {
        self.current.as_deref().map(|name| self.get(name)).transpose()
    }

    pub(crate) fn is_current(&self, profile: &Profile) -> bool {
        self.current.as_ref() == Some(&profile.name)
    }

    pub(crate) fn select(&mut self, name: Option<&str>) -> Result<()> {
        self.current = name.map(|name| self.get(name)).transpose()?.map(|profile| profile.name.clone());
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) -> Result<()> {
        self.get(name)?;
        self.profiles.remove(name);
        self.current.take_if(|current| current == name);
        Ok(())
    }

    /// Creates or changes a profile. Relative paths become absolute, so that it works in every directory.
    pub(crate) fn set(&mut self, name: &str, settings: Vec<(String, String)>, unset: &[String]) -> Result<()> {
        ensure!(is_name(name), NAME_RULE);
        let new = || Profile { name: name.to_owned(), settings: BTreeMap::new() };
        let profile = self.profiles.entry(name.to_owned()).or_insert_with(new);
        for key in unset {
            profile.settings.remove(known(key)?);
        }
        for (key, value) in settings {
            let key = known(&key)?;
            let mut value = normalized(key, value).map_err(|reason| anyhow!("{key}: {reason}"))?;
            if key.ends_with(".location") {
                value = std::path::absolute(&value).context(key)?.to_string_lossy().into_owned();
            }
            // The older of two settings for the same thing could otherwise take precedence.
            profile.settings.retain(|other, _| !replaces(key, other));
            profile.settings.insert(key, value);
        }
        profile.check()?;
        let mut security = profile.security()?;
        if security.mechanism().is_some() {
            // The password may come from the environment later.
            security.set("sasl.password", HIDDEN)?;
        }
        security.set("sasl.oauthbearer.client.secret", HIDDEN)?;
        security::validate(&security)
    }
}

impl Profile {
    /// The brokers, separated by commas.
    pub(crate) fn bootstrap(&self) -> &str {
        self.settings.get(BOOTSTRAP_SERVERS).map_or("", String::as_str)
    }

    /// Every setting, secrets included.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.settings.iter().map(|(key, value)| (*key, value.as_str()))
    }

    /// Every setting as it may be printed.
    pub(crate) fn shown(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.settings().map(|(key, value)| match SecurityConfig::is_secret(key) {
            true => (key, HIDDEN.to_owned()),
            false => (key, redaction::masked(value)),
        })
    }

    /// The TLS and SASL settings, which may be incomplete.
    pub(crate) fn security(&self) -> Result<SecurityConfig> {
        let (mut security, origin) = (SecurityConfig::default(), format!("profile {}", self.name));
        for (key, value) in self.settings().filter(|(key, _)| *key != BOOTSTRAP_SERVERS) {
            security::set(&mut security, key, value, &origin)?;
        }
        Ok(security)
    }

    /// Adds a value, or those of a table: quoted keys, dotted keys and nested tables are equivalent.
    fn add_toml(&mut self, key: &str, value: Value) -> Result<()> {
        let text = match value {
            Value::Table(table) => {
                let prefix = if key.is_empty() { String::new() } else { format!("{key}.") };
                return table
                    .into_iter()
                    .try_for_each(|(name, value)| self.add_toml(&format!("{prefix}{name}"), value));
            }
            Value::String(text) => Some(text),
            Value::Array(servers) if key == BOOTSTRAP_SERVERS => {
                servers.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|servers| servers.join(","))
            }
            _ => None,
        };
        let key = known(key)?;
        let text = text.with_context(|| format!("{key} is not a string; put its value in quotes"))?;
        let text = normalized(key, text).map_err(|reason| anyhow!("{key}: {reason}"))?;
        ensure!(self.settings.insert(key, text).is_none(), "{key} is set twice; remove one");
        Ok(())
    }

    fn check(&self) -> Result<()> {
        let (name, servers) = (&self.name, self.bootstrap());
        ensure!(!servers.is_empty(), "profile {name} has no {BOOTSTRAP_SERVERS}; give the address with -b HOST:PORT");
        let has_port = |server: &str| pillion_settings::address::valid_port(server).is_some_and(|port| port > 0);
        ensure!(servers.split(',').all(has_port), "profile {name}: expected HOST:PORT addresses, separated by commas");
        self.security().map(drop)
    }
}

/// Whether setting `key` makes `other` obsolete.
fn replaces(key: &str, other: &str) -> bool {
    const SYNONYMS: [&[&str]; 7] = [
        &["sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"],
        &["sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"],
        &["sasl.oauthbearer.token.command", "sasl.oauthbearer.token.endpoint.url"],
        &["sasl.mechanism", "sasl.mechanisms"],
        &["ssl.ca.location", "ssl.ca.pem", "ssl.truststore.location", "ssl.truststore.certificates"],
        &["ssl.certificate.location", "ssl.certificate.pem", "ssl.keystore.certificate.chain", "ssl.keystore.location"],
        &["ssl.key.location", "ssl.key.pem", "ssl.keystore.key", "ssl.keystore.location"],
    ];
    let is_login = matches!(other, "sasl.username" | "sasl.password") || other.starts_with("sasl.oauthbearer.client.");
    (key == "sasl.jaas.config" && is_login) || SYNONYMS.iter().any(|keys| keys.contains(&key) && keys.contains(&other))
}

fn known(key: &str) -> Result<&'static str> {
    SecurityConfig::keys().chain([BOOTSTRAP_SERVERS]).find(|known| *known == key).with_context(|| {
        let key = if redaction::is_printable_key(key, true) { key } else { "a key" };
        format!("{key} is not a setting of a profile; use {BOOTSTRAP_SERVERS}, security.protocol, sasl.* or ssl.*")
    })
}

fn is_name(name: &str) -> bool {
    (1..=64).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The file's place according to the XDG Base Directory Specification, which ignores relative paths.
fn path() -> Option<PathBuf> {
    let directory = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
    Some(base.join("pillion/profiles.toml"))
}

#[cfg(test)]
mod tests;
