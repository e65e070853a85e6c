//! The token that all connections of a client share, replaced before it expires.
//!
//! A token is replaced after 80% of its lifetime. Connections re-authenticate after at least 85% of a session, and a
//! session ends with its token at the latest, so a session that ends for that reason always gets a new one.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::source::{TokenError, TokenSource};
use crate::security::Secret;

const REFRESH_PERCENT: u32 = 80;
/// The least time between two fetches, so that reconnecting clients do not flood the identity provider.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A source of tokens with its latest token.
#[derive(Debug)]
pub(crate) struct Tokens {
    source: TokenSource,
    /// The extensions as they are sent, each followed by its separator.
    extensions: String,
    /// Held while a token is fetched, so that connections wait for one fetch.
    latest: Mutex<Option<Latest>>,
}

#[derive(Debug)]
struct Latest {
    token: Result<Secret, TokenError>,
    fetched_at: Instant,
    refresh_at: Instant,
    expires_at: Instant,
}

impl Tokens {
    pub(super) fn new(source: TokenSource, extensions: &BTreeMap<String, String>) -> Self {
        let extensions = extensions.iter().map(|(name, value)| format!("{name}={value}\u{1}")).collect();
        Self { source, extensions, latest: Mutex::new(None) }
    }

    /// The client's first SASL message (RFC 7628, section 3.1), with a token that is fetched if necessary.
    ///
    /// # Errors
    /// [`TokenError`] if no new token can be fetched and the previous one has expired.
    pub(crate) async fn initial_response(&self, timeout: Duration) -> Result<Secret, TokenError> {
        let token = self.token(timeout).await?;
        Ok(Secret::new(&format!("n,,\u{1}auth=Bearer {}\u{1}{}\u{1}", token.expose(), self.extensions)))
    }

    /// Stops using the token after a broker rejected it.
    pub(crate) async fn invalidate(&self) {
        if let Some(latest) = &mut *self.latest.lock().await {
            (latest.refresh_at, latest.expires_at) = (latest.fetched_at, latest.fetched_at);
        }
    }

    async fn token(&self, timeout: Duration) -> Result<Secret, TokenError> {
        let mut guard = self.latest.lock().await;
        let started = Instant::now();
        let is_current = |latest: &&Latest| started < latest.refresh_at.max(latest.fetched_at + FETCH_INTERVAL_MIN);
        if let Some(latest) = guard.as_ref().filter(is_current) {
            return latest.token.clone();
        }
        // If the source hangs, the caller must have time left to use the token that is still valid.
        let has_valid_token = guard.as_ref().is_some_and(|latest| started < latest.expires_at);
        let fetched = self.source.fetch(if has_valid_token { timeout / 3 } else { timeout }).await;
        let now = Instant::now();
        let latest = match (fetched, guard.take()) {
            (Ok(token), _) => Latest {
                token: Ok(token.value),
                fetched_at: now,
                refresh_at: started + token.lifetime * REFRESH_PERCENT / 100,
                expires_at: started + token.lifetime,
            },
            (Err(error), Some(previous)) if now + FETCH_INTERVAL_MIN < previous.expires_at => {
                tracing::warn!("{error}. The previous token is used until it expires");
                Latest { fetched_at: now, ..previous }
            }
            (Err(error), _) => Latest { token: Err(error), fetched_at: now, refresh_at: now, expires_at: now },
        };
        guard.insert(latest).token.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_token_is_replaced_early_and_outlives_a_failing_source_until_it_expires() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let offer = |token: &str| std::fs::write(&file, format!(r#"{{"access_token":"{token}","expires_in":100}}"#));
        let tokens = Tokens::new(TokenSource::File(file.path().to_owned()), &BTreeMap::new());
        let after = async |seconds| {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            tokens.token(Duration::from_secs(10)).await.ok().map(|token| token.expose().to_owned())
        };
        offer("first").unwrap();
        assert_eq!(after(0).await.unwrap(), "first");
        offer("second").unwrap();
        assert_eq!(after(79).await.unwrap(), "first");
        assert_eq!(after(2).await.unwrap(), "second");
        offer("not a token").unwrap();
        assert_eq!(after(90).await.unwrap(), "second");
        assert_eq!(after(11).await, None);
        offer("third").unwrap();
        assert_eq!(after(0).await, None, "a failure is not retried at once");
        assert_eq!(after(1).await.unwrap(), "third");
        offer("fourth").unwrap();
        tokens.invalidate().await;
        assert_eq!(after(1).await.unwrap(), "fourth");
    }
}
