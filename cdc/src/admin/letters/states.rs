//! The state topic. A record's key is a [`LetterId`], and its value an [`Entry`] as JSON. A letter without one is open.

use pillion_client::{AclOperation, Client, ConsumedRecord, ProducerRecord};
use serde::{Deserialize, Serialize};

use super::{Letter, LetterError, LetterId, READ_BYTES, access, scan};
use crate::admin::dead_letter::Attempt;

const VERSION: u32 = 1;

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
    pub(super) state: LetterState,
    /// A replay whose outcome only PostgreSQL knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) attempt: Option<Attempt>,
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

/// Passes the stored entries of the letters that are `wanted` to `each`, oldest first. `None` deletes an entry.
pub(super) async fn read_entries(
    client: &Client,
    topic: &str,
    wanted: impl Fn(LetterId) -> bool,
    mut each: impl FnMut(LetterId, Option<Entry>),
) -> Result<(), LetterError> {
    access::check_states(client, topic, &[AclOperation::Read]).await?;
    let name = state_topic(topic);
    let read = scan(client, &name, READ_BYTES, |record| {
        let id = record.key.as_deref().and_then(|key| uuid::Uuid::try_parse_ascii(key).ok());
        let Some(id) = id.map(LetterId).filter(|id| wanted(*id)) else { return Ok(()) };
        match record.value.as_deref().map(serde_json::from_slice::<Entry>).transpose() {
            Ok(entry) if entry.as_ref().is_none_or(|entry| entry.version == VERSION) => {
                each(id, entry);
                Ok(())
            }
            _ => Err(LetterError::Cluster(format!(
                "offset {} of {name} has an unknown format; use the release of pillion that wrote it",
                record.offset
            ))),
        }
    });
    read.await.map_err(|error| error.with_grant(topic))
}

/// The states of chosen letters at one moment. Each takes 17 bytes, however many others the topic has.
#[derive(Debug, Default)]
pub struct States {
    /// Sorted.
    ids: Vec<LetterId>,
    states: Vec<LetterState>,
}

impl States {
    /// The number of letters whose states a reader of a whole topic asks for at once.
    pub const BATCH: usize = 50_000;

    /// Reads the states of these letters of `topic`.
    ///
    /// # Errors
    /// [`LetterError::Forbidden`] names the permission that is missing.
    pub async fn read(client: &Client, topic: &str, mut ids: Vec<LetterId>) -> Result<States, LetterError> {
        ids.sort_unstable();
        ids.dedup();
        let mut states = vec![LetterState::Open; ids.len()];
        let set = |id, entry: Option<Entry>| {
            if let Ok(index) = ids.binary_search(&id) {
                states[index] = entry.map_or(LetterState::Open, |entry| entry.state);
            }
        };
        if !ids.is_empty() {
            read_entries(client, topic, |id| ids.binary_search(&id).is_ok(), set).await?;
        }
        Ok(States { ids, states })
    }

    /// The state of a record of the dead-letter topic.
    pub fn of(&self, record: &ConsumedRecord) -> LetterState {
        self.get(Letter(record).id())
    }

    /// The state of a letter. One that was not asked for is open.
    pub fn get(&self, id: LetterId) -> LetterState {
        self.ids.binary_search(&id).map_or(LetterState::Open, |index| self.states[index])
    }
}
