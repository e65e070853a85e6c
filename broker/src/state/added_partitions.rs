//! Starts a topic's groups at the beginning of its added partitions (`group.added.partitions.reset=earliest`).
//!
//! A consumer finds a new partition up to five minutes after a producer. With `auto.offset.reset=latest`, which is the default of
//! most clients, it would skip the records of that time. So the broker commits offset 0 for it before the partition exists.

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

impl BrokerState {
    /// Commits durably for the partitions that `topic` lacks to have `count`. Blocks.
    ///
    /// # Errors
    /// A coordinator's error. The partitions must not be added then.
    pub(crate) fn start_groups_in_added_partitions(&self, topic: &Topic, count: i32) -> Result<(), ErrorCode> {
        if !self.config.reads_added_partitions {
            return Ok(());
        }
        let deadline = Instant::now() + TIMEOUT;
        let (sender, outcomes) = mpsc::channel();
        let mut commits = 0;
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
                let offsets = (topic.partitions.len() as i32..count).map(|index| beginning(topic, index)).collect();
                let sender = sender.clone();
                shard.commit_missing(&group, offsets, Box::new(move |outcome| drop(sender.send(outcome))));
                commits += 1;
            }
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

fn beginning(topic: &Topic, partition: i32) -> PartitionOffset {
    let committed = CommittedOffset {
        offset: 0,
        leader_epoch: -1,
        metadata: Arc::default(),
        commit_timestamp_ms: 0,
        expire_timestamp_ms: None,
        topic_id: topic.id,
    };
    PartitionOffset { topic: Arc::clone(&topic.name), partition, committed }
}
