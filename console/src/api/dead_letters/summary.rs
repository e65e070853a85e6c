//! One dead letter, as a list shows it.

use pillion_cdc::admin::letters::{Letter, LetterState};
use pillion_client::ConsumedRecord;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::api::change::{plain_key, shortened};

const TEXT_BYTES_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 256;
const TRUNCATED_MAX: usize = 4;

/// A letter's time and position. Letters are ordered by them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Place {
    pub(super) timestamp_ms: i64,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

impl Place {
    pub(super) fn of(record: &ConsumedRecord) -> Self {
        Self { timestamp_ms: record.timestamp_ms, partition: record.partition, offset: record.offset }
    }
}

/// A row of the list. Its texts are users' data, and are shortened.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    letter: String,
    #[serde(flatten)]
    place: Place,
    state: Option<LetterState>,
    key: Option<String>,
    id: Option<String>,
    /// The event's type, or the operation of a table's change.
    event_type: Option<String>,
    reason: Option<String>,
    origin: Option<String>,
    group: Option<String>,
    /// The first of the columns that were too large for the letter.
    truncated: Vec<String>,
    /// Whether it is a change of a captured table, which cannot be replayed.
    is_change: bool,
    /// The connector of this process that wrote it.
    pub(super) connector: Option<String>,
    /// The first letter of the same event, if that is another one.
    pub(super) first: Option<Place>,
    /// The next letter of the same event.
    pub(super) next: Option<Place>,
}

/// The members of a connector's letter that its headers lack.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Content {
    row: Map<String, Value>,
    message: Map<String, Value>,
    op: Option<String>,
    truncated: Vec<String>,
}

impl Content {
    fn event_type(&self, column: &str) -> Option<String> {
        let of_message = || {
            let members: Value = serde_json::from_str(self.message.get("content")?.as_str()?).ok()?;
            Some(members.get(column)?.as_str()?.to_owned())
        };
        let operation = self.op.as_deref().map(|operation| match operation {
            "c" => "insert",
            "u" => "update",
            "d" => "delete",
            "r" => "snapshot",
            "t" => "truncate",
            other => other,
        });
        operation.or(self.row.get(column).and_then(Value::as_str)).map(str::to_owned).or_else(of_message)
    }
}

impl Summary {
    /// `type_column` is the outbox's column for the event's type.
    pub(super) fn of(record: &ConsumedRecord, state: Option<LetterState>, type_column: &str) -> Self {
        let letter = Letter(record);
        let name = |text: &str| shortened(text, NAME_BYTES_MAX);
        let value = record.value.as_deref().filter(|_| letter.source().is_some());
        let content: Content = value.and_then(|value| serde_json::from_slice(value).ok()).unwrap_or_default();
        let type_header = record.headers.iter().find(|header| matches!(&*header.key, "type" | "eventType" | "ce_type"));
        let copied_type = type_header.and_then(|header| str::from_utf8(header.value.as_deref()?).ok());
        let key = record.key.as_deref().map(String::from_utf8_lossy);
        Self {
            letter: letter.id().to_string(),
            place: Place::of(record),
            state,
            key: key.map(|key| shortened(&plain_key(&key), TEXT_BYTES_MAX)),
            id: letter.event_id().map(name),
            event_type: content.event_type(type_column).as_deref().or(copied_type).map(name),
            reason: letter.reason().map(|reason| shortened(reason, TEXT_BYTES_MAX)),
            origin: letter.origin().map(name),
            group: letter.group().map(name),
            truncated: content.truncated.iter().take(TRUNCATED_MAX).map(|column| name(column)).collect(),
            is_change: content.op.is_some(),
            connector: None,
            first: None,
            next: None,
        }
    }

    /// Whether `search`, which is in lower case, is the letter's position or state, or a part of one of its texts.
    pub(super) fn matches(&self, search: &str) -> bool {
        let texts = [&self.key, &self.id, &self.event_type, &self.reason, &self.origin, &self.group];
        search == format!("{}:{}", self.place.partition, self.place.offset)
            || self.state.is_some_and(|state| state.name() == search)
            || texts.into_iter().flatten().any(|text| text.to_lowercase().contains(search))
    }

    /// Takes note of another letter of the same event.
    pub(super) fn relate(&mut self, other: Place) {
        let nearest = if other < self.place { &mut self.first } else { &mut self.next };
        *nearest = Some(nearest.map_or(other, |known| known.min(other)));
    }
}
