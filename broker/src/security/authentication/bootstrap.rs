//! Creates and deletes the SCRAM users of `sasl.scram.users` and `sasl.scram.users.file`.
//!
//! Only an edit of a node's own list has an effect. The catalogue remembers each node's entries as salted hashes, so a
//! list that merely differs from the stored users changes nothing: not after a change through the API, and not when a
//! member with an older list is elected. A setting without entries counts as missing, which is no edit either.
//!
//! A follower decides what its edits are, because only it has its passwords, and offers the result to the leader.

mod history;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use bytes::Bytes;
use pillion_wire::Message;

use super::SecurityConfigError;
use super::credentials::{CredentialRecord, Credentials, Edit};
use super::error::read_file;
use super::plain::{PLACEHOLDER, VARIABLE, has_variable, is_placeholder};
use super::scram::ScramMechanism;
use crate::config::{BrokerConfig, SecurityProtocol};
use crate::metadata::catalogue::{Catalogue, CatalogueError};
use history::{Decision, History, State};

const APPLIED_PREFIX: &str = "scram-bootstrap/";
const HISTORY_PREFIX: &str = "scram-history/";
const LIST_KEY: &str = "sasl.scram.users";
const FILE_KEY: &str = "sasl.scram.users.file";
const FILE_BYTES_MAX: usize = 256 << 10;
/// The most users in one [`Offer`].
const OFFERED_MAX: usize = 512;

/// The configured users.
#[derive(Clone, Default)]
pub(crate) struct Users {
    passwords: BTreeMap<String, String>,
    /// Descriptions of the entries that are probably not meant as they are read.
    pub(super) warnings: Vec<String>,
    /// The setting that lists each user.
    sources: BTreeMap<String, &'static str>,
    /// The settings that have entries.
    settings: Vec<&'static str>,
    /// Whether listeners offer PLAIN and none offers SCRAM, so that a stored credential opens only the web console.
    is_plain_only: bool,
    node_id: i32,
}

/// A follower's request to the leader to apply the edits of its list. It holds no password.
#[derive(Clone, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct Offer {
    updates: Vec<Update>,
}

/// A [`Decision`] that changes something. It is valid while the user's revision and applied hash are those it saw.
#[derive(Clone, Message)]
#[message(versions = "0", flexible = "0+")]
struct Update {
    name: String,
    applied_salt: Bytes,
    history: History,
    credentials: Vec<CredentialRecord>,
    removes: bool,
}

/// A warning about a user.
type Warning = (String, &'static str);

impl Users {
    /// Reads both settings. Blocks.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Self, SecurityConfigError> {
        let (settings, mut users) =
            (config.authentication.global(), Self { node_id: config.node_id, ..Self::default() });
        if let Some((key, list)) = settings.entry(LIST_KEY) {
            users.add(list.split(','), key, "entry")?;
            users.attribute_to(LIST_KEY);
        }
        if let Some((key, path)) = settings.entry(FILE_KEY) {
            let text = read_file(Path::new(path), FILE_BYTES_MAX).and_then(|content| {
                let text = String::from_utf8(content).ok().filter(|text| !text.contains('\0'));
                text.ok_or_else(|| format!("{path} is not UTF-8 text; save it as UTF-8"))
            });
            let text = text.map_err(|problem| SecurityConfigError::new(key, problem))?.replace("\r\n", "\n");
            // Files that were concatenated have a byte order mark at the start of a later line.
            users.add(text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}')), key, "line")?;
            users.attribute_to(FILE_KEY);
        }
        users.is_plain_only =
            enables(config, "PLAIN") && !ScramMechanism::ALL.iter().any(|mechanism| enables(config, mechanism.name()));
        Ok(users)
    }

    /// Records `setting` as the source of the users that have none yet.
    fn attribute_to(&mut self, setting: &'static str) {
        if self.passwords.len() == self.sources.len() {
            return self.warnings.push(format!("{setting} has no entries, so it is ignored and deletes no user"));
        }
        self.settings.push(setting);
        for user in self.passwords.keys() {
            self.sources.entry(user.clone()).or_insert(setting);
        }
    }

    /// A message names the entry by its number, because its text may be a password.
    pub(crate) fn add<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a str>,
        key: &str,
        unit: &str,
    ) -> Result<(), SecurityConfigError> {
        let mut doubts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (number, entry) in (1..).zip(entries.map(str::trim)) {
            let invalid = |problem: &str| Err(SecurityConfigError::new(key, format!("{unit} {number} {problem}")));
            if entry.is_empty() || ["#", "//", ";"].iter().any(|comment| entry.starts_with(comment)) {
                continue;
            }
            let pair = entry.split_once('=').map(|(user, password)| (user.trim(), password.trim()));
            let Some((user, password)) = pair.filter(|(user, password)| !user.is_empty() && !password.is_empty())
            else {
                return invalid("is not of the form NAME=PASSWORD");
            };
            if matches!(password, "\"\"" | "''") || password.starts_with("# ") {
                return invalid("has only quotes or a comment as its password; set a password, or remove the entry");
            }
            if is_placeholder(password.trim_matches(['"', '\''])) {
                return invalid(PLACEHOLDER);
            }
            if self.passwords.insert(user.to_owned(), password.to_owned()).is_some() {
                return invalid("repeats a user; list each user once");
            }
            if let Some(doubt) = doubt(user, password) {
                doubts.entry(doubt).or_default().push(number.to_string());
            }
        }
        let warning = |(doubt, numbers): (_, Vec<_>)| format!("{key}, {unit} {}: {doubt}", numbers.join(", "));
        self.warnings.extend(doubts.into_iter().map(warning));
        Ok(())
    }

    /// Applies the entries that are new, changed or removed. A failure is logged, because the broker must start on a
    /// full disk. A follower uses [`Self::offer`] for its edits. Blocks.
    pub(crate) fn apply(&self, credentials: &Credentials, catalogue: &Catalogue) {
        if let Err(error) = self.try_apply(credentials, catalogue) {
            tracing::error!(%error, "cannot store the users of sasl.scram.users; they are applied at the next start");
        }
    }

    fn try_apply(&self, credentials: &Credentials, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        if self.is_plain_only {
            let unlisted = applied(catalogue)?.into_iter().filter(|(user, _)| !self.passwords.contains_key(user));
            credentials.set_unlisted(unlisted.collect());
        }
        if !catalogue.accepts_writes() {
            return Ok(());
        }
        let mut edit = credentials.edit();
        let (updates, warnings) = self.decide(credentials, catalogue)?;
        log(warnings);
        store(&mut edit, credentials, catalogue, updates)
    }

    /// Some of the edits that the leader has not applied; `None` if there are none. Blocks.
    pub(crate) fn offer(&self, credentials: &Credentials, catalogue: &Catalogue) -> Option<Offer> {
        let (mut updates, warnings) = self.decide(credentials, catalogue).ok()?;
        if updates.is_empty() {
            log(warnings);
            return None;
        }
        updates.truncate(OFFERED_MAX);
        Some(Offer { updates })
    }

    fn decide(
        &self,
        credentials: &Credentials,
        catalogue: &Catalogue,
    ) -> Result<(Vec<Update>, Vec<Warning>), CatalogueError> {
        let (applied, histories, none) = (applied(catalogue)?, histories(catalogue)?, History::default());
        let (is_alone, mut updates, mut warnings) = (catalogue.replica_log().is_none(), Vec::new(), Vec::new());
        for user in self.passwords.keys().chain(applied.keys()).collect::<BTreeSet<_>>() {
            let (stored, applied) = (histories.get(user).unwrap_or(&none), applied.get(user));
            let state = State { history: stored, applied, credentials: credentials.of_user(user) };
            let Decision { history, credentials, removes, warning } =
                match self.sources.get(user).zip(self.passwords.get(user)) {
                    Some((setting, password)) => state.listed(self.node_id, is_alone, setting, password),
                    None => state.unlisted(self.node_id, &self.settings),
                };
            // Without SCRAM, the credential of an unlisted user opens nothing.
            let warning = warning.filter(|_| !self.is_plain_only || self.passwords.contains_key(user));
            warnings.extend(warning.map(|warning| (user.clone(), warning)));
            if history != *stored {
                updates.push(Update { name: user.clone(), applied_salt: salt(applied), history, credentials, removes });
            }
        }
        Ok((updates, warnings))
    }
}

impl Offer {
    /// Applies all updates, or none if one is outdated; the follower then offers again. A partial result would show
    /// a list's new users while its other entries are unrecorded, and removing those would delete nobody. Blocks.
    pub(crate) fn accept(mut self, credentials: &Credentials, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let (mut edit, applied, histories) = (credentials.edit(), applied(catalogue)?, histories(catalogue)?);
        self.updates.truncate(OFFERED_MAX);
        let is_current = self.updates.iter().all(|update| {
            update.history.revision == histories.get(&update.name).map_or(0, |history| history.revision)
                && update.applied_salt == salt(applied.get(&update.name))
        });
        if is_current { store(&mut edit, credentials, catalogue, self.updates) } else { Ok(()) }
    }
}

/// Whether a SASL listener enables a mechanism.
fn enables(config: &BrokerConfig, mechanism: &str) -> bool {
    config.listeners.iter().any(|listener| {
        let enabled = config.authentication.of_listener(&listener.name).list("sasl.enabled.mechanisms");
        config.security_protocol(&listener.name).is_some_and(SecurityProtocol::uses_sasl)
            && enabled.iter().any(|name| name.eq_ignore_ascii_case(mechanism))
    })
}

/// The reason why an entry is probably misread. It still applies as it is written, because it may be in use.
fn doubt(user: &str, password: &str) -> Option<&'static str> {
    let is_quoted = |text: &str| text.starts_with(['"', '\'', '“', '‘', '„']);
    let mut later_words = password.split_whitespace().skip(1);
    let is_invisible = |it: char| it.is_control() || matches!(it, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    if is_quoted(user) || is_quoted(password) {
        Some("the quotes are part of the name or the password; remove them unless that is intended")
    } else if later_words.any(|word| word.starts_with(['#', ';']) || word.starts_with("//")) {
        Some("the comment is part of the password; put it on a line of its own")
    } else if user.contains(char::is_whitespace) {
        Some("all words before = are the user's name; write NAME=PASSWORD")
    } else if user.contains(is_invisible) || password.contains(is_invisible) {
        Some("an invisible character is part of the name or the password; type the entry again")
    } else if has_variable(password) {
        Some(VARIABLE)
    } else {
        None
    }
}

/// The hash of the password that was last applied, by user name.
fn applied(catalogue: &Catalogue) -> Result<HashMap<String, CredentialRecord>, CatalogueError> {
    Ok(catalogue.entries(APPLIED_PREFIX)?.into_iter().collect())
}

fn histories(catalogue: &Catalogue) -> Result<HashMap<String, History>, CatalogueError> {
    Ok(catalogue.entries(HISTORY_PREFIX)?.into_iter().collect())
}

fn salt(hash: Option<&CredentialRecord>) -> Bytes {
    hash.map(|hash| hash.salt.clone()).unwrap_or_default()
}

fn log(warnings: Vec<Warning>) {
    for (user, warning) in warnings {
        tracing::warn!(user, "{warning}");
    }
}

fn store(
    edit: &mut Edit<'_>,
    stored: &Credentials,
    catalogue: &Catalogue,
    updates: Vec<Update>,
) -> Result<(), CatalogueError> {
    if updates.is_empty() {
        return Ok(());
    }
    let (mut changes, mut applied, mut histories, mut deleted) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for Update { name, mut history, credentials, removes, .. } in updates {
        if removes {
            let (listed, changed): (Vec<_>, Vec<_>) =
                stored.of_user(&name).into_iter().partition(|(_, it)| history.stored_keys.contains(&it.stored_key));
            history.is_removed |= listed.len() == ScramMechanism::ALL.len();
            if !changed.is_empty() {
                tracing::warn!(
                    user = name,
                    "a user that is not listed any more can still log in with the password that was set through the \
                     API. Run pillion user delete to remove it"
                );
            } else if !listed.is_empty() {
                deleted.push(name.clone());
            }
            changes.extend(listed.into_iter().map(|(mechanism, _)| (mechanism, name.clone(), None)));
        }
        applied.extend(credentials.first().map(|sha256| (name.clone(), Some(sha256.clone()))));
        let new = ScramMechanism::ALL.into_iter().zip(credentials);
        changes.extend(new.map(|(mechanism, record)| (mechanism, name.clone(), Some(record))));
        history.revision = history.revision.wrapping_add(1);
        histories.push((name, Some(history)));
    }
    // The histories are written last, so that the next start repeats what a crash interrupts.
    edit.commit(catalogue, changes)?;
    if !deleted.is_empty() {
        tracing::info!(users = ?deleted, "deleted the SCRAM users that were removed from the configuration");
    }
    if !applied.is_empty() {
        tracing::info!(users = applied.len(), "set the passwords of SCRAM users from the configuration");
        catalogue.put_entries(APPLIED_PREFIX, applied)?;
    }
    catalogue.put_entries(HISTORY_PREFIX, histories)
}
