//! The broker as a whole.

use pillion_broker::{BrokerObserver, BrokerSnapshot};

use super::declared;
use crate::exposition::Exposition;

/// Writes the broker's numbers.
pub(super) fn write(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    requests(exposition, seen);
    log(exposition, seen);
    exposition.single(declared::BROKER_TOPICS, seen.topic_count);
    exposition.single(declared::BROKER_PARTITIONS, seen.partition_count);
    exposition.single(declared::BROKER_OFFLINE_PARTITIONS, seen.offline_partition_count);
    exposition.single(declared::BROKER_GROUPS, seen.group_count);
    exposition.single(declared::BROKER_OPEN_TRANSACTIONS, seen.open_transactions);
    if let Some(disk) = seen.disk {
        exposition.single(declared::DISK_FREE_BYTES, disk.free_bytes);
        exposition.single(declared::DISK_SIZE_BYTES, disk.total_bytes);
        exposition.single(declared::DISK_FREE_MIN_BYTES, disk.free_bytes_min);
    }
}

/// Writes the results of the background verification.
pub(super) fn write_damage(exposition: &mut Exposition, broker: &BrokerObserver) {
    let Some((damaged, healed)) = broker.damaged_logs().zip(broker.healed_ranges()) else { return };
    exposition.single(declared::BROKER_DAMAGED_PARTITIONS, damaged);
    exposition.single(declared::LOG_HEALED_RANGES_TOTAL, healed);
}

fn requests(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    let mut latency = exposition.family(declared::BROKER_REQUEST_DURATION_SECONDS);
    for api in &seen.apis {
        latency.histogram(&[("api", api.name)], &api.latency);
    }
    let network = &seen.network;
    exposition.single(declared::BROKER_RECEIVED_BYTES_TOTAL, network.received_bytes);
    exposition.single(declared::BROKER_SENT_BYTES_TOTAL, network.sent_bytes);
    exposition.single(declared::BROKER_CONNECTIONS, network.connections_open);
    exposition.single(declared::BROKER_CONNECTIONS_OPENED_TOTAL, network.connections_opened);
    exposition.single(declared::BROKER_CONNECTIONS_REFUSED_TOTAL, network.connections_refused);
    exposition.single(declared::BROKER_PROTOCOL_ERRORS_TOTAL, network.protocol_errors);
    exposition.single(declared::BROKER_REQUEST_MEMORY_BYTES, network.request_bytes);
}

fn log(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    exposition.single(declared::LOG_APPENDED_RECORDS_TOTAL, seen.appended_records);
    exposition.single(declared::LOG_APPENDED_BYTES_TOTAL, seen.appended_bytes);
    exposition.single(declared::LOG_FETCHED_BYTES_TOTAL, seen.fetched_bytes);
    exposition.single(declared::LOG_SIZE_BYTES, seen.log_bytes);
    exposition.single(declared::LOG_UNSYNCED_BYTES, seen.unsynced_bytes);
    exposition.family(declared::LOG_SYNC_DURATION_SECONDS).histogram(&[], &seen.syncs);
    exposition.single(declared::LOG_SYNC_FAILURES_TOTAL, seen.sync_failures);
}
