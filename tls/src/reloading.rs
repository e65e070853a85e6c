//! A value that is rebuilt when the content of its files changes.
//!
//! Content is compared, not modification times, so a swapped symbolic link is noticed. A new value replaces the old
//! one only if it is complete and valid, so the key and the certificate may change at different moments.

use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::{Mutex, RwLock};

use crate::TlsError;
use crate::source::Hidden;

/// Settings that name files, and the value that is built from them.
pub(crate) trait Loader {
    /// The bytes of all files at one moment.
    type Content: Hash;
    type Value: Clone;

    fn read(&self) -> Result<Self::Content, TlsError>;
    fn build(&self, content: &Self::Content) -> Result<Self::Value, TlsError>;
}

#[derive(Debug)]
pub(crate) struct Reloading<L: Loader> {
    loader: L,
    /// The value, and the fingerprint of its content.
    loaded: Hidden<RwLock<(L::Value, u64)>>,
    /// The message of the last failed reload. The lock also keeps two reloads from overtaking each other.
    reported: Mutex<Option<String>>,
}

impl<L: Loader> Reloading<L> {
    pub(crate) fn load(loader: L) -> Result<Self, TlsError> {
        let content = loader.read()?;
        let loaded = Hidden(RwLock::new((loader.build(&content)?, fingerprint(&content))));
        Ok(Self { loader, loaded, reported: Mutex::new(None) })
    }

    pub(crate) fn loader(&self) -> &L {
        &self.loader
    }

    pub(crate) fn current(&self) -> L::Value {
        self.loaded.0.read().0.clone()
    }

    /// Returns whether the value was replaced. The same error is returned only once in a row.
    pub(crate) fn reload_if_changed(&self) -> Result<bool, TlsError> {
        let mut reported = self.reported.lock();
        let result = self.reload();
        let previous = std::mem::replace(&mut *reported, result.as_ref().err().map(ToString::to_string));
        if previous.is_some() && previous == *reported { Ok(false) } else { result }
    }

    fn reload(&self) -> Result<bool, TlsError> {
        let content = self.loader.read()?;
        let fingerprint = fingerprint(&content);
        if fingerprint == self.loaded.0.read().1 {
            return Ok(false);
        }
        let value = self.loader.build(&content)?;
        tracing::debug!("reloaded the TLS key store and trust store");
        *self.loaded.0.write() = (value, fingerprint);
        Ok(true)
    }
}

fn fingerprint(content: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}
