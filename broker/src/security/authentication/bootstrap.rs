//! Creates the SCRAM users of `sasl.scram.users` and `sasl.scram.users.file`.
//!
//! The catalogue keeps a salted hash of the password that was last applied for each user, and an entry is applied only
//! if its password differs from it. So a restart does not undo a change or a deletion through the API, and a new
//! password in the configuration still takes effect.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use super::SecurityConfigError;
use super::credentials::{CredentialRecord, Credentials, SALT_BYTES};
use super::error::read_file;
use super::scram::{ITERATIONS_MIN, ScramMechanism};
use crate::config::BrokerConfig;
use crate::metadata::catalogue::{Catalogue, CatalogueError};

const APPLIED_PREFIX: &str = "scram-bootstrap/";
const FILE_BYTES_MAX: usize = 256 << 10;

/// Passwords by user name.
#[derive(Clone, Default)]
pub(crate) struct Users(BTreeMap<String, String>);

impl Users {
    /// Reads both settings. Blocks.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Self, SecurityConfigError> {
        let (settings, mut users) = (config.authentication.global(), Self::default());
        if let Some((key, list)) = settings.entry("sasl.scram.users") {
            users.add(list.split(','), "entry").map_err(|problem| SecurityConfigError::new(key, problem))?;
        }
        if let Some((key, path)) = settings.entry("sasl.scram.users.file") {
            let added = read_file(Path::new(path), FILE_BYTES_MAX).and_then(|content| {
                let text = String::from_utf8(content).map_err(|_| format!("{path} is not UTF-8 text"))?;
                users.add(text.trim_start_matches('\u{feff}').lines(), "line")
            });
            added.map_err(|problem| SecurityConfigError::new(key, problem))?;
        }
        Ok(users)
    }

    /// An error names the entry by its number, because its text may be a password.
    pub(crate) fn add<'a>(&mut self, entries: impl Iterator<Item = &'a str>, unit: &str) -> Result<(), String> {
        for (number, entry) in (1..).zip(entries.map(str::trim)) {
            if entry.is_empty() || entry.starts_with('#') {
                continue;
            }
            let pair = entry.split_once('=').map(|(user, password)| (user.trim(), password.trim()));
            let Some((user, password)) = pair.filter(|(user, password)| !user.is_empty() && !password.is_empty())
            else {
                return Err(format!("{unit} {number} is not of the form NAME=PASSWORD"));
            };
            if self.0.insert(user.to_owned(), password.to_owned()).is_some() {
                return Err(format!("{unit} {number} repeats a user; list each user once"));
            }
        }
        Ok(())
    }

    /// Applies the entries that are new or changed. A failure is logged, because the broker must start on a full disk.
    /// In a replica set, only the serving leader applies them. Blocks.
    pub(crate) fn apply(&self, credentials: &Credentials, catalogue: &Catalogue) {
        if catalogue.accepts_writes()
            && let Err(error) = self.try_apply(credentials, catalogue)
        {
            tracing::error!(%error, "cannot store the users of sasl.scram.users; they are applied at the next start");
        }
    }

    fn try_apply(&self, credentials: &Credentials, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let mut edit = credentials.edit();
        let applied: HashMap<String, CredentialRecord> = catalogue.entries(APPLIED_PREFIX)?.into_iter().collect();
        let (mut changes, mut markers) = (Vec::new(), Vec::new());
        for (user, password) in &self.0 {
            if applied.get(user).is_some_and(|marker| ScramMechanism::Sha256.verify(marker, password)) {
                continue;
            }
            for mechanism in ScramMechanism::ALL {
                let record = mechanism.derive(password, &rand::random::<[u8; SALT_BYTES]>(), ITERATIONS_MIN);
                if mechanism == ScramMechanism::Sha256 {
                    markers.push((user.clone(), Some(record.clone())));
                }
                changes.push((mechanism, user.clone(), Some(record)));
            }
        }
        if markers.is_empty() {
            return Ok(());
        }
        // After a crash between the two writes, the next start applies the entries again.
        edit.commit(catalogue, changes)?;
        tracing::info!(users = markers.len(), "set the passwords of SCRAM users from the configuration");
        catalogue.put_entries(APPLIED_PREFIX, markers)
    }
}
