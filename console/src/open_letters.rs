//! The number of each connector's open dead letters. Counting reads the topic, so requests use a cache.

use std::collections::BTreeMap;
use std::time::Duration;

use pillion_cdc::State;
use pillion_cdc::admin::letters::{LetterError, count};
use tokio::time::Instant;

use crate::watched::Watched;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Another process may replay or dismiss letters.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(15);

/// Counts when a connector starts a session or writes a letter, and periodically while letters are open.
pub(crate) async fn keep_counting(watched: Watched) {
    let mut last = BTreeMap::<String, ((u64, u64), Option<Instant>)>::new();
    let mut counted_open = BTreeMap::new();
    loop {
        let started = Instant::now();
        let connectors = watched.connectors();
        for connector in &connectors {
            let (seen, topic) = (connector.status.snapshot(), &connector.config.dead_letter_topic);
            let (counters, is_open) =
                ((seen.sessions, seen.dead_letters), watched.open_letters(&connector.name) > Some(0));
            let is_due = match last.get(&connector.name) {
                Some((before, due)) => *before != counters || due.map_or(is_open, |due| due <= started),
                // Letters may be open from a run with another `on.error`.
                None => is_open || seen.state != State::Starting,
            };
            // A request has updated the number, so another letter may be the oldest now.
            let is_updated =
                counted_open.get(&connector.name).is_some_and(|it| *it != watched.open_letters(&connector.name));
            if !is_due && !is_updated {
                continue;
            }
            let sharing = connectors
                .iter()
                .filter(|other| other.name != connector.name && other.config.dead_letter_topic == *topic);
            let slots: Vec<_> = sharing.map(|other| other.config.slot.as_str()).collect();
            let counted = count(&connector.config, &slots).await;
            let repeats = !counted.as_ref().is_ok_and(|count| count.open + count.unclaimed == 0);
            // A connector that cannot reach its cluster reports that itself.
            let is_explained = matches!(counted, Err(LetterError::Cluster(_))) && seen.state != State::Streaming;
            let counted = if is_explained { None } else { Some(counted.map_err(|error| error.to_string())) };
            if let Some(Err(reason)) = &counted
                && counted != watched.letters(&connector.name)
            {
                tracing::warn!("the open dead letters are not counted: {reason}");
            }
            watched.set_letters(&connector.name, counted);
            counted_open.insert(connector.name.clone(), watched.open_letters(&connector.name));
            last.insert(connector.name.clone(), (counters, repeats.then(|| Instant::now() + RECOUNT_INTERVAL)));
        }
        // A large topic takes at most a tenth of the time.
        tokio::time::sleep(CHECK_INTERVAL.max(started.elapsed() * 9)).await;
    }
}
