//! Connectors after a restore of their database, of a broker with a copy of the slot, and of an inconsistent copy.

use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use pillion_cdc::backup::{Rewind, copy_slot, is_streaming, rewind_slot};
use pillion_cdc::{Connector, ConnectorConfig};
use pillion_test_kit::postgres::until_streaming;
use pillion_test_kit::{Pillion, Process, Program, Running, wait_for};
use pillion_test_postgres::Server;
use rustix::process::Signal;
use tempfile::TempDir;

use super::scene::{copy, read};

/// A connector's topic and settings. All read the table `outbox`, which has serial ids.
type Kind = (&'static str, &'static [&'static str]);

const OUTBOX: Kind = ("outbox.event.order", &[]);
const TABLES: Kind = (
    "pillion.public.outbox",
    &["capture=tables", "table.include.list=public.outbox", "incremental.snapshot.chunk.size=10"],
);

struct Scene {
    postgres: Server,
    broker: Running,
    kind: Kind,
    folder: TempDir,
}

impl Scene {
    async fn new(kind: Kind) -> Result<Scene> {
        let (postgres, folder) = (Server::start_with(&["autovacuum=off"]).await?, tempfile::tempdir()?);
        let broker = Pillion::server("broker").data(folder.path().join("data")).start().await?;
        let table = "CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order',
            aggregateid text DEFAULT '1', type text DEFAULT 'Placed', payload jsonb, created_at timestamptz DEFAULT now())";
        postgres.connect().await?.batch_execute(table).await?;
        Ok(Scene { postgres, broker, kind, folder })
    }

    fn command(&self, line: &str) -> Pillion {
        self.broker.cli(line).args(["--postgres", &self.postgres.url()]).set(self.kind.1)
    }

    fn connector(&self, flags: &[&str]) -> Result<Program> {
        Pillion::connector(&self.postgres.url(), self.broker.address()).halting().set(self.kind.1).args(flags).spawn()
    }

    fn config(&self) -> Result<Connector> {
        let mut config = ConnectorConfig::new(self.postgres.url().parse()?, vec![self.broker.address().to_owned()]);
        for (name, value) in self.kind.1.iter().filter_map(|setting| setting.split_once('=')) {
            config.set(name, value)?;
        }
        config.set("on.gap", "stop")?;
        Ok(Connector::new(ConnectorConfig { auto_init: true, ..config }))
    }

    /// Creates the slot, and publishes event 0.
    async fn initialize(&self) -> Result<()> {
        let mut connector = self.connector(&["--auto-init"])?;
        match self.kind.1.contains(&"source.mode=polling") {
            true => drop(connector.log_with("replication started").await?),
            false => until_streaming(&self.postgres.connect().await?, 1).await.with_context(|| connector.log())?,
        }
        self.insert(0..=0).await?;
        self.events_up_to(0).await?;
        connector.terminate().await?;
        until_streaming(&self.postgres.connect().await?, 0).await
    }

    /// Each row has the same size and its own transaction.
    async fn insert(&self, numbers: RangeInclusive<u32>) -> Result<()> {
        let insert = |number| format!("BEGIN; INSERT INTO outbox (payload) VALUES ('\"#{number:05}#\"'); COMMIT;");
        Ok(self.postgres.connect().await?.batch_execute(&numbers.map(insert).collect::<String>()).await?)
    }

    async fn events(&self) -> Vec<u32> {
        let values = read(&self.broker, self.kind.0, "%s\\n").await.unwrap_or_default();
        values.iter().filter_map(|value| value.split('#').nth(1)?.parse().ok()).collect()
    }

    async fn events_up_to(&self, last: u32) -> Result<Vec<u32>> {
        wait_for("the last event", || async { Ok(Some(self.events().await).filter(|all| all.contains(&last))) }).await
    }

    async fn publish_up_to(&self, last: u32, flags: &[&str]) -> Result<Vec<u32>> {
        let mut connector = self.connector(flags)?;
        // The event may be there already, and SIGTERM kills a process that has not started.
        connector.log_with("pillion started").await?;
        let events = self.events_up_to(last).await.with_context(|| connector.log())?;
        connector.terminate().await.map(|()| events)
    }

    async fn stops_with(&self, words: &[&str]) -> Result<()> {
        let mut connector = self.connector(&[])?;
        let (status, log) = (connector.ended().await?, connector.log());
        ensure!(status.code() == Some(1) && words.iter().all(|words| log.contains(words)), "{status}: {log}");
        Ok(())
    }

    /// Copies the data directory as it is at one instant.
    async fn back_up(&self, name: &str) -> Result<PathBuf> {
        let (target, process) = (self.folder.path().join(name), Process::new(self.broker.process_id().unwrap()));
        self.broker.signal(Signal::STOP)?;
        wait_for("every thread to stop", || async { Ok(process.is_stopped().then_some(())) }).await?;
        copy(self.broker.data(), &target)?;
        self.broker.signal(Signal::CONT).map(|()| target)
    }

    async fn restore(&mut self, backup: PathBuf) -> Result<()> {
        self.broker = Pillion::server("broker").data(backup).start().await?;
        Ok(())
    }
}

/// The restored database writes the same ids at the same positions as the history that it has lost.
async fn restored_database(kind: Kind, flags: &[&str]) -> Result<()> {
    let mut scene = Scene::new(kind).await?;
    scene.initialize().await?;
    scene.postgres.stop().await?;
    let (data, backup) = (scene.postgres.data(), scene.postgres.data().with_extension("copy"));
    ensure!(std::process::Command::new("cp").arg("-a").args([&data, &backup]).status()?.success());
    scene.postgres.restart().await?;
    scene.insert(1..=500).await?;
    scene.publish_up_to(500, &[]).await?;
    scene.postgres.stop().await?;
    fs::remove_dir_all(&data)?;
    fs::rename(&backup, &data)?;
    scene.postgres.restart().await?;
    scene.insert(1001..=1500).await?;
    let filler = "SELECT pg_logical_emit_message(true, 'other', repeat('x', 500000))";
    scene.postgres.connect().await?.batch_execute(filler).await?;
    scene.insert(1501..=1501).await?;

    scene.stops_with(&["history has diverged", "--accept-timeline"]).await?;
    if flags.is_empty() {
        ensure!(scene.command("recover --yes").succeed().await?.contains("has other rows at published positions"));
    }
    let events = scene.publish_up_to(1501, flags).await?;
    ensure!((1001..=1501).all(|number| events.contains(&number)), "{events:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_outbox_that_reuses_ids_and_positions_is_detected() -> Result<()> {
    restored_database(OUTBOX, &["--accept-timeline"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_database_that_reuses_positions_needs_only_the_recover_command() -> Result<()> {
    restored_database(OUTBOX, &[]).await?;
    restored_database(TABLES, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recover_command_resynchronizes_tables_after_a_lost_slot() -> Result<()> {
    let scene = Scene::new(TABLES).await?;
    scene.initialize().await?;
    scene
        .postgres
        .connect()
        .await?
        .batch_execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
        .await?;
    scene.insert(1..=30).await?;
    scene.stops_with(&["pillion recover"]).await?;
    scene.command("recover --yes").succeed().await?;
    let events = scene.publish_up_to(30, &[]).await?;
    ensure!((1..=30).all(|number| events.contains(&number)), "{events:?}");
    ensure!(scene.command("recover --yes").succeed().await?.contains("a recovery would change nothing"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_excluded_column_stays_hidden_across_a_gap() -> Result<()> {
    let settings = &["capture=tables", "table.include.list=public.outbox", "column.exclude.list=public.outbox.type"];
    let scene = Scene::new((TABLES.0, settings)).await?;
    scene.initialize().await?;
    let client = scene.postgres.connect().await?;
    client.batch_execute("ALTER TABLE outbox RENAME type TO former; ALTER TABLE outbox ADD type text").await?;
    let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
    wait_for("the slot to be free", || async { Ok(client.batch_execute(drop).await.ok()) }).await?;
    for _ in 0..2 {
        ensure!(scene.command("recover --yes").fail().await?.contains("neither masked nor excluded"));
    }
    client.batch_execute("ALTER TABLE outbox DROP type; ALTER TABLE outbox RENAME former TO type").await?;
    scene.insert(1..=1).await?;
    scene.command("recover --yes").succeed().await?;
    scene.publish_up_to(1, &[]).await?;
    ensure!(!read(&scene.broker, TABLES.0, "%s\\n").await?.concat().contains("Placed"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recover_command_asks_before_it_resynchronizes_from_another_server() -> Result<()> {
    let mut scene = Scene::new(TABLES).await?;
    scene.initialize().await?;
    scene.insert(1..=1).await?;
    scene.postgres = scene.postgres.restore_dump().await?;
    let (code, plan, _) = scene.command("recover").output().await?;
    ensure!(code == 1 && plan.contains("has replaced") && plan.contains("is a clone"), "{plan}");
    scene.command("recover --yes").succeed().await?;
    scene.publish_up_to(1, &[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_tables_are_detected_and_accepted_in_one_start_despite_earlier_commits() -> Result<()> {
    restored_database(TABLES, &["--accept-timeline", "--set", "heartbeat.interval.ms=1"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewound_connector_publishes_exactly_what_the_backup_lacks() -> Result<()> {
    for kind in [(OUTBOX.0, &["snapshot=initial"][..]), TABLES] {
        let mut scene = Scene::new(kind).await?;
        scene.insert(1..=300).await?;
        let config = scene.config()?;
        let connector = tokio::spawn(config.clone().run_on_thread(Default::default()));
        // The first backup races with the snapshot, and the second one with the stream.
        wait_for("the slot", || async { Ok(is_streaming(&config).then_some(())) }).await?;
        let mut backups = vec![(copy_slot(&config, "0123abcd", 1).await?, scene.back_up("first").await?)];
        scene.events_up_to(300).await?;
        scene.insert(301..=400).await?;
        backups.push((copy_slot(&config, "0123abcd", 2).await?, scene.back_up("second").await?));
        scene.insert(401..=410).await?;
        connector.abort();
        scene.publish_up_to(410, &[]).await?;

        for (copy, backup) in backups {
            scene.restore(backup).await?;
            let outcome = rewind_slot(&scene.config()?, &[copy]).await?;
            ensure!(outcome == Rewind::Complete, "{outcome:?}");
            let mut connector = scene.connector(&[])?;
            scene.events_up_to(300).await.with_context(|| connector.log())?;
            let mut events = scene.events_up_to(410).await.with_context(|| connector.log())?;
            if kind == TABLES {
                events.sort_unstable();
            }
            ensure!(events.iter().copied().eq(1..=410), "{events:?}");
            connector.terminate().await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_after_an_older_backup_repairs_an_outbox() -> Result<()> {
    for settings in [&[][..], &["delivery=at-least-once"], &["source.mode=polling", "snapshot=initial"]] {
        let mut scene = Scene::new((OUTBOX.0, settings)).await?;
        scene.initialize().await?;
        let backup = scene.back_up("backup").await?;
        scene.insert(1..=3).await?;
        scene.publish_up_to(3, &[]).await?;
        scene.restore(backup).await?;
        let Rewind::Gap(advice) = rewind_slot(&scene.config()?, &[]).await? else { panic!("no gap") };
        let flags = Vec::from_iter(advice.matches("--adopt-slot"));
        if settings.is_empty() {
            scene.stops_with(&["restored from a backup", "--adopt-slot", "outbox audit --repair"]).await?;
        }
        let (mut connector, repair) = (scene.connector(&flags)?, advice.split('`').nth(1).unwrap());
        wait_for("the connector to cover the rows", || async {
            scene.command(repair.trim_start_matches("pillion ")).output().await?;
            Ok((scene.events().await.len() >= 4).then_some(()))
        })
        .await?;
        connector.terminate().await?;
        scene.insert(4..=4).await?;
        let mut events = scene.publish_up_to(4, &[]).await?;
        events.sort_unstable();
        ensure!(events == [0, 1, 2, 3, 4], "{settings:?}: {events:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_were_deleted_after_an_older_backup_are_deleted_from_the_topic() -> Result<()> {
    const TABLE: &str = "table.include.list=public.outbox";
    deleted_rows(TABLES.1, &["--adopt-slot"]).await?;
    deleted_rows(&["capture=tables", TABLE, "snapshot.mode=no_data"], &["--adopt-slot"]).await?;
    deleted_rows(&["capture=tables", TABLE, "snapshot.mode=no_data", "delivery=at-least-once"], &[]).await
}

async fn deleted_rows(settings: &'static [&'static str], flags: &[&str]) -> Result<()> {
    let mut scene = Scene::new((TABLES.0, settings)).await?;
    scene.initialize().await?;
    let backup = scene.back_up("backup").await?;
    scene.postgres.connect().await?.batch_execute("DELETE FROM outbox").await?;
    scene.insert(1..=3).await?;
    scene.publish_up_to(3, &[]).await?;
    scene.restore(backup).await?;
    if !flags.is_empty() {
        scene.stops_with(&["restored from a backup", "--adopt-slot"]).await?;
    }
    let mut connector = scene.connector(flags)?;
    if settings.contains(&"snapshot.mode=no_data") {
        // Without a progress record, its second audit does not wait for the resynchronization.
        let (code, stdout, stderr) = scene.command("cdc audit --repair").output().await?;
        ensure!(code == 0 || flags.is_empty(), "{stdout}{stderr}");
    }
    wait_for("the delete", || async {
        Ok(read(&scene.broker, TABLES.0, "%s\\n").await?.concat().contains(r#""op":"d""#).then_some(()))
    })
    .await?;
    let report = scene.command("cdc audit").succeed().await?;
    ensure!(report.contains("3 equal"), "{report}");
    connector.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_coordinator_is_older_than_its_topics_needs_adopt_slot() -> Result<()> {
    let mut scene = Scene::new(OUTBOX).await?;
    scene.initialize().await?;
    let backup = scene.back_up("backup").await?;
    fs::remove_file(backup.join("pillion.journal"))?;
    let mut connector = scene.connector(&[])?;
    for number in 1..=20 {
        scene.insert(number..=number).await?;
        scene.events_up_to(number).await?;
    }
    connector.terminate().await?;
    scene.broker.kill().await?;
    for entry in fs::read_dir(scene.broker.data())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(OUTBOX.0) || name.starts_with("__pillion-progress-") {
            copy(&scene.broker.data().join(&name), &backup.join(&name))?;
        }
    }
    scene.restore(backup).await?;
    scene.insert(21..=21).await?;
    scene.stops_with(&["restored from a copy", "--adopt-slot", "outbox audit --repair"]).await?;
    let events = scene.publish_up_to(21, &["--adopt-slot"]).await?;
    ensure!(events.iter().copied().eq(0..=21), "{events:?}");
    Ok(())
}
