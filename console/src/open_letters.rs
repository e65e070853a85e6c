//! The number of open letters in each connector's dead-letter topic. Counting reads the topic, so requests use a cache.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pillion_cdc::State;
use pillion_cdc::internal::letters::{LetterError, count_open};
use tokio::time::Instant;

use crate::watched::Watched;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Another process may replay or dismiss letters.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(15);

/// Counts when a connector starts a session or writes a letter, and periodically while letters are open.
pub(crate) async fn keep_counting(watched: Watched) {
    let mut last = BTreeMap::<String, ((u64, u64), Option<Instant>)>::new();
    let mut warned = BTreeSet::new();
    loop {
        let started = Instant::now();
        for connector in watched.connectors() {
            let (seen, topic) = (connector.status.snapshot(), &connector.config.dead_letter_topic);
            let (counters, is_open) =
                ((seen.sessions, seen.dead_letters), watched.open_letters().get(topic) > Some(&0));
            let is_due = match last.get(&connector.name) {
                Some((before, due)) => *before != counters || due.map_or(is_open, |due| due <= started),
                // Letters may be open from a run with another `on.error`.
                None => is_open || seen.state != State::Starting,
            };
            if !is_due {
                continue;
            }
            let counted = count_open(&connector.config).await;
            if let Err(LetterError::Forbidden(reason)) = &counted
                && warned.insert(connector.name.clone())
            {
                tracing::warn!("the open dead letters are not counted: {reason}");
            }
            let repeats = !matches!(counted, Ok(0));
            watched.set_open_letters(topic, counted.ok());
            last.insert(connector.name, (counters, repeats.then(|| Instant::now() + RECOUNT_INTERVAL)));
        }
        // A large topic takes at most a tenth of the time.
        tokio::time::sleep(CHECK_INTERVAL.max(started.elapsed() * 9)).await;
    }
}
