//! Finds the certificates of this process that have expired, or soon will.
//!
//! Every store that a configuration is built from is registered here, so no listener or client can be forgotten. A
//! check reads the files again, because a client with an open connection does not notice a renewal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

use crate::reloading::{Loader, Reloading};
use crate::{CertificateInfo, KeyStore, TlsError, TrustStore, key_store};

const NOTICE: Duration = Duration::from_secs(14 * 86_400);
/// The most stores, and the most issuers, that are remembered.
const REMEMBERED_MAX: usize = 256;

static STORES: Mutex<Vec<Arc<Reloading<Store>>>> = Mutex::new(Vec::new());
/// The issuers in the chains of this process and of its verified peers.
static ISSUERS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// A store whose certificates are checked.
#[derive(Debug, PartialEq)]
pub enum Store {
    /// A chain that this process presents.
    Keys(KeyStore),
    /// The certificates that it verifies peers against.
    Trusted(TrustStore),
}

/// A certificate that has expired, or will within 14 days.
#[derive(Debug, Clone)]
pub struct Expiring {
    /// The setting and the file of its store.
    pub store: String,
    /// Its subject.
    pub subject: String,
    /// The end of its validity period.
    pub expires_at: SystemTime,
    /// Whether peers refuse this process from then on.
    pub is_essential: bool,
}

/// Checks the registered stores. This blocks.
pub fn expiring() -> Vec<Expiring> {
    let stores = STORES.lock().clone();
    stores.iter().flat_map(|store| check(store)).collect()
}

/// Logs the result of [`expiring`], for a server without a console.
pub(crate) fn warn_of_expiry() {
    for Expiring { store, subject, expires_at, .. } in expiring() {
        let state = if expires_at < SystemTime::now() { "has expired" } else { "expires within 14 days" };
        tracing::warn!(store, subject, "a certificate {state}; renew it");
    }
}

impl Store {
    /// Adds the store to those that [`expiring`] checks, unless it is known or unusable. This blocks.
    pub fn register(self) {
        let mut stores = STORES.lock();
        if stores.len() < REMEMBERED_MAX
            && stores.iter().all(|known| *known.loader() != self)
            && let Ok(store) = Reloading::load(self)
        {
            stores.push(Arc::new(store));
        }
    }
}

impl Loader for Store {
    type Content = (Option<key_store::Content>, Vec<u8>);
    type Value = Arc<[CertificateInfo]>;

    fn read(&self) -> Result<Self::Content, TlsError> {
        Ok(match self {
            Self::Keys(store) => (Some(store.read()?), Vec::new()),
            Self::Trusted(store) => (None, store.read()?),
        })
    }

    fn build(&self, (_, trusted): &Self::Content) -> Result<Self::Value, TlsError> {
        let certificates = match self {
            Self::Keys(store) => store.load().inspect(|identity| note_issuers(identity.chain()))?.chain().to_vec(),
            Self::Trusted(store) => store.certificates(trusted)?,
        };
        Ok(certificates.iter().filter_map(|der| CertificateInfo::parse(der)).collect())
    }
}

/// Records that the issuers of a chain are in use.
pub(crate) fn note_issuers<'a>(chain: impl IntoIterator<Item = &'a CertificateDer<'a>>) {
    for certificate in chain.into_iter().filter_map(|der| CertificateInfo::parse(der)) {
        let mut issuers = ISSUERS.lock();
        if issuers.len() < REMEMBERED_MAX && certificate.issuer().len() <= 1024 {
            issuers.insert(certificate.issuer().to_owned());
        }
    }
}

fn check(store: &Reloading<Store>) -> Vec<Expiring> {
    // After a failure the previous certificates stay in use, and the store's user logs the reason.
    let _ = store.reload_if_changed();
    select(store.loader(), &store.current(), &ISSUERS.lock(), SystemTime::now() + NOTICE)
}

/// The certificates that expire before `limit` and matter. A bundle often has old CAs, so one counts only if it has no
/// renewal beside it, and either is in use or is the last to expire.
fn select(store: &Store, all: &[CertificateInfo], issuers: &BTreeSet<String>, limit: SystemTime) -> Vec<Expiring> {
    let mut found = Vec::new();
    for (index, one) in all.iter().enumerate().filter(|(_, one)| one.expires_at() < limit) {
        let later = || all.iter().filter(|other| other.expires_at() > one.expires_at());
        let (source, is_own) = match store {
            Store::Keys(store) => (store.source(), true),
            Store::Trusted(store) => (store.source(), false),
        };
        let is_leaf = is_own && index == 0;
        let is_needed = issuers.contains(one.subject()) || later().next().is_none();
        if is_leaf || is_needed && later().all(|other| other.subject() != one.subject()) {
            found.push(Expiring {
                store: source.name(),
                subject: one.subject().to_owned(),
                expires_at: one.expires_at(),
                // A peer may have another path around the rest of the chain.
                is_essential: is_leaf || is_own && index == 1 && one.subject() != one.issuer(),
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;

    fn selected(store: &Store, certificates: &[(&str, i32)], used: &str) -> Vec<(String, bool)> {
        let create = |(name, year): &(&str, i32)| {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.distinguished_name.push(rcgen::DnType::CommonName, *name);
            parameters.not_after = rcgen::date_time_ymd(*year, 1, 1);
            CertificateInfo::parse(parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der()).unwrap()
        };
        let all: Vec<_> = certificates.iter().map(create).collect();
        let found = select(store, &all, &[format!("CN={used}")].into(), rcgen::date_time_ymd(2020, 1, 1).into());
        found.into_iter().map(|one| (one.subject, one.is_essential)).collect()
    }

    #[test]
    fn an_expiring_ca_counts_unless_it_is_renewed_or_unused_in_a_bundle() {
        let (store, old) = (Store::Trusted(TrustStore::new(Source::file("s", "f"))), [("CN=old".to_owned(), false)]);
        assert_eq!(selected(&store, &[("old", 2010)], ""), old);
        assert_eq!(selected(&store, &[("old", 2010), ("other", 2030)], "old"), old);
        assert_eq!(selected(&store, &[("old", 2010), ("other", 2030)], "other"), []);
        assert_eq!(selected(&store, &[("old", 2010), ("old", 2030)], "old"), []);
    }

    #[test]
    fn an_expiring_own_certificate_is_essential_but_its_root_is_not() {
        let store = Store::Keys(KeyStore::new(Source::file("s", "f")));
        assert_eq!(selected(&store, &[("own", 2010), ("ca", 2030)], "ca"), [("CN=own".to_owned(), true)]);
        assert_eq!(selected(&store, &[("own", 2030), ("ca", 2010)], "ca"), [("CN=ca".to_owned(), false)]);
    }
}
