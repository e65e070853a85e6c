//! Finds the topics that have lost a part of the history which a command asks for.

use pillion_client::{Admin, Offset};
use serde::Serialize;

use super::error::Result;
use super::position::Log;

/// A topic whose oldest events have expired or were deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExpiredTopic {
    /// The topic's name.
    pub topic: String,
    /// The timestamp from which its shortened partitions are complete; `None` if they are all empty.
    pub complete_since_ms: Option<i64>,
}

/// The topics of `logs` that may have lost events with a timestamp from `since_ms` on. The logs are sorted by topic.
pub(super) async fn expired_topics(admin: &Admin, logs: &[Log], since_ms: Option<i64>) -> Result<Vec<ExpiredTopic>> {
    let mut expired = Vec::new();
    for logs in logs.chunk_by(|one, other| one.topic == other.topic) {
        if logs.iter().all(|log| log.start == 0) {
            continue;
        }
        let topic = &logs[0].topic;
        let firsts = admin.list_offsets(topic, Offset::Timestamp(0)).await?;
        let first_time = |log: &Log| {
            let first = firsts.iter().find(|first| first.partition == log.partition)?;
            first.offset.map(|_| first.timestamp_ms)
        };
        let first_times = Vec::from_iter(logs.iter().filter(|log| log.start > 0).map(first_time));
        if may_lack_events(&first_times, since_ms) {
            expired.push(ExpiredTopic {
                topic: topic.clone(),
                complete_since_ms: first_times.into_iter().flatten().max(),
            });
        }
    }
    Ok(expired)
}

/// `first_times` has the timestamp of the oldest record in each shortened partition, or `None` for an empty one.
fn may_lack_events(first_times: &[Option<i64>], since_ms: Option<i64>) -> bool {
    first_times.iter().any(|first| first.zip(since_ms).is_none_or(|(first, since)| first >= since))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_whole_only_if_each_shortened_partition_has_an_earlier_record() {
        assert!(!may_lack_events(&[Some(5), Some(9)], Some(10)));
        assert!(may_lack_events(&[Some(5), Some(11)], Some(10)));
        assert!(may_lack_events(&[Some(5), None], Some(10)));
        assert!(may_lack_events(&[Some(5)], None));
    }
}
