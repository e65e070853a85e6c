//! The group coordinator of this node: the groups' shards, hosted in the partitions of `__consumer_offsets`.
//!
//! It leads all of them. What is asked of a shard by requests is in `requests`, how a shard is hosted in `hosting`.

mod cluster;
mod hosting;
mod requests;
mod resolver;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use pillion_wire::ErrorCode;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub(crate) use super::modern::share_topics::{ShareTopicStatus, ShareTopicsChange};
pub(crate) use super::shard::ShareGroupStatus;
pub(crate) use cluster::BrokerCluster;

use super::action::Answer;
use super::event::TransactionEnd;
use super::limits::GroupLimits;
use super::shard::GroupShard;
use crate::coordinator::runtime::{Hosted, Shards};
use crate::metadata::catalogue::Topic;
use crate::partition::Partition;

/// The topic that holds groups and their committed offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The shard of one partition of `__consumer_offsets`.
pub(crate) type HostedShard = Hosted<GroupShard>;

/// Coordinates every group of the cluster, which is this node's.
pub(crate) struct GroupCoordinator {
    shards: Arc<Shards<GroupShard>>,
    /// Resolves the regular expressions of consumer groups.
    pub(crate) regexes: resolver::RegexResolver,
}

impl GroupCoordinator {
    /// A coordinator without shards.
    pub(crate) fn new(limits: GroupLimits) -> Self {
        // Groups want nothing done outside of their partition.
        let outside = Arc::new(|_: &Arc<HostedShard>, _, effect: !| match effect {});
        Self { shards: Arc::new(Shards::new(limits, outside)), regexes: resolver::RegexResolver::default() }
    }

    /// As [`Shards::lead`].
    pub(crate) fn lead(&self, partitions: &[Arc<Partition>]) {
        self.shards.lead(partitions);
    }

    /// Whether the offsets topic has been taken over.
    pub(crate) fn is_leading(&self) -> bool {
        self.shards.is_leading()
    }

    /// The shard of a group.
    ///
    /// # Errors
    /// NOT_COORDINATOR while there is no offsets topic: a client then looks for the coordinator, which makes it.
    pub(crate) fn shard(&self, group_id: &str) -> Result<&Arc<HostedShard>, ErrorCode> {
        self.shards.of(group_id)
    }

    /// The status of a share group; `None` if there is no group of this id.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND for a group of another type, or the reason why its shard does not serve.
    pub(crate) fn share_group(&self, group_id: &str) -> Result<Option<ShareGroupStatus>, ErrorCode> {
        self.shard(group_id)?.ask(|core, _| core.share_group(group_id))?
    }

    /// As [`GroupShard::share_topic`].
    ///
    /// # Errors
    /// The reason why the group's shard does not serve.
    pub(crate) fn share_topic(&self, group_id: &str, topic: &Topic) -> Result<Option<ShareTopicStatus>, ErrorCode> {
        self.shard(group_id)?.ask(|core, _| core.share_topic(group_id, (topic.id, &topic.name)))
    }

    /// As [`GroupShard::share_topic_ids`]; none while the group's shard does not serve.
    pub(crate) fn share_topic_ids(&self, group_id: &str) -> Vec<Uuid> {
        self.shard(group_id).and_then(|shard| shard.ask(|core, _| core.share_topic_ids(group_id))).unwrap_or_default()
    }

    /// As [`GroupShard::unstarted_share_topics`]; none while the group's shard does not serve.
    pub(crate) fn unstarted_share_topics(&self, group_id: &str) -> Vec<Uuid> {
        self.shard(group_id)
            .and_then(|shard| shard.ask(|core, _| core.unstarted_share_topics(group_id)))
            .unwrap_or_default()
    }

    /// Changes the list of a share group's partitions that have state. `done` gets the group epoch once that is durable.
    pub(crate) fn change_share_topics(
        &self,
        group_id: &Arc<str>,
        change: ShareTopicsChange,
        done: Box<dyn FnOnce(Result<i32, ErrorCode>) + Send>,
    ) {
        let shard = match self.shard(group_id) {
            Ok(shard) => shard,
            Err(error) => return done(Err(error)),
        };
        let reply = move |outcome| match outcome {
            Ok(Answer::ShareTopics(result)) => done(result),
            Ok(_) => done(Err(ErrorCode::UnknownServerError)),
            Err(error) => done(Err(error)),
        };
        shard.request(Box::new(reply), |core, waiter, now, actions| {
            core.change_share_topics(group_id, change, waiter, now, actions)
        });
    }

    /// A topic has been deleted, and is no longer among those served: its committed offsets go too.
    pub(crate) fn topic_deleted(&self, topic: &Arc<str>) {
        for shard in self.shards.all() {
            shard.forget_topic(Arc::clone(topic));
        }
    }

    /// All shards, in order of partition; none while there is no offsets topic.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Arc<HostedShard>> {
        self.shards.all()
    }

    /// The partition of `__consumer_offsets` a group's offsets are in, for the transaction that commits some.
    ///
    /// # Errors
    /// As [`GroupCoordinator::shard`].
    pub(crate) fn partition_of(&self, group_id: &str) -> Result<i32, ErrorCode> {
        self.shards.partition_of(group_id)
    }

    /// The transaction coordinator had a marker written into a partition of `__consumer_offsets`, and it is durable: what
    /// the producer has committed there with its transaction counts from now on, or never will. To be called before the
    /// transaction's end is answered to the client.
    pub(crate) fn transaction_ended(&self, partition: i32, producer_id: i64, end: TransactionEnd) {
        if let Some(shard) = self.shards.at(partition) {
            shard.tell(|core, now, actions| core.transaction_ended(producer_id, end, now, actions));
        }
    }

    /// As [`Shards::start`].
    pub(crate) fn start(&self, offsets: Option<Arc<Topic>>, tasks: &TaskTracker, stop: CancellationToken) {
        self.shards.start(offsets, tasks, stop);
    }

    /// As [`Shards::stop`].
    pub(crate) fn stop(&self) {
        self.shards.stop();
    }
}
