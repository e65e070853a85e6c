//! A replicating connector through promotions.

use std::time::{Duration, Instant};

use anyhow::Result;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_test_postgres::Server;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{config, id, ids, init, insert, publish_up_to, start, until_true};

#[tokio::test]
async fn a_clean_switchover_needs_no_operator() -> Result<()> {
    let (mut primary, recorder) = (Server::start_version(18, &[]).await?, Recorder::default());
    // The worker keeps its copy of the slot until the original has caught up with it. pg_sync_replication_slots() starts
    // again at each call, from a position that a slot with new rows reaches only by chance.
    let standby = primary.standby("standby", &["sync_replication_slots=on"]).await?;
    let (old, new) = (primary.connect().await?, standby.connect().await?);
    until_true(&old, "select active from pg_replication_slots where slot_name = 'standby'").await?;
    let hosts = format!("postgresql://postgres@127.0.0.1:{},127.0.0.1:{}/postgres", standby.port(), primary.port());
    let config = ConnectorConfig { postgres: hosts.parse()?, ..config(&primary) };
    let running = start(config.clone(), &recorder);
    running.until_streaming().await;
    assert_says(&config, Check::Settings, Verdict::Warning, "synchronized_standby_slots is empty").await;
    let is_synced = "select from pg_replication_slots where synced and not temporary";
    let (mut last, deadline) = (0, Instant::now() + Duration::from_secs(120));
    while new.query(is_synced, &[]).await?.is_empty() {
        last += 1;
        assert!(Instant::now() < deadline, "the slot is not synchronized:\n{}", standby.log());
        insert(&old, "outbox", last).await?;
        old.batch_execute("select pg_log_standby_snapshot()").await?;
        recorder.until_id(&id(last)).await;
        standby.catch_up_with(&primary).await?;
    }
    insert(&old, "outbox", last + 1).await?;
    primary.stop().await?;
    standby.promote().await?;
    insert(&new, "outbox", last + 2).await?;
    recorder.until_id(&id(last + 2)).await;
    assert_eq!(ids(&recorder), (1..=last + 2).map(id).collect::<Vec<_>>());
    running.stop().await?;

    // The former primary returns with its slot, which is not read and is then dropped.
    primary.follow_with_slots(&standby, "former", &[]).await?;
    let misdirected = crate::config(&primary);
    let waiting = start(misdirected.clone(), &recorder);
    while !format!("{:?}", waiting.status.snapshot()).contains("the server is now a standby") {
        assert!(Instant::now() < deadline, "{:?}", waiting.status.snapshot());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    waiting.stop().await?;
    let running = start(config, &recorder);
    until_true(&primary.connect().await?, "select count(*) = 0 from pg_replication_slots where slot_name = 'pillion'")
        .await?;
    insert(&new, "outbox", last + 3).await?;
    recorder.until_id(&id(last + 3)).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn progress_has_the_new_timeline_when_a_standby_is_promoted_under_the_stream() -> Result<()> {
    let (mut primary, recorder) = (Server::start_version(18, &[]).await?, Recorder::default());
    init(&config(&primary)).await?;
    let standby = primary.standby("standby", &[]).await?;
    let (old, new) = (primary.connect().await?, standby.connect().await?);
    let mut creating =
        std::pin::pin!(new.batch_execute("select pg_create_logical_replication_slot('pillion', 'pgoutput')"));
    while tokio::time::timeout(Duration::from_millis(50), &mut creating).await.is_err() {
        old.batch_execute("select pg_log_standby_snapshot(), pg_switch_wal()").await?;
    }
    let running = start(ConnectorConfig { adopt_slot: true, ..config(&standby) }, &recorder);
    insert(&old, "outbox", 1).await?;
    recorder.until_id(&id(1)).await;
    primary.stop().await?;
    standby.promote().await?;
    insert(&new, "outbox", 2).await?;
    recorder.until_id(&id(2)).await;
    assert_eq!(recorder.progress().unwrap().timeline, 2);
    running.stop().await?;
    insert(&new, "outbox", 3).await?;
    publish_up_to(config(&standby), &recorder, 3).await?;
    assert_eq!(ids(&recorder), [1, 2, 3].map(id));
    Ok(())
}
