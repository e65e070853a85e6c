//! Compares a new producer's epoch with the one that a partition has stored for its id (KIP-664).

use pillion_wire::messages::DescribeProducersRequest;
use pillion_wire::messages::describe_producers::TopicRequest;

use super::TransactionalProducer;

impl TransactionalProducer {
    /// The number of epochs by which a partition is ahead of the one that `producer` started with. Returns `None` if it
    /// is not ahead, or if its leader does not report that. The caller sets the timeout.
    pub async fn epoch_lag(&self, topic: &str, partition: i32) -> Option<i16> {
        let (client, first) = (&self.client, self.first_identity);
        client.metadata.track(topic, false);
        let _ = client.metadata.served(client.metadata.request()).await;
        let cluster = client.metadata.cluster();
        let leader = cluster.brokers.get(&cluster.leader(topic, partition)?.0)?;
        let topics = vec![TopicRequest { name: topic.to_owned(), partition_indexes: vec![partition] }];
        let response = client.ask(leader, &DescribeProducersRequest { topics }).await.ok()?;
        let stored = &response.topics.first()?.partitions.first()?.active_producers;
        let epoch = stored.iter().find(|stored| stored.producer_id == first.id)?.producer_epoch;
        i16::try_from(epoch).ok()?.checked_sub(first.epoch).filter(|lag| *lag > 0)
    }
}
