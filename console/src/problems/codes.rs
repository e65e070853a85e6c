//! The kinds of problem. A code is stable once it is released, and `make generated` copies this table into docs/troubleshooting.md.

use super::problem::Severity::{self, Critical, Warning};

/// The declaration of a kind of problem.
#[derive(Debug, Clone, Copy)]
pub struct Code {
    /// The code in metrics and JSON.
    pub name: &'static str,
    /// Its highest severity. A problem may begin as a warning.
    pub severity: Severity,
    /// The state of the subject. Every user may see it.
    pub summary: &'static str,
    /// The condition, for the manual.
    pub condition: &'static str,
    /// The usual fix.
    pub fix: &'static str,
}

macro_rules! codes {
    ($($constant:ident = $name:literal, $severity:ident, $summary:literal, $condition:literal, $fix:literal;)*) => {
        $(
            #[doc = $condition]
            pub const $constant: Code =
                Code { name: $name, severity: $severity, summary: $summary, condition: $condition, fix: $fix };
        )*
        /// Every code.
        pub const ALL: &[Code] = &[$($constant),*];
    };
}

codes! {
    BROKER_UNAVAILABLE = "broker-unavailable", Critical, "not serving",
        "The broker has been loading for two minutes.", "Read its log.";
    DISK_FULL = "disk-full", Critical, "the disk is full, so produce requests are rejected",
        "Free space is below `log.min.free.bytes`.", "Free some space, or shorten retention.";
    LOGIN_MISSING = "login-missing", Warning, "a client without a login was refused",
        "In the last five minutes, a Kafka client sent a request without logging in.",
        "If the client is yours, run `pillion add client CLIENT --consume TOPIC`, and give it the printed settings.";
    DISK_LOW = "disk-low", Warning, "little disk space is left",
        "Free space is below twice `log.min.free.bytes`.", "Enlarge the volume, or shorten retention.";
    STORAGE_FAILED = "storage-failed", Critical, "its storage has failed",
        "A write failed, or a partition is offline.", "Check the disk, run `pillion log verify`, and restart.";
    PARTITIONS_DAMAGED = "partitions-damaged", Critical, "partitions have damaged batches",
        "Consumers cannot read a stored batch.",
        "Start a member with an intact copy, restore a backup, or delete the records up to the damage.";
    DAMAGE_HEALED = "damage-healed", Warning, "damaged batches were copied again from another member",
        "Another member replaced damaged batches since this process started.", "Check the disk. Nothing was lost.";
    RECORDS_DISCARDED = "records-discarded", Critical, "acknowledged records may be lost",
        "The broker discarded records that it may have acknowledged, or could not check a commit after a crash.",
        "Run `pillion outbox audit --repair` for outboxes, and `pillion cdc audit --repair` for captured tables. Check the records of other producers yourself.";
    RECORDS_EXPIRED = "records-expired", Critical, "records expired before it read them",
        "Retention deleted records that an active group had not read, or that a subscription had set aside for a new handler, or their topic was deleted. It is critical for a subscription, or if the group had members. It is a warning if retention deleted only a transaction marker at the group's offset.",
        "Unless the topic was deleted, raise the retention or fix its consumers. `pillion outbox republish --help` shows how to republish an outbox's events, and `pillion cdc snapshot --help` a captured table's rows. Every group then receives them.";
    RECORDS_STRANDED = "records-stranded", Critical, "a node with records cannot join the replica set",
        "The set refused a node with another cluster's data, perhaps because an empty node founded it.",
        "Correct that node's `--cluster`. If the set should have its data, follow the steps in that node's log.";
    DECLARED_TOPIC_FAILED = "declared-topic-failed", Warning, "does not match declared.topics",
        "The broker could not create a topic of `declared.topics`, or add its partitions.",
        "Remove the cause or correct the entry, and restart pillion.";
    GROUP_STALLED = "group-stalled", Critical, "not consuming",
        "Records wait, and the group's offset has not moved for 90 s. It is critical after three minutes if the group has members and commits. A group without members is listed only if it belongs to a long-running service. It is then critical once its records have waited for `ui.stuck.time.ms`.",
        "Start or fix its consumers. If the group was renamed or is no longer used, run `pillion group delete NAME`.";
    JOB_FAILING = "job-failing", Critical, "a job keeps failing",
        "A share group has received a record five times without finishing it. It is critical once that has lasted for `ui.stuck.time.ms`.",
        "Fix the workers; the job is retried by itself. To give it up, run `pillion group reject NAME --topic TOPIC --partition PARTITION --offset OFFSET`.";
    ABORTED_RECORDS_READ = "aborted-records-read", Warning, "was given aborted records, so it may handle events twice",
        "In the last hour, a `read_uncommitted` or kafka-go consumer fetched records of an aborted transaction.",
        "Set `isolation.level=read_committed` in the consumer, or restart pillion with `transaction.visibility=committed`. Only the second works for kafka-go.";
    REPLICA_SET_UNAVAILABLE = "replica-set-unavailable", Critical, "cannot commit records",
        "The set has had no leader, or too few members, for 30 s.",
        "Run `pillion cluster status`, and start the missing members or PostgreSQL.";
    REPLICA_SET_DEGRADED = "replica-set-degraded", Warning, "another failure may stop it",
        "A member is out of sync, or cannot use the membership record.", "Run `pillion cluster status`.";
    MEMBER_CRITICAL = "member-critical", Critical, "has a critical problem",
        "Another member of the replica set has a critical problem, such as a loss.",
        "Run `pillion status` on that member, or open its console.";
    CONNECTOR_FAILED = "connector-failed", Critical, "failed",
        "An error stopped the connector.", "Remove the cause; the connector retries by itself.";
    CONNECTOR_PAUSED = "connector-paused", Critical, "paused in the web console",
        "Someone paused the connector. It is critical after 15 minutes, unless a standby publishes.", "Resume it in the web console.";
    CONNECTOR_STALLED = "connector-stalled", Critical, "not publishing",
        "The connector has had no connection for 30 s, or has published none of the waiting changes in that time.",
        "Check PostgreSQL and the broker; the connector resumes by itself.";
    DATABASE_READ_ONLY = "database-read-only", Critical, "its database accepts no writes",
        "The connector's server is a read-only primary, and its address leads to no writable one. It is critical after a minute.",
        "After a switch to another server, point the database's address at that server; pillion then follows by itself. If the address has changed, restart pillion with the new one. Otherwise check the server's disk.";
    SLOT_TAKEN = "slot-taken", Critical, "another client consumes its slot",
        "Debezium, another program, or a pillion that publishes to another cluster holds the connector's slot.",
        "Stop that client, and keep it from restarting. If both are meant to run, give the newer one its own `slot.name`.";
    GAP_ACCEPTED = "gap-accepted", Critical, "events may be missing, repeated or reordered",
        "Some events may have been skipped, repeated or reordered. The problem names the cause: a start with `--adopt-slot`, `--accept-timeline` or `auto.init`; rows that were written while the connector or its publication did not include the outbox; or a recovery that could not verify every row.",
        "Check the effects of those events. If you started pillion with a flag that accepts a gap, remove the flag. Unless you skipped the events on purpose, run `pillion outbox audit --repair`. After a lost volume, or for the earlier rows of an added table, add `--since all`. If pillion took over another program's slot or the table was recreated, add `--since` with the time at which the gap began.";
    KEY_MISSING = "key-missing", Warning, "events are published without a key",
        "Since this process started, an outbox has had events but no key column, so they are not kept in order.",
        "Set `table.field.event.key` to the key's column, or to an empty value if there is none.";
    ROWS_SKIPPED = "rows-skipped", Warning, "rows were not published",
        "`on.error=skip` has dropped rows since this process started.",
        "Find them in the log, and remove that setting to keep such rows.";
    CONTEXT_UNREADABLE = "context-unreadable", Warning, "trace contexts cannot be read",
        "In the last hour, an event was published without its trace context, or without a part of it.",
        "Store a W3C `traceparent`: by itself, in lines of `name=value`, or in a flat JSON object.";
    MESSAGES_IGNORED = "messages-ignored", Warning, "logical messages are not published",
        "A session has called `pg_logical_emit_message` with the prefix `outbox`, but `message.prefix` is not set.",
        "If your service sends its events in that way, set `message.prefix = \"outbox\"`, and send the ignored ones again. Otherwise set it to `none`.";
    PARTITIONS_UNUSED = "partitions-unused", Warning, "a topic's added partitions are unused",
        "A topic has gained partitions. The connector keeps each key in its partition, so that no event overtakes an earlier one.",
        "To use them, set topic.key.partitions=current for the connector, and restart pillion while the topic's readers have no lag.";
    PRUNE_FAILING = "prune-failing", Warning, "the outbox cannot be pruned",
        "`outbox.retention.ms` cannot be applied.", "Remove the cause; pruning retries by itself.";
    TABLE_STALE = "table-stale", Critical, "a table's records may differ from its rows",
        "A captured table is stale, and is not being resynchronized. It is critical if its changes are not published.",
        "Remove the cause, and run `pillion cdc resync` if it stays stale.";
    SNAPSHOT_STALLED = "snapshot-stalled", Warning, "a snapshot makes no progress",
        "A snapshot has read no row for 15 minutes.", "Look for a long transaction or a lock on the table.";
    TIMERS_STALLED = "timers-stalled", Critical, "scheduled events are not released",
        "No scheduled event has been released for 30 s, although one is due or an error prevents the release.",
        "Remove the error, or end the transaction that locks the event's row.";
    TIMERS_REJECTED = "timers-rejected", Critical, "the outbox rejected scheduled events",
        "The outbox rejected scheduled events. It is critical once it has been listed for `ui.stuck.time.ms`.",
        "Fix the cause, which is in each row's `error` column. Then set `error` to NULL to retry the event. That is unnecessary if the error starts with `will be retried`. To give an event up, delete its row.";
    RECURRING_STALLED = "recurring-stalled", Critical, "its runs are not sent",
        "A recurring event cannot be written to the table of scheduled events. It is critical after 30 s.",
        "Fix the cause. Pillion keeps trying, and then sends one run for those that it has missed.";
    RECURRING_CLOCK = "recurring-clock", Warning, "waits for the clock",
        "The last run of a recurring event is over a minute later than PostgreSQL's clock, so nothing is sent until that time.",
        "Correct the clock of PostgreSQL's server. If it was wrong earlier and is right now, run the statement in the problem's detail.";
    SUBSCRIPTION_FAILED = "subscription-failed", Critical, "failed",
        "An error stopped the subscription, or one of its topics was deleted.",
        "Remove the cause; the subscription retries by itself.";
    SUBSCRIPTION_STALLED = "subscription-stalled", Critical, "not delivering",
        "The subscription has had no connection for 30 s, or its table has been full and unchanged for five minutes.",
        "Unless the cause names a command, check its database, its workers and the broker.";
    UNDONE_EVENTS_HANDLED = "undone-events-handled", Critical, "it has handled events that their sender has lost",
        "A failover or a restore has undone the sender's transactions after workers had handled their events.",
        "Copy the events from the table that the problem names if you need them later, because dismissing the problem deletes their rows. Reverse the effects of those events in this service, or repeat the lost work in the sender.";
    UNDONE_EVENTS_HELD = "undone-events-held", Critical, "it holds events that their topics no longer have",
        "Events were waiting for a handler when `pillion restore` returned to an earlier time, and no connector has published them again.",
        "Finish any recovery first, because that delivers the events which their sender still has. Then run `pillion subscription discard NAME --held` if the others were meant to be undone, or else `pillion subscription retry NAME --held`.";
    TOPIC_MISSING = "topic-missing", Warning, "waits for a topic",
        "A topic that a subscription names has not existed for three minutes.",
        "Correct its name in `topics`, or run `pillion topic create TOPIC` if it has had no event yet.";
    TOPICS_UNMATCHED = "topics-unmatched", Critical, "its pattern selects no topic",
        "A subscription's `topics.pattern` selects no topic, although connectors have published events. It is critical once it has been listed for `ui.stuck.time.ms`.",
        "Correct `topics.pattern`, which must match a topic's whole name, and check the subscription's ACLs. If its topics have had no event yet, list them in `declared.topics`.";
    EVENTS_FAILING = "events-failing", Critical, "handlers fail",
        "A subscription's handler has failed for an event. It is critical once the event has waited for `ui.stuck.time.ms`.",
        "Run `pillion subscription failing NAME` to see the errors, and how to discard an event. After you have fixed the cause, run `pillion subscription retry NAME --all`.";
    EVENTS_UNHANDLED = "events-unhandled", Critical, "events wait for a worker",
        "The same event has been a subscription's oldest for five minutes. It is critical once the oldest has waited for `ui.stuck.time.ms`, unless the backlog is draining. A delay that a handler has asked for does not count.",
        "Start or fix the workers, or add more. If the service takes no events, delete its subscription's section, restart pillion, and run `pillion remove subscription NAME`.";
    HANDLER_MISSING = "handler-missing", Critical, "events wait for a handler",
        "Events have held up their keys for a minute, because the running workers no longer request their type.",
        "Start the program that handles them. If you have removed that handler on purpose, name the type in the worker's option for given-up types, or run `pillion subscription ignore NAME --type TYPE`.";
    TYPE_MISSPELLED = "type-misspelled", Warning, "an event type may be misspelled",
        "No service handles a type that differs from one of this service's types only in case, separators or one letter.",
        "Give the service a handler under the name that is sent. If it does not need these events, run `pillion subscription ignore NAME --type TYPE`.";
    TABLE_FULL = "table-full", Warning, "its table is full, so further events wait in the topics",
        "The table of events has been at `max.pending` or `max.table.bytes` for 15 s, or a new handler's earlier events have filled half of it.",
        "Fix or add workers for those events, or raise the limit. `pillion subscription failing NAME` lists the failing events.";
    EVENT_HELD = "event-held", Warning, "a handler does not finish",
        "One transaction has held an event for a minute, so the later events with the same key are waiting.", "Replace its worker with the one from `pillion generate worker python`, or that of your language, which gives each handler a time limit.";
    NOTES_MISSING = "notes-missing", Warning, "it cannot store notes in its database",
        "Pillion's login can neither use nor create the table of notes. Without it, a recovery cannot recognize a stale copy of the broker, and a restore may overlook events that have no row.",
        "Run the setup with the database URL of the tables' owner or an administrator.";
    OUTBOX_SHARED = "outbox-shared", Warning, "its events are published twice",
        "Two connectors publish the same outbox into the same topics. Subscriptions skip the repeats, but Kafka consumers receive them.",
        "Remove one of the connectors, or give each service its own schema, as in docs/services.md.";
    TABLES_EXPOSED = "tables-exposed", Warning, "anonymous roles can use pillion's tables",
        "PUBLIC, `anon`, `anonymous`, `web_anon` or `authenticated` can use an outbox, or received or scheduled events.",
        "Run the `REVOKE` that `pillion doctor` prints.";
    DEAD_LETTERS_OPEN = "dead-letters-open", Critical, "dead letters are open",
        "A connector's dead letter is neither replayed nor dismissed. It is critical at once with the default `on.error`, and otherwise once it has waited for `ui.stuck.time.ms`.",
        "Run `pillion dead-letter list` to see the causes. Replay the oldest with `pillion dead-letter replay POSITION`, adding `--column COLUMN=VALUE` to correct it, or dismiss it with `pillion dead-letter dismiss POSITION`.";
    DEAD_LETTERS_UNKNOWN = "dead-letters-unknown", Warning, "its dead letters cannot be counted",
        "The dead letters or their states cannot be read.", "Check the connector's ACLs, and run `pillion dead-letter list`.";
    WAL_RETAINED = "wal-retained", Critical, "PostgreSQL retains much WAL for it",
        "A slot or a slot copy retains 1 GiB of WAL, or 80 % of `max_slot_wal_keep_size`. It is critical if the connector's own slot reaches those 80 %.",
        "Get the connector streaming, end long transactions, or raise the limit. For a backup's copy, run `pillion backup now`.";
    SLOT_ABANDONED = "slot-abandoned", Warning, "nothing uses it",
        "A slot named `pillion` or `pillion_*` belongs to no configured connector, and has been idle for three minutes. A slot copy that backups no longer renew is reported too.",
        "If the slot belongs to a stopped connector or an unfinished restore, start that connector or finish the restore. Otherwise run `pillion remove connector CONNECTOR`.";
    SUBSCRIPTION_MISSING = "subscription-missing", Warning, "nothing fills it",
        "A table of received events is not configured, and has had no subscription for three minutes.",
        "If the service still needs events, add its section again or start its process. Otherwise run `pillion remove subscription SUBSCRIPTION`.";
    TIMERS_UNCONFIGURED = "timers-unconfigured", Critical, "nothing releases its events",
        "A table of scheduled events is not configured. It is critical once an event for a configured outbox is three minutes late.",
        "Run a connector of that outbox with `schedule.table` set to it. If the table is only an archive, remove its comment with `COMMENT ON TABLE … IS NULL`.";
    CERTIFICATE_EXPIRING = "certificate-expiring", Warning, "expires soon",
        "A certificate or CA certificate in use expires within 14 days.", "Renew it, or remove it if it has been replaced.";
    CERTIFICATE_EXPIRED = "certificate-expired", Critical, "expired",
        "A certificate or CA certificate in use has expired. It is critical if the process presents it.",
        "Renew it, or remove it if it has been replaced.";
    BACKUP_FAILING = "backup-failing", Warning, "the last attempt was incomplete",
        "The last backup had an error or a warning.", "Remove the cause, and run `pillion backup now`.";
    BACKUP_CONFLICT = "backup-conflict", Critical, "a lost volume would not be restored",
        "The destination has another deployment's backups. With `backup.restore=if-empty`, it is also a conflict if several data directories have written backups there.",
        "Give each deployment its own `backup.url`. Alternatively, find the unwanted folders with `pillion backup list`, and move them away.";
    BACKUP_OVERDUE = "backup-overdue", Warning, "the next one is overdue",
        "No backup was completed for two intervals and a minute.", "Run `pillion backup now` to see the cause.";
    BACKUP_WAL_MISSING = "backup-wal-missing", Warning, "a restore would lack its latest events",
        "The WAL since the newest backup is not retained.",
        "Free a replication slot, or raise `backup.slot.max.bytes`.";
    DIRECTORY_EMPTY = "directory-empty", Critical, "its data directory was empty",
        "An automatic restore is waiting or running, or another data directory has published from the slot.",
        "See docs/backups.md#restore-after-a-lost-disk.";
    RESTORE_ON_HOLD = "restore-on-hold", Critical, "only the broker runs after a restore",
        "A restored directory was not resumed. It is critical once connectors or subscriptions have waited for 15 minutes.",
        "Unless this is a rehearsal, start once with `--resume-after-restore`.";
    SIDECAR_IDLE = "sidecar-idle", Critical, "it only responds to probes",
        "The sidecar's start has failed, or its pod is a second replica.",
        "See docs/deployment.md#kubernetes.";
    NOT_RUNNING = "not-running", Critical, "not running",
        "A command found a connector or a subscription stopped. It is critical after a failure.",
        "Read its process's log, and start it.";
    PROBLEMS_HIDDEN = "problems-hidden", Critical, "its problems cannot be read",
        "The command's user is not allowed to read the list of problems. It is critical if `/problemz` fails.",
        "Set `ui.listen`, and pass `--command-config` with a user who may describe the cluster.";
    STATE_UNKNOWN = "state-unknown", Warning, "its state is unknown",
        "A command could not reach the console, the database or a topic.",
        "Check the addresses and the user's permissions.";
}
