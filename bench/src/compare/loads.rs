//! The connectors' loads.

use std::time::Duration;

use super::Group;
use crate::cdc::Delivery;
use crate::cdc::backlog::Shape;
use crate::cdc::pipeline::{Setup, Work};
use crate::runner::results::Side;

const ROUND_TRIP: Duration = Duration::from_millis(2);
const TUNED: &[Side] = &[Side::TunedDebezium];

pub(super) struct Load {
    pub(super) name: &'static str,
    /// The groups that select it. Only the first also selects tuned Debezium.
    pub(super) groups: &'static [Group],
    pub(super) work: Work,
    pub(super) setup: Setup,
    /// Pillion's guarantee.
    pub(super) delivery: Delivery,
    /// The other sides that run it.
    pub(super) peers: &'static [Side],
}

/// The loads of a phase alternate, and its Debeziums end with it.
pub(super) const PHASES: [&[Load]; 4] = [
    &[STEADY, AT_LEAST_ONCE, SPREAD, SPREAD_AT_LEAST_ONCE, SLOW, FAST, DRAIN, APPLICATION],
    &[TRACED, TRACED_BATCHES, BATCHES, NEAR_POSTGRES_BATCHES, FAR_POSTGRES_BATCHES, NEAR_POSTGRES, FAR_POSTGRES],
    &[NEAR_KAFKA, FAR_KAFKA, FAR_KAFKA_AT_LEAST_ONCE, NEAR_KAFKA_BATCHES, FAR_KAFKA_BATCHES],
    &[REPLICATED],
];

pub(super) const STEADY: Load = Load {
    name: "commit to consumer, 1,000 rows/s",
    groups: &[Group::Latency, Group::Defaults, Group::RemotePostgres],
    work: Work::Steady { rate: 1_000, partitions: 1 },
    setup: Setup::Loopback,
    delivery: Delivery::ExactlyOnce,
    peers: &[Side::TunedDebezium, Side::Debezium],
};
pub(super) const AT_LEAST_ONCE: Load = Load {
    name: "commit to consumer, at least once",
    groups: &[Group::Latency],
    delivery: Delivery::AtLeastOnce,
    peers: &[],
    ..STEADY
};
pub(super) const SPREAD: Load = Load {
    name: "commit to consumer, 24 partitions",
    work: Work::Steady { rate: 1_000, partitions: 24 },
    delivery: Delivery::ExactlyOnce,
    ..AT_LEAST_ONCE
};
pub(super) const SPREAD_AT_LEAST_ONCE: Load =
    Load { name: "commit to consumer, 24 partitions, at least once", work: SPREAD.work, ..AT_LEAST_ONCE };
pub(super) const SLOW: Load = Load {
    name: "commit to consumer, 100 rows/s",
    groups: &[Group::Rates],
    work: Work::Steady { rate: 100, partitions: 1 },
    peers: TUNED,
    ..STEADY
};
pub(super) const FAST: Load =
    Load { name: "commit to consumer, 10,000 rows/s", work: Work::Steady { rate: 10_000, partitions: 1 }, ..SLOW };
pub(super) const DRAIN: Load = Load {
    name: "backlog of one-row transactions",
    groups: &[Group::Drain],
    work: Work::Backlog(Shape::Single),
    peers: &[Side::TunedDebezium, Side::Walsender],
    ..STEADY
};
pub(super) const APPLICATION: Load = Load {
    name: "application",
    groups: &[Group::Database],
    work: Work::Application,
    peers: &[Side::TunedDebezium, Side::Machine],
    ..STEADY
};
pub(super) const BATCHES: Load = Load {
    name: "backlog of 100-row transactions",
    groups: &[Group::Tracing, Group::RemotePostgres],
    work: Work::Backlog(Shape::Hundred),
    peers: &[],
    ..STEADY
};
pub(super) const TRACED: Load = Load {
    name: "commit to consumer, traced",
    groups: &[Group::Tracing],
    setup: Setup::Traced,
    peers: TUNED,
    ..STEADY
};
pub(super) const TRACED_BATCHES: Load =
    Load { name: "backlog of 100-row transactions, traced", work: BATCHES.work, peers: &[], ..TRACED };
pub(super) const REPLICATED: Load =
    Load { name: "commit to consumer, three nodes", groups: &[Group::Replicas], setup: Setup::Replicated, ..TRACED };
pub(super) const FAR_POSTGRES: Load = Load {
    name: "commit to consumer, 2 ms to PostgreSQL",
    groups: &[Group::RemotePostgres],
    setup: Setup::RemotePostgres(ROUND_TRIP),
    ..TRACED
};
pub(super) const NEAR_POSTGRES: Load = Load {
    name: "commit to consumer, 0 ms to PostgreSQL",
    setup: Setup::RemotePostgres(Duration::ZERO),
    peers: &[],
    ..FAR_POSTGRES
};
pub(super) const FAR_POSTGRES_BATCHES: Load =
    Load { name: "backlog of 100-row transactions, 2 ms to PostgreSQL", work: BATCHES.work, ..FAR_POSTGRES };
pub(super) const NEAR_POSTGRES_BATCHES: Load =
    Load { name: "backlog of 100-row transactions, 0 ms to PostgreSQL", work: BATCHES.work, ..NEAR_POSTGRES };
pub(super) const FAR_KAFKA: Load = Load {
    name: "commit to consumer, 2 ms to Kafka",
    groups: &[Group::RemoteKafka],
    setup: Setup::RemoteKafka(ROUND_TRIP),
    ..TRACED
};
pub(super) const FAR_KAFKA_AT_LEAST_ONCE: Load = Load {
    name: "commit to consumer, 2 ms to Kafka, at least once",
    delivery: Delivery::AtLeastOnce,
    peers: &[],
    ..FAR_KAFKA
};
pub(super) const NEAR_KAFKA: Load = Load {
    name: "commit to consumer, 0 ms to Kafka",
    setup: Setup::RemoteKafka(Duration::ZERO),
    peers: &[],
    ..FAR_KAFKA
};
pub(super) const FAR_KAFKA_BATCHES: Load =
    Load { name: "backlog of 100-row transactions, 2 ms to Kafka", work: BATCHES.work, ..FAR_KAFKA };
pub(super) const NEAR_KAFKA_BATCHES: Load =
    Load { name: "backlog of 100-row transactions, 0 ms to Kafka", work: BATCHES.work, ..NEAR_KAFKA };
