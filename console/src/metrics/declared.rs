//! The declaration of every metric. `make generated` writes the list in docs/monitoring.md from it.

use crate::exposition::{Kind, Metric};

/// The metrics of one subject, as the manual lists them.
#[derive(Debug)]
pub struct MetricSection {
    /// The heading.
    pub title: &'static str,
    /// The text before the table.
    pub note: &'static str,
    /// The rows of the table.
    pub metrics: &'static [Metric],
}

macro_rules! metrics {
    ($($title:literal, $note:literal {
        $($constant:ident = $kind:ident $name:literal [$($label:ident),*] $help:literal;)*
    })*) => {
        $($(
            pub(super) const $constant: Metric =
                Metric { name: $name, kind: Kind::$kind, labels: &[$(stringify!($label)),*], help: $help };
        )*)*
        /// Every metric, by subject.
        pub const METRIC_SECTIONS: &[MetricSection] =
            &[$(MetricSection { title: $title, note: $note, metrics: &[$($constant),*] }),*];
    };
}

metrics! {
    "Process",
    "The metrics whose names start with `process_` exist only on Linux." {
        BUILD_INFO = Gauge "pillion_build_info" [version]
            "Always 1. The label holds the version.";
        PROBLEMS = Gauge "pillion_problems" [code, severity]
            "Current problems. `pillion status` shows their causes and fixes.";
        READY = Gauge "pillion_ready" []
            "1 while the broker and all connectors are ready, as reported by /readyz.";
        STDERR_DROPPED_LINES_TOTAL = Counter "pillion_stderr_dropped_lines_total" []
            "Log lines that were dropped because standard error did not accept them.";
        PROCESS_CPU_SECONDS_TOTAL = Counter "process_cpu_seconds_total" []
            "Total user and system CPU time.";
        PROCESS_MAX_FDS = Gauge "process_max_fds" []
            "Maximum number of open file descriptors.";
        PROCESS_OPEN_FDS = Gauge "process_open_fds" []
            "Number of open file descriptors.";
        PROCESS_RESIDENT_MEMORY_BYTES = Gauge "process_resident_memory_bytes" []
            "Resident memory size.";
        PROCESS_START_TIME_SECONDS = Gauge "process_start_time_seconds" []
            "Start time of the process since the Unix epoch.";
        PROCESS_THREADS = Gauge "process_threads" []
            "Number of threads.";
        PROCESS_VIRTUAL_MEMORY_BYTES = Gauge "process_virtual_memory_bytes" []
            "Virtual memory size.";
    }

    "Connectors",
    "The `connector` label is the name of the connector's section, or `default` if it has no section." {
        CONNECTOR_COMMITS_TOTAL = Counter "pillion_connector_commits_total" [connector]
            "Commits to the broker. Each covers one or more PostgreSQL transactions.";
        CONNECTOR_DEAD_LETTERS_TOTAL = Counter "pillion_connector_dead_letters_total" [connector]
            "Rows sent to the dead-letter topic.";
        CONNECTOR_FAILURES_TOTAL = Counter "pillion_connector_failures_total" [connector]
            "Fatal errors of the connector, including failed retries.";
        CONNECTOR_LAG_BYTES = Gauge "pillion_connector_lag_bytes" [connector]
            "Bytes of WAL between the slot's confirmed LSN and the server's current LSN. Absent while it is unknown.";
        CONNECTOR_LAG_SECONDS = Gauge "pillion_connector_lag_seconds" [connector]
            "Age of the oldest unpublished change, or 0. It includes changes that PostgreSQL has not sent yet. Absent while it is unknown.";
        CONNECTOR_LAST_COMMIT_TIMESTAMP_SECONDS = Gauge "pillion_connector_last_commit_timestamp_seconds" [connector]
            "Commit time of the last published PostgreSQL transaction, or 0.";
        CONNECTOR_LAST_ERROR_TIMESTAMP_SECONDS = Gauge "pillion_connector_last_error_timestamp_seconds" [connector]
            "Time of the connector's last error, or 0. The web console and pillion status show a current error.";
        CONNECTOR_OPEN_DEAD_LETTERS = Gauge "pillion_connector_open_dead_letters" [connector]
            "The connector's dead letters that are neither replayed nor dismissed.";
        CONNECTOR_PAUSED = Gauge "pillion_connector_paused" [connector]
            "1 while the connector has failed and waits for a retry.";
        CONNECTOR_PRUNE_FAILING = Gauge "pillion_connector_prune_failing" [connector]
            "1 while outbox.retention.ms cannot be applied.";
        CONNECTOR_PUBLISHED_EVENTS_TOTAL = Counter "pillion_connector_published_events_total" [connector]
            "Events published. Events that are repeated after a restart are counted again.";
        CONNECTOR_RETAINED_WAL_BYTES = Gauge "pillion_connector_retained_wal_bytes" [connector]
            "Bytes of WAL that PostgreSQL retains for the replication slot. Absent while it is unknown.";
        CONNECTOR_SESSIONS_TOTAL = Counter "pillion_connector_sessions_total" [connector]
            "PostgreSQL sessions. Each one after the first is a reconnection.";
        CONNECTOR_SKIPPED_EVENTS_TOTAL = Counter "pillion_connector_skipped_events_total" [connector]
            "Rows skipped because of on.error=skip.";
        CONNECTOR_STATE = Gauge "pillion_connector_state" [connector, state]
            "1 for the connector's current state, and 0 for the others. The states are starting, \
             waiting_for_postgres, standby, waiting_for_broker, streaming and stopped.";
        CONNECTOR_SUSPENDED = Gauge "pillion_connector_suspended" [connector]
            "1 while an operator has paused the connector.";
        CONNECTOR_TRANSACTIONS_TOTAL = Counter "pillion_connector_transactions_total" [connector]
            "PostgreSQL transactions whose events were published.";
        CONNECTOR_UNEXPANDED_PAYLOADS_TOTAL = Counter "pillion_connector_unexpanded_payloads_total" [connector]
            "Payloads that table.expand.json.payload could not expand.";
    }

    "Scheduled events",
    "In a replica set, only the leader reports these metrics." {
        SCHEDULE_BLOCKED = Gauge "pillion_schedule_blocked" [connector]
            "1 while an error prevents the release of all scheduled events.";
        SCHEDULE_FAILED_EVENTS = Gauge "pillion_schedule_failed_events" [connector]
            "Scheduled events that the outbox rejected.";
        SCHEDULE_OVERDUE_SECONDS = Gauge "pillion_schedule_overdue_seconds" [connector]
            "Delay of the oldest due event, or 0.";
        SCHEDULE_RELEASED_EVENTS_TOTAL = Counter "pillion_schedule_released_events_total" [connector]
            "Scheduled events moved into the outbox.";
        SCHEDULE_WAITING_EVENTS = Gauge "pillion_schedule_waiting_events" [connector]
            "Number of scheduled events that are waiting. From 1,000 events on, it is an estimate.";
    }

    "Subscriptions",
    "A subscription's lag is reported as the lag of the group `pillion-subscription-NAME`. In a replica set, only \
     the leader reports pending events. The label `event_type` names up to 100 types that a service handles, and \
     `(other types)` counts the rest. The types of a large table are counted less often, and at least every five \
     minutes. [Workers](#workers) export metrics of their own." {
        SUBSCRIPTION_DELIVERED_EVENTS_TOTAL = Counter "pillion_subscription_delivered_events_total" [subscription]
            "Events inserted into the table.";
        SUBSCRIPTION_DISCARDED_EVENTS = Gauge "pillion_subscription_discarded_events" [subscription]
            "Discarded events that have not been redelivered or forgotten.";
        SUBSCRIPTION_DUPLICATES_TOTAL = Counter "pillion_subscription_duplicates_total" [subscription]
            "Records skipped as duplicates.";
        SUBSCRIPTION_FAILING_EVENTS = Gauge "pillion_subscription_failing_events" [subscription]
            "Pending events whose handler has failed.";
        SUBSCRIPTION_MISSING_TOPICS = Gauge "pillion_subscription_missing_topics" [subscription]
            "Subscribed topics that do not exist.";
        SUBSCRIPTION_OLDEST_DUE_SECONDS = Gauge "pillion_subscription_oldest_due_seconds" [subscription]
            "Longest time for which an unhandled event has been due, or 0. It counts from the event's sending, or from \
             the end of a delay that a handler has asked for.";
        SUBSCRIPTION_OLDEST_PENDING_SECONDS = Gauge "pillion_subscription_oldest_pending_seconds" [subscription]
            "Time since the oldest unhandled event was sent, or 0. That event may be postponed.";
        SUBSCRIPTION_PENDING_EVENTS = Gauge "pillion_subscription_pending_events" [subscription]
            "Events that wait for a handler.";
        SUBSCRIPTION_POSTPONED_EVENTS = Gauge "pillion_subscription_postponed_events" [subscription]
            "Pending events that their handler has postponed.";
        SUBSCRIPTION_STATE = Gauge "pillion_subscription_state" [subscription, state]
            "1 for the subscription's current state, and 0 for the others. The states are starting, standby, \
             waiting, delivering, degraded, full and paused, which means that it has failed.";
        SUBSCRIPTION_TOPIC_BACKLOG_OFFSETS = Gauge "pillion_subscription_topic_backlog_offsets" [subscription]
            "The part of the backlog that is not in the table yet, which `pillion status` shows as `IN TOPICS`.";
        SUBSCRIPTION_TYPE_OLDEST_PENDING_SECONDS = Gauge "pillion_subscription_type_oldest_pending_seconds" [subscription, event_type]
            "Time since the type's oldest event in the table was sent, or 0.";
        SUBSCRIPTION_TYPE_PAUSED_SECONDS = Gauge "pillion_subscription_type_paused_seconds" [subscription, event_type]
            "Time until the end of the pause that the type's handler has asked for, or 0.";
        SUBSCRIPTION_TYPE_PENDING_EVENTS = Gauge "pillion_subscription_type_pending_events" [subscription, event_type]
            "Events of the type that wait in the table.";
        SUBSCRIPTION_WORKER_RUNNING = Gauge "pillion_subscription_worker_running" [subscription]
            "1 if a worker is running, and 0 if none is. It is absent if the workers send no heartbeats.";
    }

    "Captured tables",
    "At most 500 tables get their own series." {
        CONNECTOR_SNAPSHOT_ROWS = Gauge "pillion_connector_snapshot_rows" [connector]
            "Rows read by the latest snapshot of each table, summed.";
        CONNECTOR_STALE_TABLES = Gauge "pillion_connector_stale_tables" [connector, state]
            "Tables whose records may differ from their rows, by state.";
        CONNECTOR_TABLES = Gauge "pillion_connector_tables" [connector]
            "Number of captured tables.";
        CONNECTOR_TABLES_WITHOUT_SERIES = Gauge "pillion_connector_tables_without_series" [connector]
            "Captured tables omitted from the per-table metrics.";
        CONNECTOR_UNFINISHED_SNAPSHOTS = Gauge "pillion_connector_unfinished_snapshots" [connector]
            "Table snapshots that are running or waiting.";
        TABLE_CHANGES_TOTAL = Counter "pillion_table_changes_total" [connector, table, operation]
            "Changes of a captured table. The operation is create, update, delete, truncate, or read for the rows \
             of a snapshot. Changes that are read again after a failure count again.";
        TABLE_SNAPSHOT_ESTIMATED_ROWS = Gauge "pillion_table_snapshot_estimated_rows" [connector, table]
            "Estimated rows of a table with an unfinished snapshot.";
        TABLE_SNAPSHOT_ROWS = Gauge "pillion_table_snapshot_rows" [connector, table]
            "Rows read by the table's unfinished snapshot.";
    }

    "Backups",
    "In a replica set, only the leader reports backups." {
        BACKUP_FAILURES_TOTAL = Counter "pillion_backup_failures_total" []
            "Failed attempts to take a backup.";
        BACKUP_INTERVAL_SECONDS = Gauge "pillion_backup_interval_seconds" []
            "The time between backups.";
        BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS = Gauge "pillion_backup_last_success_timestamp_seconds" []
            "Time of the newest backup, or 0 if none is known.";
        BACKUP_PROBLEMS = Gauge "pillion_backup_problems" []
            "Number of errors and warnings in the last attempt to take a backup.";
        BACKUP_RETAINED_WAL_BYTES = Gauge "pillion_backup_retained_wal_bytes" [connector]
            "Additional WAL that PostgreSQL retains for backups.";
        BACKUP_UPLOADED_BYTES_TOTAL = Counter "pillion_backup_uploaded_bytes_total" []
            "Compressed bytes that backups have added.";
        BACKUP_WAL_COMPLETE = Gauge "pillion_backup_wal_complete" [connector]
            "1 while all WAL since the newest backup is retained.";
        RESTORE_AWAITS_RESUME = Gauge "pillion_restore_awaits_resume" []
            "1 while a restored directory waits for --resume-after-restore.";
    }

    "Broker",
    "These metrics include the broker's internal topics." {
        BROKER_AUTHENTICATION_FAILURES_TOTAL = Counter "pillion_broker_authentication_failures_total" []
            "Failed TLS handshakes and SASL authentications.";
        BROKER_AUTHENTICATIONS_TOTAL = Counter "pillion_broker_authentications_total" []
            "Successful authentications.";
        BROKER_AUTHORIZATION_DENIALS_TOTAL = Counter "pillion_broker_authorization_denials_total" []
            "Operations denied by ACLs.";
        BROKER_CONNECTIONS = Gauge "pillion_broker_connections" []
            "Number of open client connections.";
        BROKER_CONNECTIONS_OPENED_TOTAL = Counter "pillion_broker_connections_opened_total" []
            "Connections accepted.";
        BROKER_CONNECTIONS_REFUSED_TOTAL = Counter "pillion_broker_connections_refused_total" []
            "Connections refused because of max.connections or max.connections.per.ip.";
        BROKER_DAMAGED_PARTITIONS = Gauge "pillion_broker_damaged_partitions" []
            "Number of partitions that are served although they have damaged batches. The catalogue counts as one.";
        BROKER_GROUPS = Gauge "pillion_broker_groups" []
            "Number of consumer groups.";
        BROKER_OFFLINE_PARTITIONS = Gauge "pillion_broker_offline_partitions" []
            "Number of partitions that are offline because their log is corrupt or a sync failed.";
        BROKER_OPEN_TRANSACTIONS = Gauge "pillion_broker_open_transactions" []
            "Number of open transactions.";
        BROKER_PARTITIONS = Gauge "pillion_broker_partitions" []
            "Number of partitions.";
        BROKER_PROTOCOL_ERRORS_TOTAL = Counter "pillion_broker_protocol_errors_total" []
            "Connections closed because of an invalid request.";
        BROKER_RECEIVED_BYTES_TOTAL = Counter "pillion_broker_received_bytes_total" []
            "Bytes received from clients.";
        BROKER_REQUEST_DURATION_SECONDS = Histogram "pillion_broker_request_duration_seconds" [api]
            "Time from reading a request until its response is ready, by API. Includes the time that a fetch waits \
             for records.";
        BROKER_REQUEST_MEMORY_BYTES = Gauge "pillion_broker_request_memory_bytes" []
            "Memory held by large requests that are being received or processed.";
        BROKER_SENT_BYTES_TOTAL = Counter "pillion_broker_sent_bytes_total" []
            "Bytes sent to clients.";
        BROKER_THROTTLE_SECONDS_TOTAL = Counter "pillion_broker_throttle_seconds_total" []
            "Sum of the throttle times that quotas imposed.";
        BROKER_THROTTLED_REQUESTS_TOTAL = Counter "pillion_broker_throttled_requests_total" []
            "Requests that were throttled by a quota.";
        BROKER_TOPICS = Gauge "pillion_broker_topics" []
            "Number of topics, including internal topics.";
        CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS = Gauge "pillion_certificate_expiry_timestamp_seconds" [listener]
            "Time at which a listener's TLS certificate expires, in seconds since the Unix epoch.";
        DISK_FREE_BYTES = Gauge "pillion_disk_free_bytes" []
            "Free space on the data directory's volume.";
        DISK_FREE_MIN_BYTES = Gauge "pillion_disk_free_min_bytes" []
            "Free space below which produce requests are rejected.";
        DISK_SIZE_BYTES = Gauge "pillion_disk_size_bytes" []
            "Size of the data directory's volume.";
        LOG_APPENDED_BYTES_TOTAL = Counter "pillion_log_appended_bytes_total" []
            "Bytes of record batches appended to all topics, as stored.";
        LOG_APPENDED_RECORDS_TOTAL = Counter "pillion_log_appended_records_total" []
            "Records appended to all topics, including internal topics. Transaction markers are not counted.";
        LOG_FETCHED_BYTES_TOTAL = Counter "pillion_log_fetched_bytes_total" []
            "Bytes of record batches sent to consumers.";
        LOG_HEALED_RANGES_TOTAL = Counter "pillion_log_healed_ranges_total" []
            "Damaged ranges of batches that were replaced by those of another member of the replica set.";
        LOG_SIZE_BYTES = Gauge "pillion_log_size_bytes" []
            "Size of all partition logs.";
        LOG_SYNC_DURATION_SECONDS = Histogram "pillion_log_sync_duration_seconds" []
            "Time to sync a partition to disk. One sync covers all earlier appends.";
        LOG_SYNC_FAILURES_TOTAL = Counter "pillion_log_sync_failures_total" []
            "Failed syncs. Each one takes a partition offline.";
        LOG_UNSYNCED_BYTES = Gauge "pillion_log_unsynced_bytes" []
            "Bytes written but not yet synced to disk.";
    }

    "Topics and groups",
    "At most 1,000 topics and 500 groups get their own series." {
        GROUP_INFO = Gauge "pillion_group_info" [group, type]
            "Always 1. The type label is classic, consumer (KIP-848) or share.";
        GROUP_LAG_RECORDS = Gauge "pillion_group_lag_records" [group, topic]
            "Consumer lag as a difference of offsets, summed over the topic's partitions. A partition without a \
             commit counts from its start, and deleted records do not count. Trailing transaction markers and aborted \
             records are excluded, so a group that has read everything has lag 0. For a share group, the offsets \
             that are not finished yet.";
        GROUP_MEMBERS = Gauge "pillion_group_members" [group]
            "Number of members in the consumer group.";
        GROUP_UNCOMMITTED_RECORDS = Gauge "pillion_group_uncommitted_records" [group, topic]
            "The part of the lag that is in partitions where the group has committed nothing. It is absent while 0.";
        GROUPS_WITHOUT_SERIES = Gauge "pillion_groups_without_series" []
            "Number of consumer groups omitted from the per-group metrics because of the series limit.";
        SHARE_DEAD_LETTERS_TOTAL = Counter "pillion_share_dead_letters_total" []
            "Records that share groups wrote to their dead-letter topics.";
        SHARE_DELIVERIES_TOTAL = Counter "pillion_share_deliveries_total" []
            "Records delivered to share consumers, including redeliveries.";
        SHARE_OUTCOMES_TOTAL = Counter "pillion_share_outcomes_total" [outcome]
            "Records delivered to share consumers, by outcome: accepted, released, rejected, or expired if the lock \
             timed out.";
        TOPIC_APPENDED_BYTES_TOTAL = Counter "pillion_topic_appended_bytes_total" [topic]
            "Bytes of record batches appended to the topic, as stored.";
        TOPIC_APPENDED_RECORDS_TOTAL = Counter "pillion_topic_appended_records_total" [topic]
            "Records appended to the topic. Transaction markers are not counted.";
        TOPIC_FETCHED_BYTES_TOTAL = Counter "pillion_topic_fetched_bytes_total" [topic]
            "Bytes of the topic's record batches sent to consumers.";
        TOPIC_HIGH_WATERMARK = Gauge "pillion_topic_high_watermark" [topic]
            "High watermark, summed over the topic's partitions. Transaction markers take up offsets too.";
        TOPIC_LOG_START_OFFSET = Gauge "pillion_topic_log_start_offset" [topic]
            "Log start offset, summed over the topic's partitions.";
        TOPIC_PARTITIONS = Gauge "pillion_topic_partitions" [topic]
            "Number of partitions in the topic.";
        TOPIC_SIZE_BYTES = Gauge "pillion_topic_size_bytes" [topic]
            "Size of the topic's partition logs.";
        TOPICS_WITHOUT_SERIES = Gauge "pillion_topics_without_series" []
            "Number of topics omitted from the per-topic metrics because of the series limit.";
    }

    "Replica sets",
    "Each member reports its own view of the set." {
        REPLICA_SET_ARBITER_HEALTHY = Gauge "pillion_replica_set_arbiter_healthy" [replica_set]
            "1 while this member can use the membership record in PostgreSQL.";
        REPLICA_SET_COMMITS_BLOCKED = Gauge "pillion_replica_set_commits_blocked" [replica_set]
            "1 while commits wait for a silent member that cannot be removed from the in-sync set.";
        REPLICA_SET_COPIED_BYTES = Gauge "pillion_replica_set_copied_bytes" [replica_set]
            "Bytes that this member has copied from the current leader.";
        REPLICA_SET_EPOCH = Gauge "pillion_replica_set_epoch" [replica_set]
            "The leader epoch, which every election raises.";
        REPLICA_SET_HAS_LEADER = Gauge "pillion_replica_set_has_leader" [replica_set]
            "1 while this member knows a serving leader.";
        REPLICA_SET_IN_SYNC_MEMBERS = Gauge "pillion_replica_set_in_sync_members" [replica_set]
            "Members that are in sync and keep up.";
        REPLICA_SET_LAG_RECORDS = Gauge "pillion_replica_set_lag_records" [replica_set, member]
            "Offsets that a member has yet to copy. The leader reports each connected follower, and a follower \
             reports only itself.";
        REPLICA_SET_LOG_FAILED = Gauge "pillion_replica_set_log_failed" [replica_set]
            "1 while this member cannot use its disk or one of its logs.";
        REPLICA_SET_MEMBERS = Gauge "pillion_replica_set_members" [replica_set]
            "Members of the replica set.";
        REPLICA_SET_MIN_IN_SYNC_MEMBERS = Gauge "pillion_replica_set_min_in_sync_members" [replica_set]
            "The effective min.insync.replicas.";
        REPLICA_SET_ROLE = Gauge "pillion_replica_set_role" [replica_set, role]
            "1 for this member's role, and 0 for the others. The roles are joining, follower, elected, leader and \
             draining.";
        REPLICA_SET_UNCLEAN_EPOCH = Gauge "pillion_replica_set_unclean_epoch" [replica_set]
            "The last epoch that may have begun without some committed records, or -1.";
    }

    "Metrics of kafka_exporter",
    "These metrics are at `/metrics/kafka`, for dashboards that were written for kafka_exporter, such as Grafana's \
     dashboard 7589. In a replica set, scrape every member, although only the leader returns series. A partition in \
     which a group has not committed has no series for that group." {
        KAFKA_BROKERS = Gauge "kafka_brokers" []
            "Brokers that are up.";
        KAFKA_CONSUMERGROUP_CURRENT_OFFSET = Gauge "kafka_consumergroup_current_offset" [consumergroup, partition, topic]
            "Committed offset in the partition.";
        KAFKA_CONSUMERGROUP_CURRENT_OFFSET_SUM = Gauge "kafka_consumergroup_current_offset_sum" [consumergroup, topic]
            "Committed offset, summed over the partitions.";
        KAFKA_CONSUMERGROUP_LAG = Gauge "kafka_consumergroup_lag" [consumergroup, partition, topic]
            "Consumer lag in the partition.";
        KAFKA_CONSUMERGROUP_LAG_SUM = Gauge "kafka_consumergroup_lag_sum" [consumergroup, topic]
            "Consumer lag, summed over the partitions.";
        KAFKA_CONSUMERGROUP_MEMBERS = Gauge "kafka_consumergroup_members" [consumergroup]
            "Members of the group.";
        KAFKA_TOPIC_PARTITION_CURRENT_OFFSET = Gauge "kafka_topic_partition_current_offset" [partition, topic]
            "The high watermark.";
        KAFKA_TOPIC_PARTITION_OLDEST_OFFSET = Gauge "kafka_topic_partition_oldest_offset" [partition, topic]
            "The log start offset.";
        KAFKA_TOPIC_PARTITIONS = Gauge "kafka_topic_partitions" [topic]
            "Partitions of the topic.";
        EXPORTER_OMITTED = Gauge "pillion_exporter_omitted" []
            "Topics and groups whose series exceed a limit.";
    }
}
