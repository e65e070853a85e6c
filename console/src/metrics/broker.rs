//! The broker as a whole.

use pillion_broker::{BrokerObserver, BrokerSnapshot};

use crate::exposition::{Exposition, Kind};

/// Writes the broker's numbers.
pub(super) fn write(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    requests(exposition, seen);
    log(exposition, seen);
    exposition.gauge("pillion_broker_topics", "Number of topics, including internal topics.", seen.topic_count);
    exposition.gauge("pillion_broker_partitions", "Number of partitions.", seen.partition_count);
    exposition.gauge(
        "pillion_broker_offline_partitions",
        "Number of partitions that are offline because their log is corrupt or a sync failed.",
        seen.offline_partition_count,
    );
    exposition.gauge("pillion_broker_groups", "Number of consumer groups.", seen.group_count);
    exposition.gauge("pillion_broker_open_transactions", "Number of open transactions.", seen.open_transactions);
    if let Some(disk) = seen.disk {
        exposition.gauge("pillion_disk_free_bytes", "Free space on the data directory's volume.", disk.free_bytes);
        exposition.gauge("pillion_disk_size_bytes", "Size of the data directory's volume.", disk.total_bytes);
        exposition.gauge(
            "pillion_disk_free_min_bytes",
            "Free space below which produce requests are rejected.",
            disk.free_bytes_min,
        );
    }
}

/// Writes the results of the background verification.
pub(super) fn write_damage(exposition: &mut Exposition, broker: &BrokerObserver) {
    let Some((damaged, healed)) = broker.damaged_logs().zip(broker.healed_ranges()) else { return };
    exposition.gauge(
        "pillion_broker_damaged_partitions",
        "Number of partitions that are served although they have damaged batches. The catalogue counts as one.",
        damaged,
    );
    exposition.counter(
        "pillion_log_healed_ranges_total",
        "Damaged ranges of batches that were replaced by those of another member of the replica set.",
        healed,
    );
}

fn requests(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    let mut latency = exposition.family(
        Kind::Histogram,
        "pillion_broker_request_duration_seconds",
        "Time from reading a request until its response is ready, by API. Includes the time that a fetch waits for records.",
    );
    for api in &seen.apis {
        latency.histogram(&[("api", api.name)], &api.latency);
    }
    let network = &seen.network;
    exposition.counter("pillion_broker_received_bytes_total", "Bytes received from clients.", network.received_bytes);
    exposition.counter("pillion_broker_sent_bytes_total", "Bytes sent to clients.", network.sent_bytes);
    exposition.gauge("pillion_broker_connections", "Number of open client connections.", network.connections_open);
    exposition.counter("pillion_broker_connections_opened_total", "Connections accepted.", network.connections_opened);
    exposition.counter(
        "pillion_broker_connections_refused_total",
        "Connections refused because of max.connections or max.connections.per.ip.",
        network.connections_refused,
    );
    exposition.counter(
        "pillion_broker_protocol_errors_total",
        "Connections closed because of an invalid request.",
        network.protocol_errors,
    );
    exposition.gauge(
        "pillion_broker_request_memory_bytes",
        "Memory held by large requests that are being received or processed.",
        network.request_bytes,
    );
}

fn log(exposition: &mut Exposition, seen: &BrokerSnapshot) {
    exposition.counter(
        "pillion_log_appended_records_total",
        "Records appended to all topics, including internal topics. Transaction markers are not counted.",
        seen.appended_records,
    );
    exposition.counter(
        "pillion_log_appended_bytes_total",
        "Bytes of record batches appended to all topics, as stored.",
        seen.appended_bytes,
    );
    exposition.counter(
        "pillion_log_fetched_bytes_total",
        "Bytes of record batches sent to consumers.",
        seen.fetched_bytes,
    );
    exposition.gauge("pillion_log_size_bytes", "Size of all partition logs.", seen.log_bytes);
    exposition.gauge("pillion_log_unsynced_bytes", "Bytes written but not yet synced to disk.", seen.unsynced_bytes);
    exposition
        .family(
            Kind::Histogram,
            "pillion_log_sync_duration_seconds",
            "Time to sync a partition to disk. One sync covers all earlier appends.",
        )
        .histogram(&[], &seen.syncs);
    exposition.counter(
        "pillion_log_sync_failures_total",
        "Failed syncs. Each one takes a partition offline.",
        seen.sync_failures,
    );
}
