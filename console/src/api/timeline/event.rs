//! An entry of a timeline, and its progress in each group and subscription.

use pillion_cdc::admin::letters::LetterId;
use pillion_cdc::subscription::Sought;
use pillion_client::batches::RecordSummary;
use serde::Serialize;

use crate::api::change::shortened;
use crate::api::payload::{Origin, Preview};

const NAME_BYTES_MAX: usize = 200;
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
    /// A dead letter's state, or `unverified` for an outbox row whose topic the user cannot read.
    pub state: Option<&'static str>,
    /// The reason for a dead letter, or for a scheduled event's failure.
    pub error: Option<String>,
    /// The groups and subscriptions that read its topic.
    pub consumers: Vec<Consumer>,
    /// The name of the connector that published it, or whose table holds it, if that is known.
    pub sender: Option<String>,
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
#[derive(Debug, Serialize)]
pub struct Consumer {
    /// `group`, `share-group` or `subscription`.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// One of the states in docs/timeline.md.
    pub state: &'static str,
    /// For a subscription, one of the outcomes in docs/timeline.md, if it is known.
    pub outcome: Option<&'static str>,
    /// The failure that holds the event up.
    pub detail: Option<String>,
}

impl Event {
    pub(super) fn of_record(topic: &str, partition: i32, record: &RecordSummary, preview: &Preview) -> Self {
        let name = |text: &str| shortened(text, NAME_BYTES_MAX);
        let whole = |text: Option<&str>| {
            text.filter(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0')).map(str::to_owned)
        };
        let reason = preview.header("__dlq.errors.message").or(preview.header("pillion.dead-letter.reason"));
        let change = preview.change().filter(|_| reason.is_none());
        let summary = change.as_ref().map_or_else(|| preview.value_text(), |change| change.summary.as_str().into());
        // A share group's dead letter has no value unless the group copies records.
        let tombstone = (reason.is_none() && preview.is_tombstone()).then_some("tombstone");
        let operation = change.as_ref().map(|change| change.operation);
        Self {
            kind: if reason.is_some() { "dead-letter" } else { "record" },
            timestamp_ms: Some(record.timestamp),
            source: topic.to_owned(),
            partition: Some(partition),
            offset: Some(record.offset),
            key: preview.plain_key().as_deref().map(name),
            id: preview.event_id().map(name),
            event_type: operation.or(preview.event_type()).or(tombstone).map(name),
            trace_id: preview.trace_id(),
            summary: Some(shortened(&summary, TEXT_BYTES_MAX)),
            error: reason.map(|reason| shortened(reason, TEXT_BYTES_MAX)),
            sought: Some(Sought {
                topic: topic.to_owned(),
                partition,
                offset: record.offset,
                id: whole(preview.header("id")).filter(|id| !id.is_empty()),
                event_type: whole(preview.header("type").or_else(|| preview.header("eventType"))),
            }),
            letter: reason.map(|_| LetterId::new(&preview.whole_headers(), partition, record.offset, record.timestamp)),
            origin: preview.header("__dlq.errors.group").map(name).zip(preview.origin()),
            ..Self::default()
        }
    }

    pub(super) fn position(&self) -> Option<Origin> {
        Some((self.source.clone(), self.partition?, self.offset?))
    }

    pub(super) fn order(&self) -> impl Ord {
        (self.timestamp_ms.unwrap_or(i64::MAX), self.letter.is_some(), &self.source, self.partition, self.offset)
    }
}
