//! Producer state, segments and index entries within a memory budget.

use pillion_trace_context::clock::now_ms;

use super::*;
use crate::config::BrokerConfig;
use crate::storage::log::SequenceError;

/// The limits of the smallest budget.
const PRODUCERS_MAX: i64 = 1_310;
const SEGMENTS_MAX: usize = 819;
const INDEX_ENTRIES_MAX: usize = 6_553;

/// Partitions of one broker with the smallest budget.
fn partitions(count: i32, config: LogConfig) -> Vec<Arc<Partition>> {
    let mut settings = BrokerConfig::new("/data", "");
    settings.set("memory.budget.bytes", "8388608").expect("is valid");
    let first = partition_within(&SimulatedDisk::new(), Durability::Async, config, LogMemory::new(&settings));
    let sibling = |index| {
        let directory = PathBuf::from(format!("/data/t-{index}"));
        let log = Log::nothing(Arc::clone(&first.shared.files), &directory, Uuid::nil(), Arc::new(config));
        Arc::new(Partition::new("t".into(), index, false, log, Arc::clone(&first.shared)))
    };
    (0..count).map(sibling).collect()
}

fn send(partition: &Arc<Partition>, id: i64, base_sequence: i32, transactional: bool) -> Result<i64, AppendError> {
    let (batch, header) = batch(Some(BatchProducer { id, epoch: 0, base_sequence, transactional }));
    partition.append(&batch, header).map(|appended| appended.base_offset)
}

/// Two partitions that share a full producer pool. Producer 0 has a transaction open in the first.
fn full() -> Vec<Arc<Partition>> {
    let partitions = partitions(2, LogConfig::default());
    for id in 0..PRODUCERS_MAX {
        send(&partitions[id as usize % 2], id, 0, id == 0).expect("has room");
    }
    partitions
}

#[test]
fn a_full_pool_refuses_new_producers_and_forgets_no_active_one() {
    let partitions = full();
    // Their records are from 1970, but they have just written.
    partitions.iter().for_each(|partition| partition.evict_idle_producers(now_ms()));
    for partition in &partitions {
        assert!(matches!(send(partition, 9_999, 0, false), Err(AppendError::ProducerLimit)));
    }
    assert_eq!(send(&partitions[1], 1, 0, false).ok(), Some(0), "a retry is still a duplicate");
    assert!(send(&partitions[1], 1, 1, false).is_ok());
    append(&partitions[0]);
}

#[test]
fn idle_producers_make_room_but_not_those_with_an_open_transaction() {
    let partitions = full();
    assert!(send(&partitions[1], 9_999, 0, false).is_err());
    partitions[0].evict_idle_producers(now_ms() + 6 * 60_000);
    assert_eq!(Vec::from_iter(partitions[0].producers().iter().map(|entry| entry.producer_id)), [0]);
    let overtaking = send(&partitions[1], 9_999, 1, false);
    assert!(matches!(overtaking, Err(AppendError::Sequence(SequenceError::OutOfOrder { expected: 0, .. }))));
    assert!(send(&partitions[1], 9_999, 0, false).is_ok() && send(&partitions[1], 9_999, 1, false).is_ok());
}

#[test]
fn a_deleted_partition_returns_its_producers_to_the_pool() {
    let partitions = full();
    partitions[0].delete();
    assert!(send(&partitions[1], 9_999, 0, false).is_ok());
}

#[test]
fn tiny_segments_stop_rolling_at_the_limit() {
    let partitions = partitions(100, LogConfig { segment_bytes: 14, grow_ahead_bytes: 0, ..config() });
    for partition in partitions.iter().cycle().take(1_200) {
        append(partition);
    }
    let segments = partitions.iter().map(|partition| partition.state.lock().log.usage().segments);
    assert_eq!(segments.sum::<usize>(), SEGMENTS_MAX);
}

#[test]
fn buffered_index_entries_are_bounded_over_all_partitions() {
    let partitions = partitions(30, LogConfig { index_interval_bytes: 0, ..LogConfig::default() });
    for partition in partitions.iter().cycle().take(9_000) {
        append(partition);
    }
    let entries = partitions.iter().map(|partition| partition.state.lock().log.usage().index_entries).sum::<usize>();
    assert!((1..=INDEX_ENTRIES_MAX + 30 * 9).contains(&entries), "{entries} entries");
}
