//! Holds a ListOffsets request of the committed view while a transaction that could change its result is undecided.
//!
//! A client asks for the `read_uncommitted` end to learn of every record that may still be committed. Kafka Connect and Kafka
//! Streams restore their state up to that end. The view cannot count undecided records, because no consumer could reach them
//! after an abort. The request therefore waits for the transactions that were open at its arrival, and fails with a retriable
//! error if they take too long. [Its retry](crate::state::offset_retries) fails only for the same transactions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pillion_wire::messages::ListOffsetsRequest;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{LATEST, MAX_TIMESTAMP};
use crate::api::dispatch::{Call, Flow, Parked};
use crate::api::handlers::off_the_loop;
use crate::api::replica_set::check_leader;
use crate::partition::{Isolation, Partition};
use crate::security::{Operation, Resource};
use crate::state::BrokerState;
use crate::state::offset_retries::Lookup;

/// The longest wait. It is below the shortest usual timeout of a client's request, which is ten seconds.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// The wait of a retry. It is short, because the responses to the connection's other requests queue behind it.
const RETRY_WAIT: Duration = Duration::from_millis(500);
/// The pause between two checks doubles from the first of these to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));
/// The first version in which a client chooses its isolation level.
const ISOLATION_VERSION: i16 = 2;

/// The transactions for which a request waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaited {
    /// All that were open at its arrival.
    Open,
    /// The commits whose markers a crash may have removed. Consumers have seen their records, so every end includes them.
    Recovering,
}

/// A partition on which a request may wait.
struct AwaitedEnd {
    partition: Arc<Partition>,
    lookup: Lookup,
    /// The high watermark at the arrival.
    offset: i64,
    /// The same for the lookup's first attempt. The lookup fails unless the records below it are decided.
    first_offset: i64,
}

/// The state of a request's partitions at its arrival.
pub(super) struct Arrival {
    awaited: Awaited,
    /// The keys are the partitions' addresses, so a recreated topic has none.
    ends: HashMap<usize, AwaitedEnd>,
    wait: Duration,
}

impl Arrival {
    pub(super) fn of(call: &Call, request: &ListOffsetsRequest) -> Self {
        let awaited = awaited(Isolation::from_level(request.isolation_level), call.version());
        let mut arrival = Self { awaited, ends: HashMap::new(), wait: wait_time(request.timeout_ms) };
        let may_wait = call.has_view() && (awaited == Awaited::Open || call.broker.is_recovering_commits());
        // Pillion's own tools show the present state, and must keep working while a transaction hangs.
        let is_own_client = call.session.is_own_client.load(Ordering::Relaxed);
        if !may_wait || is_own_client || check_leader(&call.broker).is_err() {
            return arrival;
        }

        let access = call.access();
        for asked in &request.topics {
            let is_allowed = access.is_allowed_quietly(Operation::Describe, Resource::Topic(&asked.name));
            let Some(topic) = call.broker.topics.by_name(&asked.name).filter(|_| is_allowed) else { continue };
            let lookups =
                asked.partitions.iter().filter(|lookup| matches!(lookup.timestamp, LATEST | MAX_TIMESTAMP | 0..));
            for partition in lookups.filter_map(|lookup| topic.partition(lookup.partition_index)) {
                if !partition.is_exempt_from_view() && !partition.is_offline() {
                    let lookup = Lookup { peer: call.session.peer, topic: topic.id, partition: partition.index() };
                    arrival.add(partition, lookup, &call.broker);
                }
            }
        }
        arrival
    }

    fn add(&mut self, partition: &Arc<Partition>, lookup: Lookup, broker: &BrokerState) {
        let first_end = broker.offset_retries.take_first_end(&lookup, Instant::now().into_std());
        let first_end = first_end.filter(|_| self.awaited == Awaited::Open);
        if first_end.is_some() {
            self.wait = self.wait.min(RETRY_WAIT);
        }
        let offset = partition.offsets().high_watermark;
        let first_offset = first_end.unwrap_or(offset);
        self.ends
            .insert(address(partition), AwaitedEnd { partition: Arc::clone(partition), lookup, offset, first_offset });
    }

    /// Notes that the lookup in `partition` has failed, so that no newer transaction makes its retry fail.
    pub(super) fn note_failure(&self, partition: &Partition, broker: &BrokerState) {
        if let Some(end) = self.ends.get(&address(partition)).filter(|_| self.awaited == Awaited::Open) {
            broker.offset_retries.note_failure(end.lookup, end.first_offset, Instant::now().into_std());
        }
    }

    pub(super) fn awaits(&self, partition: &Partition) -> bool {
        self.ends.contains_key(&address(partition))
    }

    /// Whether the lookup in `partition` may be answered.
    pub(super) fn is_partition_decided(&self, partition: &Partition, broker: &BrokerState) -> bool {
        self.has_recovered(broker)
            || self.ends.get(&address(partition)).is_none_or(|end| partition.is_decided_below(end.first_offset))
    }

    /// Whether a longer wait would change nothing.
    pub(super) fn is_decided(&self, broker: &BrokerState) -> bool {
        self.has_recovered(broker) || self.ends.values().all(|end| end.partition.is_decided_below(end.offset))
    }

    fn has_recovered(&self, broker: &BrokerState) -> bool {
        self.awaited == Awaited::Recovering && !broker.is_recovering_commits()
    }
}

fn address(partition: &Partition) -> usize {
    std::ptr::from_ref(partition).addr()
}

/// Only a client that has chosen `read_uncommitted` waits for open transactions. kafka-go cannot choose, and its reader fails
/// if it gets no end.
fn awaited(isolation: Isolation, version: i16) -> Awaited {
    let has_chosen = isolation == Isolation::ReadUncommitted && version >= ISOLATION_VERSION;
    if has_chosen { Awaited::Open } else { Awaited::Recovering }
}

/// Half of the request's own timeout, if it has one, so that the error arrives before the client gives up.
fn wait_time(timeout_ms: i32) -> Duration {
    match u64::try_from(timeout_ms) {
        Ok(timeout_ms @ 1..) => WAIT_MAX.min(Duration::from_millis(timeout_ms / 2)),
        _ => WAIT_MAX,
    }
}

/// A request that waits. Its connection ends the wait at the deadline, or when it closes.
struct Waiting {
    deadline: Instant,
    ended: CancellationToken,
    is_abandoned: AtomicBool,
}

impl Parked for Waiting {
    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn is_done(&self) -> bool {
        self.ended.is_cancelled()
    }

    fn expire(&self) {
        self.ended.cancel();
    }

    fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Release);
        self.ended.cancel();
    }
}

/// Calls `respond` on a blocking thread once the transactions are decided, or the wait is over. The connection's later requests
/// are handled meanwhile, because one of them may end such a transaction.
pub(super) fn park(
    call: Call,
    arrival: Arrival,
    respond: impl FnOnce(Call, &Arrival) -> Flow + Send + 'static,
) -> Flow {
    let deadline = Instant::now() + arrival.wait;
    let waiting = Arc::new(Waiting { deadline, ended: CancellationToken::new(), is_abandoned: AtomicBool::new(false) });
    let parked = Flow::Parked(Arc::clone(&waiting) as Arc<dyn Parked>);

    tokio::spawn(async move {
        let (mut pause, pause_max) = PAUSES;
        while !waiting.is_done() && !arrival.is_decided(&call.broker) && Instant::now() < deadline {
            waiting.ended.run_until_cancelled(tokio::time::sleep(pause)).await;
            pause = pause_max.min(2 * pause);
        }
        waiting.ended.cancel();
        if !waiting.is_abandoned.load(Ordering::Acquire) {
            off_the_loop(move || drop(respond(call, &arrival))).await;
        }
    });
    parked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_chose_read_uncommitted_wait_for_open_transactions() {
        assert_eq!(awaited(Isolation::ReadUncommitted, 2), Awaited::Open);
        assert_eq!(awaited(Isolation::ReadUncommitted, 1), Awaited::Recovering);
        assert_eq!(awaited(Isolation::ReadCommitted, 11), Awaited::Recovering);
    }

    #[test]
    fn the_wait_ends_before_the_requests_own_timeout() {
        assert_eq!([-1, 0, 30_000].map(wait_time), [WAIT_MAX; 3]);
        assert_eq!(wait_time(1_000), Duration::from_millis(500));
    }
}
