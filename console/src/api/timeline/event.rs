//! An entry of a timeline, and its progress in each group and subscription.

use pillion_cdc::admin::letters::LetterId;
use pillion_cdc::subscription::{History, Sought};
use pillion_client::batches::RecordSummary;
use serde::Serialize;

use super::Place;
use crate::api::change::shortened;
use crate::api::payload::{Origin, Preview};

/// The length of a shortened key, id or type before its ellipsis, as in the lists of waiting events.
const NAME_CHARACTERS_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 500;

/// A record or a row. Its texts are users' data, and are shortened.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// `record`, `dead-letter`, `scheduled`, or `outbox` for a row whose record was not found.
    pub kind: &'static str,
    /// A record's timestamp, or the time at which a row was written or a scheduled event is due.
    pub timestamp_ms: Option<i64>,
    /// The topic or table.
    pub source: String,
    /// A record's partition.
    pub partition: Option<i32>,
    /// A record's offset.
    pub offset: Option<i64>,
    /// Whether the search has found its record. Otherwise it comes from a table.
    pub is_in_topic: bool,
    /// The key, as a lookup takes it.
    pub key: Option<String>,
    /// The event's id.
    pub id: Option<String>,
    /// The event's type, or the operation of a table's change.
    pub event_type: Option<String>,
    /// The trace's id.
    pub trace_id: Option<String>,
    /// The beginning of the value, or the columns of a table's change.
    pub summary: Option<String>,
    /// A dead letter's state, `unverified` for an outbox row whose topic the user cannot read, or `rejected` or `retrying`
    /// for a scheduled event that the outbox has not accepted.
    pub state: Option<&'static str>,
    /// The reason for a dead letter, or for a scheduled event's failure.
    pub error: Option<String>,
    /// The groups and subscriptions that read its topic.
    pub consumers: Vec<Consumer>,
    /// The name of the connector that published it, or whose table holds it, if that is known.
    pub sender: Option<String>,
    /// For a row, the state of its sender if that is known and is not `streaming`.
    pub sender_state: Option<String>,
    /// That state as a sentence.
    pub sender_remark: Option<String>,
    /// Whether its sender has lost the event in a failover or a restore.
    #[serde(skip)]
    pub(super) is_undone: bool,
    /// The producer id in a record's batch.
    #[serde(skip)]
    pub(super) producer_id: Option<i64>,
    /// The topic of an event that was found in a database.
    #[serde(skip)]
    pub(super) topic: Option<String>,
    /// The headers and the position by which subscriptions know a record.
    #[serde(skip)]
    pub(super) sought: Option<Sought>,
    #[serde(skip)]
    pub(super) letter: Option<LetterId>,
    /// The group and the original record of a share group's dead letter.
    #[serde(skip)]
    pub(super) origin: Option<(String, Origin)>,
}

/// The progress of a group or subscription with one event.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Consumer {
    /// `group`, `share-group` or `subscription`.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// One of the states in docs/timeline.md.
    pub state: &'static str,
    /// For a subscription, one of the outcomes in docs/timeline.md, if it is known.
    pub outcome: Option<&'static str>,
    /// The failure that holds the event up, the reason of a discard, or the reason why the outcome is unknown.
    pub detail: Option<String>,
    /// Whether a subscription has skipped the record, because another one had delivered its event.
    pub is_duplicate: bool,
    /// For a subscription, the event's earlier failures and redeliveries, if they are known.
    pub history: Option<History>,
    /// The state and the outcome in plain words.
    pub verdict: String,
    /// Sentences about the event's past.
    pub remarks: Vec<String>,
}

impl Consumer {
    pub(super) fn new(kind: &'static str, name: &str, state: &'static str) -> Self {
        Self { kind, name: shortened(name, 255), state, ..Self::default() }
    }
}

impl Event {
    /// `type_columns` are the outboxes' columns for an event's type, which a connector's dead letter has in its value.
    pub(super) fn of_record(
        topic: &str,
        partition: i32,
        record: &RecordSummary,
        preview: &Preview,
        type_columns: &[String],
    ) -> Self {
        let whole = |text: Option<&str>| {
            text.filter(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0')).map(str::to_owned)
        };
        let reason = preview.header("__dlq.errors.message").or(preview.header("pillion.dead-letter.reason"));
        let change = preview.change().filter(|_| reason.is_none());
        let summary = change.as_ref().map_or_else(|| preview.value_text(), |change| change.summary.as_str().into());
        // A share group's dead letter has no value unless the group copies records.
        let tombstone = (reason.is_none() && preview.is_tombstone()).then_some("tombstone");
        let operation = change.as_ref().map(|change| change.operation);
        let letter_type = reason.and_then(|_| type_of_letter(&summary, type_columns));
        Self {
            kind: if reason.is_some() { "dead-letter" } else { "record" },
            timestamp_ms: Some(record.timestamp),
            source: topic.to_owned(),
            partition: Some(partition),
            offset: Some(record.offset),
            is_in_topic: true,
            key: preview.plain_key().as_deref().map(name),
            id: preview.event_id().map(name),
            event_type: operation.or(preview.event_type()).or(letter_type.as_deref()).or(tombstone).map(name),
            trace_id: preview.trace_id(),
            summary: Some(shortened_text(&summary)),
            error: reason.map(shortened_text),
            sought: Some(Sought {
                topic: topic.to_owned(),
                partition,
                offset: record.offset,
                timestamp_ms: record.timestamp,
                id: whole(preview.header("id")).filter(|id| !id.is_empty()),
                event_type: whole(preview.header("type").or_else(|| preview.header("eventType"))),
            }),
            letter: reason.map(|_| LetterId::new(&preview.whole_headers(), partition, record.offset, record.timestamp)),
            origin: preview.header("__dlq.errors.group").map(|group| shortened(group, 255)).zip(preview.origin()),
            ..Self::default()
        }
    }

    /// The connector whose outbox or table of scheduled events holds this row.
    pub(super) fn holder(&self) -> Option<&str> {
        self.sender.as_deref().filter(|_| matches!(self.kind, "outbox" | "scheduled"))
    }

    pub(super) fn position(&self) -> Option<Origin> {
        Some((self.source.clone(), self.partition?, self.offset?))
    }

    /// Its place in a timeline. An event without a time is last.
    pub(super) fn order(&self) -> Place {
        Place {
            timestamp_ms: self.timestamp_ms.unwrap_or(i64::MAX),
            is_letter: self.letter.is_some(),
            source: self.source.clone(),
            partition: self.partition.unwrap_or(-1),
            offset: self.offset.unwrap_or(-1),
        }
    }
}

/// The text before the ellipsis, if this is a key or an id that a list has shortened.
pub(super) fn beginning(term: &str) -> Option<&str> {
    term.strip_suffix('…').filter(|prefix| prefix.chars().count() == NAME_CHARACTERS_MAX)
}

pub(super) fn shortened_text(text: &str) -> String {
    shortened(text, TEXT_BYTES_MAX)
}

fn name(text: &str) -> String {
    let end = text.char_indices().nth(NAME_CHARACTERS_MAX).map_or(text.len(), |(index, _)| index);
    shortened(text, end)
}

/// The event's type in a dead letter's value, which may be cut and so cannot be parsed. The row's values are strings, in which
/// a quote is escaped, so only a member can match.
fn type_of_letter(value: &str, type_columns: &[String]) -> Option<String> {
    let (_, row) = value.split_once(r#""row":{"#)?;
    type_columns.iter().find_map(|column| {
        let (_, rest) = row.split_once(&format!("{}:", serde_json::json!(column)))?;
        serde_json::Deserializer::from_str(rest).into_iter().next()?.ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_name_is_recognized_as_a_beginning() {
        let key = "é".repeat(NAME_CHARACTERS_MAX);
        assert_eq!(name(&key), key);
        assert_eq!(beginning(&name(&format!("{key}x"))), Some(&*key));
        assert_eq!(beginning("and so on…"), None);
    }

    #[test]
    fn a_letters_type_is_its_column_also_in_a_cut_value() {
        let columns = ["type".to_owned()];
        let value = r#"{"row":{"aggregatetype":"a","payload":"{\"type\":\"Inner\"}","type":"Placed","note":"cut he"#;
        assert_eq!(type_of_letter(value, &columns).as_deref(), Some("Placed"));
        assert_eq!(type_of_letter(r#"{"row":{"type":null}}"#, &columns), None);
    }
}
