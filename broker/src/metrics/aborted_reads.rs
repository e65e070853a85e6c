//! The clients that were recently given aborted records, for the list of problems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time for which a client stays listed. A client whose setting was corrected therefore leaves the list by itself.
const LISTED_TIME: Duration = Duration::from_secs(3600);
const CLIENTS_MAX: usize = 50;

/// The time and the topic of each client id's latest such fetch.
#[derive(Debug, Default)]
pub(crate) struct AbortedReads(Mutex<BTreeMap<String, (Instant, Arc<str>)>>);

impl AbortedReads {
    /// Records a fetch, and returns whether it has added the client to the list.
    pub(crate) fn note(&self, client_id: &str, topic: &Arc<str>, now: Instant) -> bool {
        let mut clients = self.0.lock();
        clients.retain(|_, (time, _)| now < *time + LISTED_TIME);
        let has_room = clients.len() < CLIENTS_MAX || clients.contains_key(client_id);
        has_room && clients.insert(client_id.to_owned(), (now, Arc::clone(topic))).is_none()
    }

    /// Each listed client id, with its topic.
    pub(crate) fn list(&self, now: Instant) -> Vec<(String, Arc<str>)> {
        let clients = self.0.lock();
        let recent = clients.iter().filter(|(_, (time, _))| now < *time + LISTED_TIME);
        recent.map(|(client_id, (_, topic))| (client_id.clone(), Arc::clone(topic))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_empties_by_itself() {
        let reads = AbortedReads::default();
        let now = Instant::now();
        let added = (0..200).filter(|number| reads.note(&(number / 2).to_string(), &"t".into(), now));
        assert_eq!(added.count(), CLIENTS_MAX);
        assert_eq!(reads.list(now).len(), CLIENTS_MAX);
        assert_eq!(reads.list(now + LISTED_TIME), []);
        assert!(reads.note("later", &"t".into(), now + LISTED_TIME));
    }
}
