//! Keeps the events that a subscription has not received: in pillion's broker, and in the outboxes of its process.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pillion_client::{AdminError, ConfigChange, ConfigOperation, ErrorCode};
use pillion_trace_context::causes;
use tokio::time::{Instant, sleep};

use super::config::SubscriptionConfig;
use super::offsets::{PartitionOffsets, offsets};
use super::topics;

/// The group setting by which pillion's broker keeps a group's unread records until the group is deleted.
pub const RETAINED_TOPICS: &str = "retained.topics.pattern";

/// The setting is repeated, because it is deleted with the group.
const DECLARATION_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Names the subscription's topics to the broker, also while its database is down.
pub(super) async fn keep_declaring_topics(config: &SubscriptionConfig) -> ! {
    loop {
        let delay = match topics::connect(config).await {
            Ok(client) => {
                let operation = ConfigOperation::Set(config.selection());
                let change = ConfigChange { name: RETAINED_TOPICS.to_owned(), operation };
                let outcome = client.admin().alter_group_settings(&config.group(), vec![change]).await;
                client.shutdown().await;
                delay_after(outcome)
            }
            Err(_) => RETRY_DELAY,
        };
        sleep(delay).await;
    }
}

fn delay_after(outcome: Result<(), AdminError>) -> Duration {
    let Err(error) = outcome else { return DECLARATION_INTERVAL };
    tracing::debug!(reason = causes::text(&error), "the cluster has not stored the subscription's topics");
    match error.error_code() {
        // Apache Kafka has no such setting.
        Some(ErrorCode::InvalidConfig | ErrorCode::InvalidRequest | ErrorCode::GroupAuthorizationFailed) => {
            DECLARATION_INTERVAL
        }
        _ => RETRY_DELAY,
    }
}

/// The ends of a subscription's partitions at one time.
struct Sample {
    time: SystemTime,
    ends: BTreeMap<(String, i32), i64>,
}

/// Finds a time before which a subscription has received everything that was published.
///
/// It compares offsets, because a record's timestamp need not be the time of its publication.
#[derive(Default)]
pub struct ReceivedUntil {
    time: Option<SystemTime>,
    /// The oldest sample that the subscription has not reached.
    awaited: Option<Sample>,
}

impl ReceivedUntil {
    /// Reads the offsets, and gives the subscription up to `timeout` to reach the present ends. Returns `None` until it has
    /// reached any ends.
    pub async fn update(&mut self, config: &SubscriptionConfig, timeout: Duration) -> Option<SystemTime> {
        let (started, deadline) = (SystemTime::now(), Instant::now() + timeout);
        loop {
            let time = SystemTime::now();
            match offsets(config).await {
                Ok(offsets) if offsets.problems.is_empty() => self.observe(time, &offsets.partitions),
                _ => return self.time,
            }
            if self.time >= Some(started) || Instant::now() >= deadline {
                return self.time;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn observe(&mut self, time: SystemTime, partitions: &[PartitionOffsets]) {
        let key = |partition: &PartitionOffsets| (partition.topic.clone(), partition.partition);
        let has_reached = |sample: &mut Sample| {
            let has_passed = |it: &PartitionOffsets| it.offset >= sample.ends.get(&key(it)).copied();
            partitions.iter().all(|partition| partition.is_at_end || has_passed(partition))
        };
        if partitions.iter().all(|partition| partition.is_at_end) {
            (self.time, self.awaited) = (Some(time), None);
            return;
        }
        if let Some(sample) = self.awaited.take_if(has_reached) {
            self.time = Some(sample.time);
        }
        self.awaited.get_or_insert_with(|| {
            let lagging = partitions.iter().filter(|partition| !partition.is_at_end);
            Sample { time, ends: lagging.map(|partition| (key(partition), partition.end)).collect() }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_that_of_the_latest_ends_that_were_reached() {
        let mut received = ReceivedUntil::default();
        let mut second = 0;
        let times = [(None, 10), (Some(9), 20), (Some(10), 30), (Some(29), 40), (Some(40), 40), (Some(40), 50)].map(
            |(offset, end)| {
                second += 1;
                let is_at_end = offset == Some(end);
                let partition = PartitionOffsets { topic: "orders".to_owned(), partition: 0, offset, is_at_end, end };
                received.observe(SystemTime::UNIX_EPOCH + Duration::from_secs(second), &[partition]);
                received.time.map(|time| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs())
            },
        );
        assert_eq!(times, [None, None, Some(1), Some(1), Some(5), Some(5)]);
    }
}
