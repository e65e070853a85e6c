//! The SCRAM credentials: in memory for logins, and in the catalogue under `scram/MECHANISM/USER`.
//!
//! A login as an unknown user gets a decoy credential, so that the salt and the iteration count do not reveal whether
//! the user exists. The decoy's salt is derived from the name and a stored secret, so it stays the same across
//! restarts. Its form and iteration count imitate a real credential, because each admin client has its own.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use pillion_wire::Message;
use ring::hmac;

use super::scram::{ITERATIONS_MIN, ScramMechanism};
use crate::metadata::catalogue::{Catalogue, CatalogueError};

/// The prefix of all keys in the catalogue that concern SCRAM.
pub(crate) const SCRAM_KEYS: &str = "scram";
/// The prefix of the credentials' keys in the catalogue.
pub(crate) const PREFIX: &str = "scram/";
const SECRET_KEY: &str = "scram-secret";
/// The length of the salts that the broker generates.
pub(super) const SALT_BYTES: usize = 32;
/// The memory of a credential here and in the catalogue, without its name and salt.
const CREDENTIAL_BYTES: usize = 768;

/// A stored credential. It cannot be used to log in, but it allows guessing the password offline.
#[derive(Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct CredentialRecord {
    pub(crate) salt: Bytes,
    pub(crate) stored_key: Bytes,
    pub(crate) server_key: Bytes,
    pub(crate) iterations: i32,
}

impl std::fmt::Debug for CredentialRecord {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("CredentialRecord").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

#[derive(Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
struct SecretRecord {
    secret: Bytes,
}

impl std::fmt::Debug for SecretRecord {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("SecretRecord")
    }
}

/// The key of a credential, without [`PREFIX`].
pub(crate) fn key(mechanism: ScramMechanism, user: &str) -> String {
    format!("{}/{user}", mechanism.name())
}

/// A new credential for a user, or its deletion.
pub(crate) type Change = (ScramMechanism, String, Option<CredentialRecord>);

/// The users and credentials of one mechanism.
type Entries = BTreeMap<[u8; 32], (String, CredentialRecord)>;

/// All SCRAM credentials.
pub(crate) struct Credentials {
    table: RwLock<Table>,
    /// The memory in use. The lock is held during a change.
    bytes: Mutex<usize>,
    bytes_max: usize,
    /// The other end of each [`UserLink`], by the mechanism's index and the user name. It is locked before `table`.
    links: Mutex<[HashMap<String, Arc<()>>; 2]>,
    /// If the listeners offer only PLAIN, the SHA-256 credentials that lists have set for users that are not listed now.
    unlisted: Mutex<HashMap<String, CredentialRecord>>,
    version: AtomicU64,
}

/// Ties a connection to its SCRAM user, so that the connection ends when the credential that it used is deleted.
pub(crate) struct UserLink(Weak<()>);

impl UserLink {
    /// It stays true if a user of the same name is created later.
    pub(crate) fn is_deleted(&self) -> bool {
        self.0.strong_count() == 0
    }
}

struct Table {
    /// Keys the digests of user names.
    secret: hmac::Key,
    /// Ordered by the digest of the name, so that an unknown user has a stable neighbour for its decoy to imitate.
    entries: [Entries; 2],
}

impl Credentials {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            table: RwLock::new(Table::new(&rand::random::<[u8; 32]>())),
            bytes: Mutex::new(0),
            bytes_max,
            links: Mutex::default(),
            unlisted: Mutex::default(),
            version: AtomicU64::new(0),
        }
    }

    /// Replaces the credentials with the stored ones. With `stores_secret`, this also stores the decoys' secret if there
    /// is none. Blocks.
    pub(crate) fn load(&self, catalogue: &Catalogue, stores_secret: bool) -> Result<(), CatalogueError> {
        let mut bytes = self.bytes.lock();
        let stored = catalogue.entries::<SecretRecord>(SECRET_KEY)?.pop().map(|(_, record)| record);
        let record = stored.unwrap_or_else(|| {
            let record = SecretRecord { secret: Bytes::copy_from_slice(&rand::random::<[u8; 32]>()) };
            // The broker must start on a full disk. The decoys then change at the next start.
            if stores_secret
                && let Err(error) = catalogue.put_entries(SECRET_KEY, [(String::new(), Some(record.clone()))])
            {
                tracing::warn!(%error, "cannot store the secret that hides which SCRAM users exist");
            }
            record
        });
        let (mut table, mut table_bytes) = (Table::new(&record.secret), 0);
        for mechanism in ScramMechanism::ALL {
            for (user, record) in catalogue.entries(&format!("{PREFIX}{}", key(mechanism, "")))? {
                table.apply((mechanism, user, Some(record)), &mut table_bytes);
            }
        }
        *bytes = table_bytes;
        let _old = std::mem::replace(&mut *self.table.write(), table);
        self.announce_change();
        Ok(())
    }

    fn announce_change(&self) {
        for mechanism in ScramMechanism::ALL {
            self.links.lock()[index(mechanism)].retain(|user, _| self.iterations(mechanism, user).is_some());
        }
        self.version.fetch_add(1, Ordering::Release);
    }

    /// A number that grows with every change.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// A hash of a user's salts, which are new for each password that is set.
    pub(crate) fn version_of(&self, user: &str) -> u64 {
        let salts: Vec<Bytes> = self.of_user(user).into_iter().map(|(_, record)| record.salt).collect();
        BuildHasherDefault::<DefaultHasher>::default().hash_one(salts)
    }

    /// The credentials that a user has.
    pub(super) fn of_user(&self, user: &str) -> Vec<(ScramMechanism, CredentialRecord)> {
        let table = self.table.read();
        let find = |mechanism| table.entries[index(mechanism)].get(&table.digest(mechanism, user));
        ScramMechanism::ALL.into_iter().filter_map(|mechanism| Some((mechanism, find(mechanism)?.1.clone()))).collect()
    }

    pub(super) fn set_unlisted(&self, unlisted: HashMap<String, CredentialRecord>) {
        *self.unlisted.lock() = unlisted;
    }

    /// Whether the web console must refuse a user, as the PLAIN listeners do, because it is not listed any more.
    pub(super) fn is_unlisted(&self, user: &str) -> bool {
        let credential = self.for_login(ScramMechanism::Sha256, user);
        self.unlisted.lock().get(user) == Some(&credential)
    }

    /// The link for a connection that has proved the user's password.
    pub(super) fn link(&self, mechanism: ScramMechanism, user: &str) -> UserLink {
        let mut links = self.links.lock();
        UserLink(if self.iterations(mechanism, user).is_some() {
            Arc::downgrade(links[index(mechanism)].entry(user.to_owned()).or_default())
        } else {
            Weak::new()
        })
    }

    /// The iteration count of a user's credential, if there is one.
    pub(crate) fn iterations(&self, mechanism: ScramMechanism, user: &str) -> Option<i32> {
        let table = self.table.read();
        table.entries[index(mechanism)].get(&table.digest(mechanism, user)).map(|(_, record)| record.iterations)
    }

    /// The names of all users, once for each of their credentials.
    pub(crate) fn users(&self) -> Vec<String> {
        self.table.read().entries.iter().flat_map(BTreeMap::values).map(|(user, _)| user.clone()).collect()
    }

    /// The user's credential, or a decoy that no password matches.
    pub(super) fn for_login(&self, mechanism: ScramMechanism, user: &str) -> CredentialRecord {
        let table = self.table.read();
        let (digest, entries) = (table.digest(mechanism, user), &table.entries[index(mechanism)]);
        let neighbour = entries.range(digest..).next().or_else(|| entries.first_key_value());
        // Built in either case, so that both take the same time.
        let decoy = table.decoy(mechanism, &digest, neighbour.map(|(_, (_, record))| record));
        neighbour.filter(|(found, _)| **found == digest).map_or(decoy, |(_, (_, record))| record.clone())
    }

    /// Begins a change. This blocks while another one is being written.
    pub(crate) fn edit(&self) -> Edit<'_> {
        Edit { credentials: self, bytes: self.bytes.lock(), admitted_bytes: 0 }
    }
}

impl Table {
    fn new(secret: &[u8]) -> Self {
        Self { secret: hmac::Key::new(hmac::HMAC_SHA256, secret), entries: Default::default() }
    }

    fn digest(&self, mechanism: ScramMechanism, user: &str) -> [u8; 32] {
        let mut digest = [0; 32];
        digest.copy_from_slice(hmac::sign(&self.secret, key(mechanism, user).as_bytes()).as_ref());
        digest
    }

    /// Applies a change, and adjusts `bytes` by its memory.
    fn apply(&mut self, (mechanism, user, record): Change, bytes: &mut usize) {
        let digest = self.digest(mechanism, &user);
        *bytes += record.as_ref().map_or(0, |record| memory(&user, record));
        let entries = &mut self.entries[index(mechanism)];
        let previous = match record {
            Some(record) => entries.insert(digest, (user, record)),
            None => entries.remove(&digest),
        };
        *bytes -= previous.map_or(0, |(user, record)| memory(&user, &record));
    }

    fn decoy(
        &self,
        mechanism: ScramMechanism,
        digest: &[u8; 32],
        model: Option<&CredentialRecord>,
    ) -> CredentialRecord {
        const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
        // No user's key starts with a zero byte, so these digests differ from those of names.
        let block =
            |number: u32| hmac::sign(&self.secret, &[&number.to_be_bytes()[..], digest].concat()).as_ref().to_vec();
        let length = model.map_or(SALT_BYTES, |model| model.salt.len());
        let mut salt: Vec<u8> = (0..).flat_map(block).take(length).collect();
        // Java's admin client generates salts as base 36 text.
        if model.is_some_and(|model| model.salt.iter().all(|byte| BASE_36.contains(byte))) {
            salt.iter_mut().for_each(|byte| *byte = BASE_36[usize::from(*byte) % BASE_36.len()]);
        }
        mechanism.credential(&rand::random::<[u8; 32]>(), &salt, model.map_or(ITERATIONS_MIN, |model| model.iterations))
    }
}

fn index(mechanism: ScramMechanism) -> usize {
    mechanism as usize - 1
}

fn memory(user: &str, record: &CredentialRecord) -> usize {
    CREDENTIAL_BYTES + 2 * (user.len() + record.salt.len())
}

/// The exclusive right to change the credentials.
pub(crate) struct Edit<'a> {
    credentials: &'a Credentials,
    bytes: MutexGuard<'a, usize>,
    admitted_bytes: usize,
}

impl Edit<'_> {
    /// Whether there is memory for a credential besides those admitted before. An existing one can always be replaced.
    pub(crate) fn admit(&mut self, mechanism: ScramMechanism, user: &str, record: &CredentialRecord) -> bool {
        if self.credentials.iterations(mechanism, user).is_some() {
            return true;
        }
        let admitted_bytes = self.admitted_bytes + memory(user, record);
        let fits = *self.bytes + admitted_bytes <= self.credentials.bytes_max;
        if fits {
            self.admitted_bytes = admitted_bytes;
        }
        fits
    }

    /// Makes the changes durable, and then effective. Blocks.
    pub(crate) fn commit(&mut self, catalogue: &Catalogue, changes: Vec<Change>) -> Result<(), CatalogueError> {
        if !changes.is_empty() {
            let records = changes.iter().map(|(mechanism, user, record)| (key(*mechanism, user), record.clone()));
            catalogue.put_entries(PREFIX, records)?;
            self.remember(changes);
        }
        Ok(())
    }

    pub(super) fn remember(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            self.credentials.table.write().apply(change, &mut self.bytes);
        }
        self.credentials.announce_change();
    }
}
