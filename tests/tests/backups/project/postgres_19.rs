//! PostgreSQL 19, which decodes its WAL while it has a logical slot, even with `wal_level = replica`.

use anyhow::Result;
use pillion_test_postgres::Server;

use super::{Project, TEN_SLOTS, until_healthy, until_problems, with_databases};
use crate::scene::until;

async fn project() -> Result<Project> {
    let server = Server::start_version(19, &[TEN_SLOTS, "wal_level=replica", "fsync=off"]).await?;
    let project = Project::generate(with_databases(server).await?, "").await?;
    let summary = project.setup().succeed().await?;
    assert!(!summary.contains("wal_level"), "{summary}");
    Ok(project)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_wal_level_needs_no_restart_even_after_the_last_slot_is_lost() -> Result<()> {
    let project = project().await?;
    let running = project.run_with_history().await?;
    project.command("doctor").succeed().await?;
    project.stop(running).await?;
    project.drop_slots().await?;
    until(&project.orders().await?, "SELECT current_setting('effective_wal_level') = 'replica'").await?;
    project.send(4..=5).await?;

    let running = project.run().await?;
    project.send(6..=6).await?;
    project.assert_delivered(&running, 6).await?;
    until_healthy(&running).await?;
    for line in ["status", "doctor", "outbox audit", "backup now"] {
        project.command(line).succeed().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repacked_outbox_repeats_no_event_in_the_stream_or_in_a_recovery() -> Result<()> {
    for repack in ["REPACK pillion.outbox", "REPACK (CONCURRENTLY) pillion.outbox"] {
        let project = project().await?;
        let running = project.run_with_history().await?;
        project.execute(repack).await?;
        project.send(4..=4).await?;
        project.assert_delivered(&running, 4).await?;
        project.stop(running).await?;

        project.drop_slots().await?;
        project.send(5..=6).await?;
        project.execute(repack).await?;
        project.send(7..=7).await?;
        project.assert_delivered(&project.run().await?, 7).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publication_of_all_tables_except_the_outbox_is_reported() -> Result<()> {
    let project = project().await?;
    project.stop(project.run_with_history().await?).await?;
    project.execute("CREATE PUBLICATION others FOR ALL TABLES EXCEPT (TABLE pillion.outbox)").await?;
    project.edit(
        "machine.toml",
        "log.min.free.bytes = 0\n",
        "log.min.free.bytes = 0\nconnector.orders.publication.name = 'others'\n",
    )?;
    let running = project.run().await?;
    until_problems(&running, |list| list.contains("connector-failed") && list.contains("EXCEPT")).await.map(drop)
}
