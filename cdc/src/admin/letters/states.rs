//! The state topic. A record's key is a [`LetterId`], and its value an [`Entry`] as JSON. A letter without one is open.

use std::collections::HashMap;

use pillion_client::{Client, ConsumedRecord, ProducerRecord};
use serde::{Deserialize, Serialize};

use super::{Letter, LetterError, LetterId, READ_BYTES, scan};
use crate::admin::dead_letter::Attempt;

const VERSION: u32 = 1;
/// The most states of one topic. They take about 4 MiB.
pub(super) const STATES_MAX: usize = 200_000;
const ATTEMPTS_MAX: usize = 1000;

/// The topic that holds the states of a dead-letter topic. A subscription to `dlq.*` or `outbox.*` does not match it.
pub fn state_topic(topic: &str) -> String {
    format!("__pillion-states-{topic}")
}

/// The transactional id that writes them.
pub fn transactional_id(topic: &str) -> String {
    format!("pillion-states-{topic}")
}

/// The state of a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LetterState {
    /// It needs a decision.
    Open,
    /// Its row or record was written again. This is final.
    Replayed,
    /// It needs no replay.
    Dismissed,
}

impl LetterState {
    /// Its name in output.
    pub fn name(self) -> &'static str {
        match self {
            LetterState::Open => "open",
            LetterState::Replayed => "replayed",
            LetterState::Dismissed => "dismissed",
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    version: u32,
    state: LetterState,
    /// A replay whose outcome only PostgreSQL knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<Attempt>,
}

impl Entry {
    pub(super) fn new(state: LetterState, attempt: Option<Attempt>) -> Entry {
        Entry { version: VERSION, state, attempt }
    }
}

/// The record that stores an entry, or deletes it.
pub(super) fn record(topic: &str, id: LetterId, entry: Option<&Entry>) -> ProducerRecord {
    ProducerRecord {
        topic: state_topic(topic).into(),
        partition: Some(0),
        key: Some(id.to_string().into()),
        value: entry.map(|entry| serde_json::json!(entry).to_string().into()),
        headers: Vec::new(),
        timestamp_ms: None,
    }
}

/// The states of one dead-letter topic at one moment. By default, every letter is open.
#[derive(Debug, Default)]
pub struct States {
    states: HashMap<LetterId, LetterState>,
    attempts: HashMap<LetterId, Attempt>,
}

impl States {
    /// Reads the states of the letters in `topic`.
    ///
    /// # Errors
    /// [`LetterError::Forbidden`] names the permission that is missing.
    pub async fn read(client: &Client, topic: &str) -> Result<States, LetterError> {
        let (mut states, name) = (States::default(), state_topic(topic));
        let read = scan(client, &name, READ_BYTES, |record| {
            let id = record.key.as_deref().and_then(|key| uuid::Uuid::try_parse_ascii(key).ok());
            let Some(id) = id.map(LetterId) else { return Ok(()) };
            match record.value.as_deref().map(serde_json::from_slice::<Entry>).transpose() {
                Ok(entry) if entry.as_ref().is_none_or(|entry| entry.version == VERSION) => states.set(id, entry),
                _ => Err(LetterError::Cluster(format!(
                    "offset {} of {name} has an unknown format; use the release of pillion that wrote it",
                    record.offset
                ))),
            }
        });
        read.await.map_err(|error| error.with_grant(topic))?;
        Ok(states)
    }

    /// The state of a record of the dead-letter topic.
    pub fn of(&self, record: &ConsumedRecord) -> LetterState {
        self.get(Letter(record).id())
    }

    /// The state of a letter.
    pub fn get(&self, id: LetterId) -> LetterState {
        self.states.get(&id).copied().unwrap_or(LetterState::Open)
    }

    pub(super) fn attempt(&self, id: LetterId) -> Option<&Attempt> {
        self.attempts.get(&id)
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = LetterId> {
        self.states.keys().copied()
    }

    pub(super) fn set(&mut self, id: LetterId, entry: Option<Entry>) -> Result<(), LetterError> {
        self.states.remove(&id);
        self.attempts.remove(&id);
        let Some(Entry { state, attempt, .. }) = entry else { return Ok(()) };
        if self.states.len() >= STATES_MAX || attempt.is_some() && self.attempts.len() >= ATTEMPTS_MAX {
            let fix = "too many dead letters have a state; delete old letters with `pillion topic records delete`";
            return Err(LetterError::Cluster(fix.into()));
        }
        self.states.insert(id, state);
        self.attempts.extend(attempt.map(|attempt| (id, attempt)));
        Ok(())
    }
}
