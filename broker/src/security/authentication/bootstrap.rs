//! Creates and deletes the SCRAM users of `sasl.scram.users` and `sasl.scram.users.file`.
//!
//! The catalogue keeps a salted hash of the password that was last applied for each user, and an entry is applied only
//! if its password differs from it. So a restart does not undo a change or a deletion through the API, and a new
//! password in the configuration still takes effect. A follower offers the leader only the users that were never applied,
//! because its file may be older than the leader's.
//!
//! The catalogue also keeps the setting that listed each user. A user whose entry leaves that setting is deleted. Without
//! the setting its users stay, because it may have been given only for the first start. A deleted user's hash stays too,
//! so that no follower offers it again.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use pillion_wire::Message;

use super::SecurityConfigError;
use super::credentials::{CredentialRecord, Credentials, Edit, SALT_BYTES};
use super::error::read_file;
use super::plain::{PLACEHOLDER, is_placeholder};
use super::scram::{ITERATIONS_MIN, ScramMechanism};
use crate::config::{BrokerConfig, SecurityProtocol};
use crate::metadata::catalogue::{Catalogue, CatalogueError};

const APPLIED_PREFIX: &str = "scram-bootstrap/";
const SOURCE_PREFIX: &str = "scram-source/";
const LIST_KEY: &str = "sasl.scram.users";
const FILE_KEY: &str = "sasl.scram.users.file";
/// The source of a user that was deleted with its entry.
const REMOVED: &str = "";
const FILE_BYTES_MAX: usize = 256 << 10;
/// The most users in one [`Offer`].
const OFFERED_MAX: usize = 64;

/// The configured users.
#[derive(Clone, Default)]
pub(crate) struct Users {
    passwords: BTreeMap<String, String>,
    /// Descriptions of the entries that are probably not meant as they are read.
    pub(super) warnings: Vec<String>,
    /// The setting that lists each user.
    sources: BTreeMap<String, &'static str>,
    /// The settings that are set, even if they list nobody.
    settings: Vec<&'static str>,
    /// Whether listeners offer PLAIN and none offers SCRAM, so that a stored credential opens only the web console.
    is_plain_only: bool,
}

/// The setting that listed a user.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
struct SourceRecord {
    setting: String,
}

/// A follower's request to the leader to create users. It holds no password.
#[derive(Clone, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct Offer {
    users: Vec<HashedUser>,
}

#[derive(Clone, Message)]
#[message(versions = "0", flexible = "0+")]
struct HashedUser {
    name: String,
    sha256: CredentialRecord,
    sha512: CredentialRecord,
}

impl Users {
    /// Reads both settings. Blocks.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Self, SecurityConfigError> {
        let (settings, mut users) = (config.authentication.global(), Self::default());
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
    /// full disk. In a replica set, only the serving leader applies them. Blocks.
    pub(crate) fn apply(&self, credentials: &Credentials, catalogue: &Catalogue) {
        if catalogue.accepts_writes()
            && let Err(error) = self.try_apply(credentials, catalogue)
        {
            tracing::error!(%error, "cannot store the users of sasl.scram.users; they are applied at the next start");
        }
    }

    fn try_apply(&self, credentials: &Credentials, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let (mut edit, applied) = (credentials.edit(), applied(catalogue)?);
        let sources: HashMap<String, SourceRecord> = catalogue.entries(SOURCE_PREFIX)?.into_iter().collect();
        let source = |user: &str| sources.get(user).map(|source| source.setting.as_str());
        let removed = applied.iter().filter(|(user, marker)| self.is_removed(user, source(user), marker, credentials));
        let removed: Vec<_> = removed.map(|(user, _)| user).collect();
        if !removed.is_empty() {
            let deletions = |user: &&String| ScramMechanism::ALL.map(|mechanism| (mechanism, (*user).clone(), None));
            edit.commit(catalogue, removed.iter().flat_map(deletions).collect())?;
            tracing::info!(users = ?removed, "deleted the SCRAM users that were removed from the configuration");
        }
        let changed = self.passwords.iter().filter(|(user, password)| {
            source(user) == Some(REMOVED)
                || !applied.get(*user).is_some_and(|marker| ScramMechanism::Sha256.verify(marker, password))
        });
        store(&mut edit, catalogue, changed.map(hashed).collect())?;
        // The sources are written last, so that the next start repeats what a crash interrupts.
        let moved = self.sources.iter().filter(|(user, setting)| source(user) != Some(**setting));
        let moved = moved.chain(removed.into_iter().map(|user| (user, &REMOVED)));
        let record =
            |(user, setting): (&String, &&str)| (user.clone(), Some(SourceRecord { setting: (*setting).into() }));
        let records: Vec<_> = moved.map(record).collect();
        if records.is_empty() { Ok(()) } else { catalogue.put_entries(SOURCE_PREFIX, records) }
    }

    /// Whether a user whose entry was once applied is to be deleted now. `marker` is the hash of that entry's password.
    fn is_removed(
        &self,
        user: &str,
        source: Option<&str>,
        marker: &CredentialRecord,
        credentials: &Credentials,
    ) -> bool {
        if self.passwords.contains_key(user) || source == Some(REMOVED) {
            return false;
        }
        let has_listed_password = credentials.for_login(ScramMechanism::Sha256, user) == *marker;
        let has_left_its_list = source.is_some_and(|setting| self.settings.contains(&setting));
        let is_removed = has_left_its_list || (has_listed_password && self.is_plain_only);
        if !is_removed && has_listed_password && !self.settings.is_empty() {
            // Earlier releases stored no source, and kept the users of removed entries.
            tracing::warn!(
                user,
                "a user that is not listed any more can still log in. Run pillion user delete to remove it"
            );
        }
        is_removed
    }

    /// Some of the users that were never applied; `None` if there are none. Blocks.
    pub(crate) fn offer(&self, catalogue: &Catalogue) -> Option<Offer> {
        let applied = applied(catalogue).ok()?;
        let new = self.passwords.iter().filter(|(user, _)| !applied.contains_key(*user));
        let users: Vec<_> = new.take(OFFERED_MAX).map(hashed).collect();
        (!users.is_empty()).then_some(Offer { users })
    }
}

impl Offer {
    /// Creates the users that were never applied. Blocks.
    pub(crate) fn accept(mut self, credentials: &Credentials, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let (mut edit, applied) = (credentials.edit(), applied(catalogue)?);
        self.users.truncate(OFFERED_MAX);
        self.users.retain(|user| !applied.contains_key(&user.name));
        store(&mut edit, catalogue, self.users)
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
    } else {
        None
    }
}

/// The hash of the password that was last applied, by user name.
fn applied(catalogue: &Catalogue) -> Result<HashMap<String, CredentialRecord>, CatalogueError> {
    Ok(catalogue.entries(APPLIED_PREFIX)?.into_iter().collect())
}

fn hashed((name, password): (&String, &String)) -> HashedUser {
    let derive = |hash: ScramMechanism| hash.derive(password, &rand::random::<[u8; SALT_BYTES]>(), ITERATIONS_MIN);
    HashedUser { name: name.clone(), sha256: derive(ScramMechanism::Sha256), sha512: derive(ScramMechanism::Sha512) }
}

fn store(edit: &mut Edit<'_>, catalogue: &Catalogue, users: Vec<HashedUser>) -> Result<(), CatalogueError> {
    if users.is_empty() {
        return Ok(());
    }
    let (mut changes, mut markers) = (Vec::new(), Vec::new());
    for HashedUser { name, sha256, sha512 } in users {
        markers.push((name.clone(), Some(sha256.clone())));
        changes.push((ScramMechanism::Sha256, name.clone(), Some(sha256)));
        changes.push((ScramMechanism::Sha512, name, Some(sha512)));
    }
    // After a crash between the two writes, the next start applies the entries again.
    edit.commit(catalogue, changes)?;
    tracing::info!(users = markers.len(), "set the passwords of SCRAM users from the configuration");
    catalogue.put_entries(APPLIED_PREFIX, markers)
}
