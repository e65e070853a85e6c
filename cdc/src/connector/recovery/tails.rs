//! Reads the recent records of a topic, and finds out how far back it is complete.

use std::collections::BTreeMap;

use pillion_client::{ConfigResource, ConsumedRecord, Offset};
use pillion_trace_context::clock::now_ms;

use super::Attempt;
use super::error::Result;
use crate::readback::{Extent, TopicReader, is_unknown};

/// The ways in which a topic forgets.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retention {
    /// It has deleted no record with a later timestamp, except by compaction.
    pub(super) retained_ms: i64,
    /// The commit time of its very first record, or -1 if that is unknown. A deleted topic of its name may have had earlier ones.
    pub(super) first_ms: i64,
    pub(super) is_compacted: bool,
    /// Whether a streamed record's timestamp is that of its commit.
    pub(super) has_commit_times: bool,
}

impl Retention {
    pub(super) const COMPLETE: Self =
        Self { retained_ms: -1, first_ms: -1, is_compacted: false, has_commit_times: true };
}

/// Visits the committed records from the first one of `from_ms` or later.
pub(super) async fn read(
    Attempt { client, connector, .. }: &Attempt<'_>,
    topic: &str,
    from_ms: i64,
    mut visit: impl FnMut(&ConsumedRecord) -> Result<()>,
) -> Result<Retention> {
    let mut extent = match Extent::of(client, topic).await {
        Err(error) if is_unknown(&error) => return Ok(Retention::COMPLETE),
        extent => extent?,
    };
    // An event's own timestamp says nothing about when it was published.
    let has_commit_times = connector.router.event_timestamp.is_none() || topic == connector.dead_letter_topic;
    if has_commit_times && from_ms > 0 {
        let starts = client.admin().list_offsets(topic, Offset::Timestamp(from_ms)).await?;
        for ((_, range), start) in extent.0.iter_mut().zip(starts) {
            range.start = start.offset.unwrap_or(range.end);
        }
    }
    let mut reader = TopicReader::new(client, topic, &extent).within(connector.record_bytes_max());
    while let Some(records) = reader.next().await? {
        records.iter().try_for_each(&mut visit)?;
    }

    // Retention may have deleted records during the read.
    let described = client.admin().describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await?;
    let entries = described.into_iter().flat_map(|it| it.result.unwrap_or_default());
    let settings = BTreeMap::from_iter(entries.filter_map(|entry| Some((entry.name, entry.value?))));
    let limit = |name: &str| settings.get(name)?.parse::<i64>().ok().filter(|limit| *limit >= 0);
    let (extent, firsts) =
        (Extent::of(client, topic).await?, client.admin().list_offsets(topic, Offset::Timestamp(0)).await?);
    let now_ms = now_ms();
    let expiry_ms =
        if limit("retention.bytes").is_none() { now_ms - limit("retention.ms").unwrap_or(0) } else { now_ms };
    let retained_ms = |partition| match firsts.iter().find(|it| it.partition == partition && it.offset.is_some()) {
        Some(first) if has_commit_times => first.timestamp_ms.min(expiry_ms),
        _ => expiry_ms,
    };
    let first_ms = firsts.iter().filter(|it| it.offset.is_some()).map(|it| it.timestamp_ms).min();
    Ok(Retention {
        retained_ms: extent.truncated().map(retained_ms).max().unwrap_or(-1),
        first_ms: first_ms.filter(|_| has_commit_times && extent.truncated().next().is_none()).unwrap_or(-1),
        is_compacted: settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
        has_commit_times: has_commit_times
            && settings.get("message.timestamp.type").is_none_or(|it| it == "CreateTime"),
    })
}

pub(super) fn header<'r>(record: &'r ConsumedRecord, name: &str) -> Option<&'r [u8]> {
    record.headers.iter().find(|header| &*header.key == name)?.value.as_deref()
}

/// An event's id for queries and messages, without the quotes of a JSON converter.
pub(super) fn id_text(id: &[u8]) -> String {
    String::from_utf8_lossy(&id[..id.len().min(100)]).replace('\0', "").trim_matches('"').to_owned()
}
