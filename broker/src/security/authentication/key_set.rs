//! The public keys that verify tokens: a JSON Web Key Set (RFC 7517) from a file or a URL.
//!
//! A key set that cannot be loaded never replaces the current one. An unreachable provider does not prevent the start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use pillion_trace_context::http_client;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::error::read_file;
use super::signature::Key;

const BYTES_MAX: usize = 256 << 10;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between two downloads after a failure, or for tokens with unknown keys.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The most keys that are tried for one token.
const CANDIDATES_MAX: usize = 4;

pub(crate) struct PublicKey {
    id: Option<String>,
    /// The name of the only algorithm that the key may be used with.
    algorithm: Option<String>,
    key: Key,
}

/// Parses a key set. Symmetric keys, encryption keys and keys of unknown types are skipped.
pub(crate) fn parse(json: &[u8]) -> Result<Vec<PublicKey>, String> {
    #[derive(Deserialize)]
    struct Document {
        keys: Vec<serde_json::Value>,
    }
    let document: Document = serde_json::from_slice(json).map_err(|_| "the content is not a JSON Web Key Set")?;
    let public_key = |jwk: serde_json::Value| {
        let text = |name: &str| jwk[name].as_str().map(str::to_owned);
        let key = Key::of_jwk(&jwk).filter(|_| jwk["use"].is_null() || jwk["use"] == "sig")?;
        Some(PublicKey { id: text("kid"), algorithm: text("alg"), key })
    };
    let keys: Vec<_> = document.keys.into_iter().filter_map(public_key).collect();
    if keys.is_empty() { Err("the key set has no RSA, EC or Ed25519 key for signatures".to_owned()) } else { Ok(keys) }
}

pub(super) enum Location {
    File(PathBuf),
    Url { url: String, tls: Option<Box<rustls::ClientConfig>>, refresh_interval: Duration },
}

/// A key set that is kept up to date.
pub(crate) struct KeySet {
    /// The key of the setting, for the log. The URL could hold a secret.
    setting: String,
    location: Location,
    keys: RwLock<Arc<Vec<PublicKey>>>,
    /// Locked during a refresh, so that logins wait for its result.
    refreshes: Mutex<Refreshes>,
}

#[derive(Default)]
struct Refreshes {
    last: Option<Instant>,
    last_for_unknown_key: Option<Instant>,
    last_error: Option<String>,
}

impl KeySet {
    /// Reads a file now, and a URL at the first refresh. Blocks.
    pub(super) fn open(setting: &str, location: Location) -> Result<Self, String> {
        let keys = match &location {
            Location::File(path) => parse(&read_file(path, BYTES_MAX)?)?,
            Location::Url { .. } => Vec::new(),
        };
        Ok(Self {
            setting: setting.to_owned(),
            location,
            keys: RwLock::new(Arc::new(keys)),
            refreshes: Mutex::default(),
        })
    }

    /// The keys that may verify a token. If there are none, the provider may have a new key, so the set is refreshed.
    pub(super) async fn candidates(&self, id: Option<&str>, algorithm: &str) -> Vec<Key> {
        let found = self.find(id, algorithm);
        if !found.is_empty() {
            return found;
        }
        let mut refreshes = self.refreshes.lock().await;
        let is_due = refreshes.last_for_unknown_key.is_none_or(|last| last.elapsed() >= RETRY_INTERVAL);
        if is_due && self.find(id, algorithm).is_empty() {
            refreshes.last_for_unknown_key = Some(Instant::now());
            self.load(&mut refreshes).await;
            // Logins that queued up during a slow download do not each start another.
            refreshes.last_for_unknown_key = Some(Instant::now());
        }
        self.find(id, algorithm)
    }

    fn find(&self, id: Option<&str>, algorithm: &str) -> Vec<Key> {
        let keys = Arc::clone(&self.keys.read());
        let fits = |key: &&PublicKey| {
            (id.is_none() || key.id.as_deref() == id)
                && key.key.supports(algorithm)
                && key.algorithm.as_ref().is_none_or(|name| name == algorithm)
        };
        keys.iter().filter(fits).take(CANDIDATES_MAX).map(|key| key.key.clone()).collect()
    }

    pub(super) async fn refresh(&self) {
        self.load(&mut *self.refreshes.lock().await).await;
    }

    /// Reads a file again, and downloads a URL if its interval has passed.
    pub(super) async fn refresh_if_due(&self) {
        let mut refreshes = self.refreshes.lock().await;
        let interval = match &self.location {
            Location::File(_) => Duration::ZERO,
            Location::Url { refresh_interval, .. } if refreshes.last_error.is_none() => *refresh_interval,
            Location::Url { refresh_interval, .. } => RETRY_INTERVAL.min(*refresh_interval),
        };
        if refreshes.last.is_none_or(|last| last.elapsed() >= interval) {
            self.load(&mut refreshes).await;
        }
    }

    async fn load(&self, refreshes: &mut Refreshes) {
        let loaded = self.fetch().await.and_then(|json| parse(&json));
        let error = loaded.map(|keys| *self.keys.write() = Arc::new(keys)).err();
        if let Some(error) = error.as_ref().filter(|_| error != refreshes.last_error) {
            tracing::warn!("{}: {error}. The keys that were loaded before stay in use", self.setting);
        }
        (refreshes.last, refreshes.last_error) = (Some(Instant::now()), error);
    }

    async fn fetch(&self) -> Result<Vec<u8>, String> {
        match &self.location {
            Location::File(path) => {
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || read_file(&path, BYTES_MAX));
                read.await.map_err(|error| error.to_string())?
            }
            Location::Url { url, tls, .. } => {
                let response = http_client::request(tls.as_deref().cloned(), DOWNLOAD_TIMEOUT, BYTES_MAX, |client| {
                    client.get(url.as_str()).header("accept", http_client::JSON)
                })
                .await;
                let response = response.map_err(|error| format!("cannot download the key set: {error}"))?;
                if !response.status().is_success() {
                    return Err(format!("cannot download the key set: the status is {}", response.status()));
                }
                Ok(response.into_body().into())
            }
        }
    }
}
