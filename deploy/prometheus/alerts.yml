# Alerting rules for pillion. Load this file with `rule_files` in prometheus.yml. Each description has the fix.
groups:
  - name: pillion
    rules:
      # Pillion decides what is wrong, so these first four rules are enough for events that are stuck or lost.
      - alert: PillionCritical
        expr: pillion_problems{severity="critical"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "pillion on {{ $labels.instance }} has a critical problem: {{ $labels.code }}"
          description: "Events are stuck or lost. `pillion status` and the web console show the cause and the fix."
      - alert: PillionWarning
        expr: pillion_problems{severity="warning"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "pillion on {{ $labels.instance }} has a problem: {{ $labels.code }}"
          description: "`pillion status` and the web console show the cause and the fix."
      # Instances are counted, because a replaced pod has a new address. The quantile ignores a rolling update's extra pods.
      - alert: PillionVanished
        expr: floor(quantile_over_time(0.9, count by (job, namespace) (pillion_build_info)[1d:5m])) unless count by (job, namespace) (up and on (job, instance, pod) last_over_time(pillion_build_info[1d])) >= floor(quantile_over_time(0.9, count by (job, namespace) (pillion_build_info)[1d:5m]))
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Job {{ $labels.job }} has fewer than its usual {{ $value }} instances of pillion"
          description: "A pod or a target has disappeared. If that was intended, silence this alert for a day."
      # A pod that is found by its annotations has another job name.
      - alert: PillionDown
        expr: (up{job="pillion"} or up{app_kubernetes_io_name="pillion"} or up and on (job, instance, pod) last_over_time(pillion_build_info[1d])) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "pillion on {{ $labels.instance }} is down"
          description: "Scrapes have failed for a minute. The process has exited, Prometheus cannot reach its listener, or ui.allowed.hosts lacks the target's name."
      - alert: PillionNotReady
        expr: pillion_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "pillion on {{ $labels.instance }} is not ready"
          description: "/readyz reports which part is not ready, and why."
      - alert: PillionPartitionsOffline
        expr: pillion_broker_offline_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are offline"
          description: "A sync failed or a log is corrupt, and these partitions accept no writes. Check the disk, then restart the broker."
      - alert: PillionPartitionsDamaged
        expr: pillion_broker_damaged_partitions > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have damaged batches"
          description: "Consumers cannot read them, and no other member has supplied an intact copy. The log names the files."
      - alert: PillionDamageHealed
        expr: increase(pillion_log_healed_ranges_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Damaged batches on {{ $labels.instance }} were copied again from another member"
          description: "Nothing was lost, but the disk may be failing."
      - alert: PillionSyncFailed
        expr: increase(pillion_log_sync_failures_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "A disk sync failed on {{ $labels.instance }}"
          description: "The partition stays offline until the broker is restarted. Check the disk first."
      - alert: PillionSyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(pillion_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Disk syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)"
          description: "Every produce request with acks=all waits for a sync. Check for other writers on the same disk."
      - alert: PillionDiskLow
        expr: pillion_disk_free_bytes < 2 * pillion_disk_free_min_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B free"
          description: "Produce requests are rejected below pillion_disk_free_min_bytes. Shorten retention or free some space."
      - alert: PillionDiskFull
        expr: pillion_disk_free_bytes < pillion_disk_free_min_bytes
        labels: { severity: critical }
        annotations:
          summary: "Produce requests are rejected on {{ $labels.instance }}: the disk is nearly full"
          description: "Consumers are still served. Producing resumes automatically once there is enough free space."
      - alert: PillionConnectionsRefused
        expr: rate(pillion_broker_connections_refused_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Connections to {{ $labels.instance }} are being refused"
          description: "max.connections or max.connections.per.ip has been reached. Check for a client that leaks connections."
      - alert: PillionNoLeader
        expr: pillion_replica_set_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Replica set {{ $labels.replica_set }} has no leader, as seen from {{ $labels.instance }}"
          description: "Clients cannot produce or consume through this member. `pillion cluster status` shows the in-sync members and the state of PostgreSQL."
      - alert: PillionCommitsBlocked
        expr: pillion_replica_set_commits_blocked == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Replica set {{ $labels.replica_set }} cannot commit records"
          description: "An in-sync member is silent, and min.insync.replicas or an unusable PostgreSQL prevents its removal. Restore the member, or PostgreSQL."
      - alert: PillionUnderReplicated
        expr: pillion_replica_set_in_sync_members < pillion_replica_set_members and ignoring (role) pillion_replica_set_role{role="leader"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Replica set {{ $labels.replica_set }} has only {{ $value }} members in sync"
          description: "A member is down or still copying, so another failure may stop the set. `pillion cluster status` shows its lag."
      - alert: PillionArbiterUnusable
        expr: pillion_replica_set_arbiter_healthy == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the membership record in PostgreSQL"
          description: "Traffic continues, but this member cannot be elected or change the in-sync set. Its log and its web console give the reason."
      - alert: PillionReplicaLogFailed
        expr: pillion_replica_set_log_failed == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use its disk or one of its logs"
          description: "The member cannot lead until it has caught up again. Its log and its web console give the reason."
      - alert: PillionUncleanElection
        expr: changes(pillion_replica_set_unclean_epoch[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Replica set {{ $labels.replica_set }} had an unclean election"
          description: "Acknowledged records may be lost. `pillion outbox audit` finds the missing events."
      - alert: PillionGroupBehind
        expr: pillion_group_lag_records > 10000 and deriv(pillion_group_lag_records[15m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has a growing lag of {{ $value }} offsets on {{ $labels.topic }}"
          description: "Its consumers are slower than the producers, or have stopped. Lag is a difference of offsets, which includes the transaction markers between unread records."
      # A consumer that assigns its own partitions is no member, but its lag falls. A subscription has its own alerts.
      # The median ignores a member that joins only to crash.
      - alert: PillionGroupAbandoned
        expr: pillion_group_lag_records > 0 and resets(pillion_group_lag_records{group!~"pillion-subscription-.+"}[5m]) == 0 and ignoring (topic) quantile_over_time(0.5, pillion_group_members[10m]) == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has no members and a lag of {{ $value }} offsets on {{ $labels.topic }}"
          description: "The backlog, which includes partitions without a committed offset, has not fallen for 30 minutes. Start the group's consumers, or delete the group if it is no longer used."
      - alert: PillionConnectorNotStreaming
        expr: sum by (instance, connector) (pillion_connector_state{state=~"streaming|standby"}) == 0 unless on (instance, connector) pillion_connector_suspended == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Connector {{ $labels.connector }} on {{ $labels.instance }} is not publishing"
          description: "PostgreSQL retains WAL until the connector resumes. /readyz reports the reason, and `pillion doctor` checks the setup."
      - alert: PillionOutboxPruneFailing
        expr: pillion_connector_prune_failing == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The outbox of connector {{ $labels.connector }} is not being pruned"
          description: "`pillion doctor` and the log show the error and its fix."
      - alert: PillionConnectorPaused
        expr: pillion_connector_paused == 1
        labels: { severity: critical }
        annotations:
          summary: "Connector {{ $labels.connector }} on {{ $labels.instance }} has failed"
          description: "It publishes nothing, and PostgreSQL retains WAL until a retry succeeds. /readyz and `pillion status` show the error and its fix."
      - alert: PillionConnectorSuspended
        expr: pillion_connector_suspended == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} on {{ $labels.instance }} was paused by an operator"
          description: "It publishes nothing, and PostgreSQL retains WAL. Resume it in the web console."
      - alert: PillionConnectorBehind
        expr: pillion_connector_lag_seconds > 30 unless pillion_connector_suspended == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} lags by {{ $value | humanizeDuration }}"
          description: "Transactions are waiting to be published. The broker is slow, or rows are written faster than the connector can publish them."
      - alert: PillionWalRetained
        expr: pillion_connector_retained_wal_bytes > 1073741824
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "PostgreSQL retains {{ $value | humanize1024 }}B of WAL for {{ $labels.connector }}"
          description: "Retained WAL grows until the connector catches up. It can fill the database's disk or invalidate the slot (max_slot_wal_keep_size)."
      - alert: PillionDeadLetters
        expr: increase(pillion_connector_dead_letters_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} could not publish rows"
          description: "The rows are in the dead-letter topic. `pillion dead-letter list` shows them with the reasons."
      - alert: PillionSnapshotStalled
        expr: pillion_connector_unfinished_snapshots > 0 and changes(pillion_connector_snapshot_rows[15m]) == 0 and on (instance, connector) pillion_connector_state{state="streaming"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A table snapshot of connector {{ $labels.connector }} makes no progress"
          description: "Changes are published, but existing rows are not. Check for a long transaction or a lock on the table that `pillion status` names."
      - alert: PillionTablesStale
        expr: pillion_connector_stale_tables{state=~"reported|left_out"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} has {{ $value }} stale tables ({{ $labels.state }})"
          description: "Their records may differ from the database until an operator acts. `pillion status` shows each table with the cause and the fix."
      - alert: PillionResyncSlow
        expr: pillion_connector_stale_tables{state="resynchronizing"} > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} has been resynchronizing tables for six hours"
          description: "Their records may differ from the database until it ends. `pillion status` shows the progress."
      - alert: PillionConnectorReconnects
        expr: increase(pillion_connector_sessions_total[15m]) > 5 unless max_over_time(pillion_connector_paused[15m]) == 1
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} repeatedly loses its connection to PostgreSQL"
          description: "Check both logs for a network timeout, a restarting server, or another connector that uses the same slot."
      - alert: PillionSubscriptionNotDelivering
        expr: sum without (state) (pillion_subscription_state{state=~"starting|waiting|paused|degraded"}) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Subscription {{ $labels.subscription }} on {{ $labels.instance }} has failed, is waiting or is degraded"
          description: "Its events stay in their topics until retention deletes them. The web console and the log give the reason."
      - alert: PillionSubscriptionFull
        expr: avg_over_time(pillion_subscription_state{state="full"}[5m]) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Subscription {{ $labels.subscription }} has reached max.pending"
          description: "Delivery waits for all keys. The workers are stopped or slow, or a failing key's backlog fills the table."
      - alert: PillionEventsFailing
        expr: pillion_subscription_failing_events > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Subscription {{ $labels.subscription }} has {{ $value }} failing events"
          description: "Each holds up its key. The web console and `pillion subscription failing` show the keys and errors."
      - alert: PillionEventsUnhandled
        expr: pillion_subscription_oldest_due_seconds > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Subscription {{ $labels.subscription }} has an event that has waited for {{ $value | humanizeDuration }}"
          description: "No worker runs, or the event blocks, crashes or fails its handler. The web console shows the oldest event."
      - alert: PillionScheduleBlocked
        expr: pillion_schedule_blocked == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The scheduled events of connector {{ $labels.connector }} cannot be released"
          description: "The web console and `pillion outbox status` show the error and its fix."
      - alert: PillionScheduledEventsOverdue
        expr: pillion_schedule_overdue_seconds > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A scheduled event of connector {{ $labels.connector }} is overdue by {{ $value | humanizeDuration }}"
          description: "The connector is not publishing, a transaction has locked the row, or many events became due at once."
      - alert: PillionScheduledEventsRejected
        expr: pillion_schedule_failed_events > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The outbox of connector {{ $labels.connector }} rejected {{ $value }} scheduled events"
          description: "They stay in their table, with the reason in the error column. Fix the cause and set error to NULL, or delete them."
      - alert: PillionCertificateExpiring
        expr: pillion_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Replace its files. If they are new, pillion's log reports why they were not loaded."
      - alert: PillionAuthenticationFailures
        expr: increase(pillion_broker_authentication_failures_total[10m]) > 20
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Clients repeatedly fail to authenticate to {{ $labels.instance }}"
          description: "A client has a wrong password or certificate, or somebody is guessing passwords. The log has the addresses."
      - alert: PillionAuthorizationDenials
        expr: increase(pillion_broker_authorization_denials_total[10m]) > 20
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "ACLs repeatedly deny requests on {{ $labels.instance }}"
          description: "The log names the user, the operation and the resource. Grant the permission, or fix the client."
      - alert: PillionClientsThrottled
        expr: rate(pillion_broker_throttle_seconds_total[10m]) > 0.5
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "Quotas keep delaying clients of {{ $labels.instance }}"
          description: "`pillion quota list` shows the quotas. Raise the one that is too low, or slow the client down."
      - alert: PillionBackupOverdue
        expr: abs(time() - pillion_backup_last_success_timestamp_seconds) > 2 * pillion_backup_interval_seconds + 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "pillion on {{ $labels.instance }} has no recent backup"
          description: "The log and the web console give the cause."
      - alert: PillionBackupProblems
        expr: pillion_backup_problems > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Backups on {{ $labels.instance }} keep failing, do not expire, or cannot copy a slot"
          description: "The log and the web console give the cause."
      - alert: PillionBackupWalIncomplete
        expr: pillion_backup_wal_complete == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A restore would lack events of connector {{ $labels.connector }}"
          description: "The WAL since the newest backup is not retained. Check max_replication_slots and backup.slot.max.bytes."
      - alert: PillionRestoreNotResumed
        expr: pillion_restore_awaits_resume == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "pillion on {{ $labels.instance }} was restored, and runs only its broker"
          description: "Unless this is a rehearsal, start it once with --resume-after-restore."
      - alert: PillionFileDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) pillion_build_info
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "pillion on {{ $labels.instance }} has used {{ $value | humanizePercentage }} of its file descriptors"
          description: "Raise LimitNOFILE, or check for clients that leak connections."
