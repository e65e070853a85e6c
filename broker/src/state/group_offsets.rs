//! The offsets that the broker commits for a group, so that its consumers do not apply `auto.offset.reset` and skip records.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use pillion_wire::ErrorCode;

use super::BrokerState;
use crate::coordinator::groups::action::Answer;
use crate::coordinator::groups::event::PartitionOffset;
use crate::coordinator::groups::record::CommittedOffset;
use crate::metadata::catalogue::Topic;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which a coordinator that is loading is checked.
const LOAD_POLL: Duration = Duration::from_millis(10);

/// The least offset that a group should have in a partition.
pub(crate) struct Advance {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

impl BrokerState {
    /// Commits offset 0 in the partitions that `topic` lacks to have `count`. Blocks.
    ///
    /// A consumer finds a new partition up to five minutes after a producer. With `auto.offset.reset=latest`, which is the
    /// default of most clients, it would skip the records of that time.
    ///
    /// # Errors
    /// A coordinator's error. The partitions must not be added then.
    pub(crate) fn start_groups_in_added_partitions(&self, topic: &Topic, count: i32) -> Result<(), ErrorCode> {
        let deadline = Instant::now() + TIMEOUT;
        let mut advances = Vec::new();
        for shard in self.groups.shards() {
            let groups = loop {
                match shard.ask(|core, _| core.consumers_of(&topic.name)) {
                    Err(ErrorCode::CoordinatorLoadInProgress) if Instant::now() < deadline => {
                        std::thread::sleep(LOAD_POLL)
                    }
                    groups => break groups?,
                }
            };
            for group in groups {
                for partition in topic.partitions.len() as i32..count {
                    advances.push(Advance {
                        group: Arc::clone(&group),
                        topic: Arc::clone(&topic.name),
                        partition,
                        offset: 0,
                    });
                }
            }
        }
        self.advance_offsets(&advances)
    }

    /// Commits the offsets durably, except where a group is already further or is committing by itself. Blocks.
    ///
    /// # Errors
    /// A coordinator's error.
    pub(crate) fn advance_offsets(&self, advances: &[Advance]) -> Result<(), ErrorCode> {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for advance in advances {
            let offset = self.topics.by_name(&advance.topic).map(|topic| offset_of(&topic, advance));
            by_group.entry(&advance.group).or_default().extend(offset);
        }
        let deadline = Instant::now() + TIMEOUT;
        let (sender, outcomes) = mpsc::channel();
        let commits = by_group.len();
        for (group, offsets) in by_group {
            let sender = sender.clone();
            let shard = self.groups.shard(group)?;
            shard.advance_offsets(group, offsets, Box::new(move |outcome| drop(sender.send(outcome))));
        }
        for _ in 0..commits {
            let outcome = outcomes.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            if let Answer::Commit(results) = outcome.map_err(|_| ErrorCode::RequestTimedOut)??
                && let Some(error) = results.into_iter().find(|result| *result != ErrorCode::None)
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn offset_of(topic: &Topic, advance: &Advance) -> PartitionOffset {
    let committed = CommittedOffset {
        offset: advance.offset,
        leader_epoch: -1,
        metadata: Arc::default(),
        commit_timestamp_ms: 0,
        expire_timestamp_ms: None,
        topic_id: topic.id,
    };
    PartitionOffset { topic: Arc::clone(&topic.name), partition: advance.partition, committed }
}
