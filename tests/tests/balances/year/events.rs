//! The events of a year. To add one, write its function and give it a line in the table.
//!
//! Each strikes the first service, while both services write. The caller waits until events flow again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{PATIENCE, wait_for};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio_postgres::Client;
use uuid::Uuid;

use super::attended::{lose_volume_without_backups, restore_point_in_time};
use super::outbox::{migrate, replay_late, send_too_large};
use super::releases::remove_handler;
use super::service::ROLES;
use super::staging::deploy_staging;
use super::switch::{switch_database, switch_server};
use super::{RARE_KEYS, Year, checks, command, retention};
use crate::databases::{count, until_caught_up, until_none, until_some};
use crate::workload::{KEYS, pause};

/// The key of the deposits that a failover loses after they have taken effect.
pub(super) const LOST_KEY: &str = "lost";
/// The key of those that it loses while they wait for a worker.
pub(super) const SKIPPED_KEY: &str = "skipped";
/// Kept WAL would protect a slot from invalidation.
pub(super) const STANDBY: [&str; 1] = ["wal_keep_size=0"];
const WAITING_SLOT: &str = "pg_replication_slots WHERE temporary AND confirmed_flush_lsn IS NULL";

macro_rules! events {
    ($($name:ident => $function:ident,)*) => {
        #[derive(Debug, Clone, Copy)]
        pub(super) enum Event { $($name),* }

        impl Event {
            const ALL: &[Self] = &[$(Self::$name),*];

            pub(super) async fn occur(self, year: &mut Year) -> Result<()> {
                match self { $(Self::$name => $function(year).await),* }
            }
        }
    };
}

events! {
    EmptyPartitions => empty_partitions,
    DropSlot => drop_slot,
    InvalidateSlot => invalidate_slot,
    Promote => promote,
    PlannedSwitch => switch_server,
    PlannedSwitchOfDatabase => switch_database,
    LoseCommit => lose_commit,
    Upgrade => upgrade,
    RestoreDump => restore_dump,
    RestoreBroker => restore_broker,
    LoseVolume => lose_volume,
    ReplayLate => replay_late,
    MigrateOutbox => migrate,
    LongTransactions => long_transactions,
    KillRecovery => kill_recovery,
    Staging => deploy_staging,
    LongStop => long_stop,
    ServiceDown => service_down,
    AddPartitions => add_partitions,
    TooLarge => send_too_large,
    RemoveHandler => remove_handler,
    PointInTime => restore_point_in_time,
    LoseVolumeWithoutBackups => lose_volume_without_backups,
}

impl Event {
    /// Every event once, unless `EVENTS` names others. Most of them follow the emptying of partitions.
    pub(super) fn draw(random: &mut StdRng) -> Result<Vec<Self>> {
        if let Some(names) = crate::variable("EVENTS") {
            let find = |name| Self::ALL.iter().copied().find(|event| format!("{event:?}") == name);
            let events: Option<_> = names.split(',').map(find).collect();
            return events.with_context(|| format!("EVENTS must be among {:?}", Self::ALL));
        }
        let mut events = Self::ALL.to_vec();
        events[1..].shuffle(random);
        events.swap(0, 3);
        Ok(events)
    }

    /// Whether it interrupts the flow of events for a time that must not count against the retentions.
    pub(super) fn is_outage(self) -> bool {
        !matches!(
            self,
            Self::EmptyPartitions
                | Self::ReplayLate
                | Self::MigrateOutbox
                | Self::LongStop
                | Self::ServiceDown
                | Self::AddPartitions
                | Self::TooLarge
                | Self::RemoveHandler
        )
    }
}

async fn empty_partitions(year: &mut Year) -> Result<()> {
    let deadline = Instant::now() + 2 * PATIENCE;
    while !checks::read_topics(year).await? {
        ensure!(Instant::now() < deadline, "retention has emptied no partition");
        pause(5000).await;
    }
    Ok(())
}

async fn drop_slot(year: &mut Year) -> Result<()> {
    open_gap_without_slot(year).await?;
    retention::resume_expiry(year).await?;
    year.services[0].reconnect();
    maybe_interrupt(year).await
}

async fn invalidate_slot(year: &mut Year) -> Result<()> {
    open_gap(year).await?;
    let service = &year.services[0];
    service.execute("ALTER SYSTEM SET max_slot_wal_keep_size = 0").await?;
    wait_for("the slots to be invalidated", || async {
        service.execute("SELECT pg_reload_conf(), pg_switch_wal(); CHECKPOINT").await?;
        Ok((count(&service.database, "pg_replication_slots WHERE wal_status <> 'lost'").await? == 0).then_some(()))
    })
    .await?;
    service.execute("ALTER SYSTEM RESET max_slot_wal_keep_size").await?;
    service.execute("SELECT pg_reload_conf()").await?;
    retention::resume_expiry(year).await?;
    year.services[0].reconnect();
    maybe_interrupt(year).await
}

/// A switchover to a standby that has every commit, and no slot.
async fn promote(year: &mut Year) -> Result<()> {
    let standby = year.services[0].database.standby("standby", &STANDBY).await?;
    if year.random.random() {
        open_gap(year).await?;
    }
    year.services[0].database.stop().await?;
    standby.promote().await?;
    retention::resume_expiry(year).await?;
    year.services[0].replace_database(standby);
    maybe_interrupt(year).await
}

/// Makes the first service's connector recover, so that no later recovery compares earlier rows.
pub(super) async fn recover_recently(year: &mut Year) -> Result<()> {
    drop_slot(year).await?;
    year.until_caught_up().await?;
    retention::suspend_expiry(year).await
}

/// A failover loses a handled deposit, one that waits for a worker, and some effects of the other service's events.
async fn lose_commit(year: &mut Year) -> Result<()> {
    // After such a failover, pillion compares the rows of the last two minutes or since the last recovery. The topics of
    // this short year reach back only one minute.
    recover_recently(year).await?;
    let [service, other] = &mut year.services;
    service.stop_senders().await?;
    let mut standby = service.database.standby("standby", &STANDBY).await?;
    // Like any standby that has run for a while, this one replays a commit.
    service.execute("COMMENT ON DATABASE postgres IS 'copied'").await?;
    standby.catch_up_with(&service.database).await?;
    standby.stop().await?;
    let id = service.database.connect().await?.query_one("SELECT deposit($1, 1)", &[&LOST_KEY]).await?.get(0);
    service.lost.push(id);
    until_some(&other.database, &format!("effects WHERE id = '{id}'")).await?;
    until_caught_up(&other.database, &service.database).await?;
    other.disconnect_clients().await?;
    let id = service.database.connect().await?.query_one("SELECT deposit($1, 1)", &[&SKIPPED_KEY]).await?.get(0);
    service.skipped.push(id);
    let waiting = format!("received_events WHERE id = '{id}'");
    until_some(&other.database, &waiting).await?;

    service.database.stop_immediately().await?;
    standby.restart().await?;
    standby.promote().await?;
    retention::resume_expiry(year).await?;
    year.services[0].replace_database(standby);
    year.services[0].start_senders(&mut year.random);
    let (started, questions) = (server_start(year).await?, year.count_questions());
    maybe_interrupt(year).await?;
    // A server that has restarted since its promotion does not report where the loss begins, so a person confirms the list.
    if server_start(year).await? != started {
        // Waiting for a person is no part of the minute for which the topics keep their records.
        retention::suspend_expiry(year).await?;
        let is_asked = || year.count_questions() > questions;
        let receiver = &year.services[1].database;
        wait_for("the list or a question", || async {
            Ok((is_asked() || count(receiver, &waiting).await? == 0).then_some(()))
        })
        .await?;
        if is_asked() {
            command(&year.folder, "recover --yes").succeed().await?;
        }
    }
    until_none(&year.services[1].database, &waiting).await?;
    year.services[1].reconnect();
    Ok(())
}

async fn server_start(year: &Year) -> Result<String> {
    let client = year.services[0].database.connect().await?;
    Ok(client.query_one("SELECT pg_postmaster_start_time()::text", &[]).await?.get(0))
}

async fn upgrade(year: &mut Year) -> Result<()> {
    open_gap(year).await?;
    let upgraded = year.services[0].database.upgrade().await?;
    year.services[0].replace_database(upgraded);
    maybe_interrupt(year).await
}

async fn restore_dump(year: &mut Year) -> Result<()> {
    open_gap(year).await?;
    let service = &mut year.services[0];
    service.disconnect_clients().await?;
    let restored = service.database.restore_dump_after(ROLES).await?;
    retention::resume_expiry(year).await?;
    year.services[0].replace_database(restored);
    maybe_interrupt(year).await
}

/// The volume is lost, and the restored backup is not the newest. Pruning has deleted
/// rows since that backup.
async fn restore_broker(year: &mut Year) -> Result<()> {
    // The last published row of the backup must be one that pruning keeps.
    year.until_caught_up().await?;
    let records = year.services.each_ref().map(|service| service.records.clone());
    let back_up = command(&year.folder, "backup now --json --data-dir data");
    let older = back_up.json().await?;
    write_rare_key(year).await?;
    let first_to_prune = year.services.iter().min_by_key(|service| service.retention_ms).context("no service")?;
    retention::until_oldest_row_is_pruned(first_to_prune).await?;
    // The backup may also precede a recovery.
    match year.random.random_range(0..3) {
        0 => drop_slot(year).await?,
        1 => promote(year).await?,
        _ => {}
    }
    for _ in 0..2 {
        year.until_caught_up().await?;
        back_up.succeed().await?;
    }
    year.pillion.kill().await?;
    std::fs::remove_dir_all(year.folder.path().join("data"))?;
    let (history, number) = (older["history"].as_str().context("the backup has no history")?, &older["number"]);
    command(&year.folder, &format!("restore --data-dir data --history {history} --backup {number}")).succeed().await?;
    for (service, records) in year.services.iter_mut().zip(records) {
        // The later events must be published again.
        service.records = records;
        until_none(&service.database, "pg_replication_slots WHERE active").await?;
    }
    year.pillion.restart_with(&["--resume-after-restore"])?;
    maybe_interrupt(year).await
}

/// The volume is lost twice, and pillion is merely started again.
async fn lose_volume(year: &mut Year) -> Result<()> {
    // The records that have been noted must keep their offsets.
    command(&year.folder, "backup now --data-dir data").succeed().await?;
    for _ in 0..2 {
        write_rare_key(year).await?;
        until_caught_up(&year.services[0].database, &year.services[1].database).await?;
        year.pillion.kill().await?;
        std::fs::remove_dir_all(year.folder.path().join("data"))?;
        year.pillion.restart()?;
    }
    Ok(())
}

/// Pillion is stopped for longer than every retention, while the services write.
async fn long_stop(year: &mut Year) -> Result<()> {
    year.stop_senders().await?;
    year.pillion.terminate().await?;
    year.start_senders();
    write_rare_key(year).await?;
    let id: Uuid = year.services[0].database.connect().await?.query_one("SELECT deposit('0', 1)", &[]).await?.get(0);
    pause(year.services.iter().map(|service| service.retention_ms).max().unwrap_or(0) + 5000).await;
    let old = format!("outbox WHERE seq < (SELECT seq FROM outbox WHERE id = '{id}')");
    let old_count = count(&year.services[0].database, &old).await?;
    year.pillion.restart()?;
    let received =
        format!("(SELECT id FROM received_events UNION ALL SELECT id::text FROM effects) e WHERE id = '{id}'");
    until_some(&year.services[1].database, &received).await?;
    // Expiry and pruning get their chance before the topics are read.
    let deadline = Instant::now() + Duration::from_secs(15);
    loop {
        pause(3000).await;
        if Instant::now() > deadline || count(&year.services[0].database, &old).await? < old_count {
            break;
        }
    }
    ensure!(
        count(&year.services[0].database, &format!("outbox WHERE id = '{id}'")).await? == 1,
        "the backlog is pruned"
    );
    // If nothing older is left, the first records to expire are those of the backlog.
    checks::read_topics(year).await?;
    year.pillion.line_with("deleted old segments").await?;
    until_backlog_is_handled(year).await
}

/// A service and its database are away for longer than every retention, while the other one writes.
async fn service_down(year: &mut Year) -> Result<()> {
    year.services[0].disconnect_clients().await?;
    year.services[0].disconnect_pillion().await?;
    let longest = Duration::from_millis(year.services.iter().map(|service| service.retention_ms).max().unwrap_or(0));
    let deadline = Instant::now() + longest.max(retention::TOPIC_RETENTION) + Duration::from_secs(15);
    while Instant::now() < deadline {
        checks::read_topics(year).await?;
        pause(5000).await;
    }
    year.services[0].reconnect();
    until_backlog_is_handled(year).await
}

/// The service's topic gains partitions while the other service has a backlog, and the connector starts again.
async fn add_partitions(year: &mut Year) -> Result<()> {
    year.services[1].disconnect_pillion().await?;
    let deposits = format!("SELECT deposit((n % {KEYS})::text, n) FROM generate_series(1, 200) n");
    year.services[0].execute(&deposits).await?;
    pause(2000).await;
    year.client(&format!("topic alter {} --partitions 17", year.services[0].name)).succeed().await?;
    year.pillion.kill().await?;
    year.pillion.restart()?;
    year.services[0].execute(&deposits).await?;
    year.pillion.line_with("replication started").await?;
    pause(3000).await;
    year.services[1].reconnect();
    until_backlog_is_handled(year).await
}

/// The workers may need longer than the topics' retention for a backlog, so the records are noted meanwhile.
async fn until_backlog_is_handled(year: &mut Year) -> Result<()> {
    let backlog = "received_events WHERE received_at < now() - interval '10 s' AND key !~ '^release'";
    let deadline = Instant::now() + 4 * PATIENCE;
    loop {
        pause(5000).await;
        checks::read_topics(year).await?;
        if count(&year.services[0].database, backlog).await? + count(&year.services[1].database, backlog).await? == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the workers do not finish the backlog");
    }
}

/// Both are older than published events. One commits in the gap, and the other while the recovery waits for it.
async fn long_transactions(year: &mut Year) -> Result<()> {
    let (first, second) = (begin(year, "long1").await?, begin(year, "long2").await?);
    // The connector samples its horizon every five seconds.
    pause(6000).await;
    open_gap_without_slot(year).await?;
    first.batch_execute("SELECT deposit('0', 2); COMMIT").await?;
    retention::resume_expiry(year).await?;
    year.services[0].reconnect();
    until_some(&year.services[0].database, WAITING_SLOT).await?;
    Ok(second.batch_execute("SAVEPOINT s; SELECT deposit('0', 3); COMMIT").await?)
}

/// Kills pillion while a recovery waits for its slot, and then twice at some time after it has got one.
async fn kill_recovery(year: &mut Year) -> Result<()> {
    for is_waiting in [true, false, false] {
        open_gap_without_slot(year).await?;
        // Pillion is disconnected now, so the interrupted recovery cannot continue with the suspended retention.
        retention::suspend_expiry(year).await?;
        let blocker = begin(year, "long1").await?;
        retention::resume_expiry(year).await?;
        year.services[0].reconnect();
        until_some(&year.services[0].database, WAITING_SLOT).await?;
        checks::read_topics(year).await?;
        if is_waiting {
            year.pillion.kill().await?;
            blocker.batch_execute("COMMIT").await?;
        } else {
            blocker.batch_execute("COMMIT").await?;
            until_none(&year.services[0].database, WAITING_SLOT).await?;
            pause(year.random.random_range(0..200)).await;
            year.pillion.kill().await?;
        }
        year.pillion.restart()?;
    }
    Ok(())
}

/// In half of the cases, kills pillion or PostgreSQL during the coming recovery, or just after it.
async fn maybe_interrupt(year: &mut Year) -> Result<()> {
    if year.random.random() {
        return Ok(());
    }
    wait_for("a recovery", || async { Ok((year.count_recoveries() > year.recoveries).then_some(())) }).await?;
    pause(year.random.random_range(0..500)).await;
    if year.random.random() {
        year.pillion.kill().await?;
        return year.pillion.restart();
    }
    year.services[0].database.stop_immediately().await?;
    year.services[0].database.restart().await
}

/// Disconnects pillion, and commits events that it has not seen.
async fn open_gap(year: &mut Year) -> Result<()> {
    year.services[0].disconnect_pillion().await?;
    year.services[0].execute(&format!("SELECT deposit((n % {KEYS})::text, n) FROM generate_series(1, 24) n")).await?;
    write_rare_key(year).await?;
    pause(year.random.random_range(0..1000)).await;
    Ok(())
}

async fn open_gap_without_slot(year: &mut Year) -> Result<()> {
    open_gap(year).await?;
    let slot = format!("pg_replication_slots WHERE slot_name = 'pillion_{}'", year.services[0].name);
    year.services[0].execute(&format!("SELECT pg_drop_replication_slot(slot_name) FROM {slot}")).await
}

/// Its partition may be empty.
async fn write_rare_key(year: &mut Year) -> Result<()> {
    year.services[0].execute(&format!("SELECT deposit('rare{}', 1)", year.random.random_range(1..=RARE_KEYS))).await
}

async fn begin(year: &Year, key: &str) -> Result<Client> {
    let client = year.services[0].database.connect().await?;
    client.batch_execute(&format!("BEGIN; SELECT deposit('{key}', 1)")).await?;
    Ok(client)
}
