//! The slot's copies for backups, and the rewind of at-least-once connectors, which needs no broker.

use std::time::Duration;

use anyhow::Result;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::backup::{Rewind, SlotCopyError, copy_slot, drop_copy, list_copies, pause, rewind_slot};
use pillion_cdc::preflight::Check;
use pillion_cdc::{Connector, ConnectorConfig, Delivery, SourceMode, State};
use pillion_test_postgres::Server;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{Running, config, confirmed_flush, id, ids, init, insert, publish_up_to, start, until, until_true};

const HISTORY: &str = "1a2b3c4d";

fn at_least_once(server: &Server) -> Connector {
    Connector::new(ConnectorConfig { delivery: Delivery::AtLeastOnce, ..config(server) })
}

async fn stream(config: &Connector) -> (Running, Recorder) {
    let recorder = Recorder::idempotent();
    let running = start(config.clone(), &recorder);
    running.until_streaming().await;
    (running, recorder)
}

async fn published_up_to(server: &Server, number: u64) -> Result<Vec<String>> {
    let recorder = Recorder::idempotent();
    publish_up_to(at_least_once(server), &recorder, number).await?;
    Ok(ids(&recorder))
}

#[tokio::test]
async fn a_rewind_replays_exactly_the_events_after_the_cut_and_can_be_repeated() -> Result<()> {
    for server in [Server::start().await?, Server::start_version(18, &[]).await?] {
        let (config, client) = (at_least_once(&server), server.connect().await?);
        let (running, recorder) = stream(&config).await;
        let mut copy = copy_slot(&config, HISTORY, 1).await?;
        // The pause is requested in the middle of a transaction, and the next one is waiting.
        recorder.accept(false);
        client.batch_execute("begin").await?;
        insert(&client, "outbox", 1).await?;
        insert(&client, "outbox", 2).await?;
        client.batch_execute("commit").await?;
        insert(&client, "outbox", 3).await?;
        until("the first row", || config.status.snapshot().pending_commit_time_ms > 0).await;
        let (paused, ()) = tokio::join!(pause(&config), async { recorder.accept(true) });
        assert_eq!(ids(&recorder), [1, 2].map(id));
        paused.finish(&mut copy);
        recorder.until_id(&id(3)).await;
        running.stop().await?;

        let copies = [serde_json::from_str(&serde_json::to_string(&copy)?)?];
        let dropped = "select pg_drop_replication_slot('pillion')";
        let recreated = format!("{dropped}; select pg_copy_logical_replication_slot('{}', 'pillion')", copy.name);
        for interrupted in ["", dropped, &recreated] {
            until_true(&client, "select not bool_or(active) from pg_replication_slots").await?;
            client.batch_execute(interrupted).await?;
            assert_eq!(rewind_slot(&config, &copies).await?, Rewind::Complete);
            let no_failover =
                "select from pg_replication_slots s where slot_name = 'pillion' and to_jsonb(s)->>'failover' = 'false'";
            assert!(client.query(no_failover, &[]).await?.is_empty());
            assert_eq!(published_up_to(&server, 3).await?, [id(3)]);
        }
    }
    Ok(())
}

#[tokio::test]
async fn only_the_streaming_process_changes_copies_and_doctor_shows_them() -> Result<()> {
    let server = Server::start_with(&["max_replication_slots=3"]).await?;
    let named = || Connector::new(ConnectorConfig { slot: "s".repeat(63), ..at_least_once(&server).config });
    let (config, rehearsal) = (named(), named());
    let (running, recorder) = stream(&config).await;
    for number in [1, u64::MAX, 1] {
        copy_slot(&config, HISTORY, number).await?;
    }
    let copies = list_copies(&rehearsal).await?;
    assert_eq!(Vec::from_iter(copies.iter().map(|copy| copy.number)), [1, u64::MAX]);
    assert!(list_copies(&Connector::new(ConnectorConfig { slot: "s".repeat(62), ..named().config })).await?.is_empty());
    assert!(matches!(copy_slot(&config, HISTORY, 2).await, Err(SlotCopyError::NoFreeSlot)));
    assert_says(&config, Check::Capacity, Verdict::Passed, "copy for backup 1, retains").await;
    assert_says(&config, Check::Capacity, Verdict::Warning, "no replication slot is free").await;

    assert!(matches!(drop_copy(&config, &config.slot).await, Err(SlotCopyError::NotACopy(_))));
    assert!(matches!(drop_copy(&rehearsal, &copies[0].name).await, Err(SlotCopyError::NotStreaming(_))));
    let _forgotten = pause(&config).await;
    assert!(matches!(rewind_slot(&rehearsal, &[]).await, Err(SlotCopyError::Active { .. })));
    recorder.until_id(&insert(&server.connect().await?, "outbox", 1).await?).await;
    drop_copy(&config, &copies[0].name).await?;
    assert_eq!(list_copies(&config).await?.len(), 1);

    // The status still says that it streams, but another process has the slot.
    running.task.abort();
    let (successor, _) = stream(&rehearsal).await;
    assert!(matches!(copy_slot(&config, HISTORY, 2).await, Err(SlotCopyError::NotStreaming(_))));
    Ok(successor.stop().await?)
}

#[tokio::test]
async fn an_invalidated_or_dropped_copy_is_a_gap_and_the_slot_stays() -> Result<()> {
    let server = Server::start_with(&["max_slot_wal_keep_size=32MB"]).await?;
    let (config, client) = (at_least_once(&server), server.connect().await?);
    let (running, _) = stream(&config).await;
    let copies = [copy_slot(&config, HISTORY, 1).await?];
    running.stop().await?;
    until_true(&client, "select not bool_or(active) from pg_replication_slots").await?;
    assert_eq!(rewind_slot(&config, &copies).await?, Rewind::Complete);
    client.batch_execute("select pg_drop_replication_slot('pillion')").await?;
    assert_says(&config, Check::Capacity, Verdict::Warning, "the slot itself does not exist").await;
    while !list_copies(&config).await?[0].is_lost {
        client.batch_execute("select pg_switch_wal(); checkpoint").await?;
    }
    init(&config).await?;
    assert_says(&config, Check::Capacity, Verdict::Warning, "is invalidated").await;
    let position = confirmed_flush(&client).await?;
    let drop = format!("select pg_drop_replication_slot('{}')", copies[0].name);
    for (statement, cause) in [("", "is invalidated"), (&drop, "is not on this server")] {
        client.batch_execute(statement).await?;
        let outcome = rewind_slot(&config, &copies).await?;
        assert!(
            matches!(&outcome, Rewind::Gap(text) if text.contains(cause) && text.contains("--repair")),
            "{outcome:?}"
        );
    }
    assert_eq!(confirmed_flush(&client).await?, position);
    Ok(())
}

#[tokio::test]
async fn each_server_is_rewound_only_with_its_own_copy() -> Result<()> {
    let (servers, mut copies) = ([Server::start().await?, Server::start_version(18, &[]).await?], Vec::new());
    for server in &servers {
        let config = at_least_once(server);
        let (running, recorder) = stream(&config).await;
        copies.push(copy_slot(&config, HISTORY, 1).await?);
        recorder.until_id(&insert(&server.connect().await?, "outbox", 1).await?).await;
        running.stop().await?;
    }
    let standby = servers[0].standby("standby", &[]).await?;
    let other_database = format!("postgresql://postgres@127.0.0.1:{}/template1", servers[0].port());
    for url in [servers[1].url(), standby.url(), other_database] {
        let mut wrong = Connector::new(ConnectorConfig { postgres: url.parse()?, ..at_least_once(&servers[0]).config });
        assert!(matches!(rewind_slot(&wrong, &copies[..1]).await, Err(SlotCopyError::OtherServer { .. })), "{url}");
        wrong.adopt_slot = true;
        assert!(matches!(rewind_slot(&wrong, &copies[..1]).await?, Rewind::Gap(_)));
    }
    standby.promote().await?;
    assert!(matches!(rewind_slot(&at_least_once(&standby), &copies).await?, Rewind::Gap(_)));
    for server in &servers {
        assert_eq!(rewind_slot(&at_least_once(server), &copies).await?, Rewind::Complete);
        assert_eq!(published_up_to(server, 1).await?, [id(1)]);
    }
    Ok(())
}

#[tokio::test]
async fn a_slot_on_a_standby_is_copied_and_rewound_there() -> Result<()> {
    let primary = Server::start_version(18, &[]).await?;
    init(&config(&primary)).await?;
    let standby = primary.standby("standby", &[]).await?;
    let (writer, reader) = (primary.connect().await?, standby.connect().await?);
    let mut creating =
        std::pin::pin!(reader.batch_execute("select pg_create_logical_replication_slot('pillion', 'pgoutput')"));
    while tokio::time::timeout(Duration::from_millis(50), &mut creating).await.is_err() {
        writer.batch_execute("select pg_log_standby_snapshot(), pg_switch_wal()").await?;
    }
    let config = at_least_once(&standby);
    let (running, recorder) = stream(&config).await;
    let mut copy = copy_slot(&config, HISTORY, 1).await?;
    recorder.until_id(&insert(&writer, "outbox", 1).await?).await;
    pause(&config).await.finish(&mut copy);
    recorder.until_id(&insert(&writer, "outbox", 2).await?).await;
    running.stop().await?;
    assert_eq!(rewind_slot(&config, &[copy]).await?, Rewind::Complete);
    assert_eq!(published_up_to(&standby, 2).await?, [id(2)]);
    Ok(())
}

#[tokio::test]
async fn a_connector_that_cannot_pause_is_rewound_to_its_acknowledged_position() -> Result<()> {
    let server = Server::start().await?;
    let (config, client) = (at_least_once(&server), server.connect().await?);
    let (running, recorder) = stream(&config).await;
    let mut blocked = copy_slot(&config, HISTORY, 1).await?;
    insert(&client, "outbox", 1).await?;
    until("the acknowledgement", || config.status.snapshot().rows_published == 1).await;
    recorder.accept(false);
    insert(&client, "outbox", 2).await?;
    until("the second row", || config.status.snapshot().pending_commit_time_ms > 0).await;
    let (timed_out, outdated) = tokio::join!(pause(&config), pause(&config));
    recorder.accept(true);
    until("the acknowledgement", || config.status.snapshot().rows_published == 2).await;
    timed_out.finish(&mut blocked);
    running.stop().await?;
    let mut stopped = blocked.clone();
    pause(&config).await.finish(&mut stopped);
    outdated.finish(&mut stopped);

    insert(&client, "outbox", 3).await?;
    for (copy, first) in [(blocked, 2), (stopped, 3)] {
        assert_eq!(rewind_slot(&config, &[copy]).await?, Rewind::Complete);
        assert_eq!(published_up_to(&server, 3).await?, Vec::from_iter((first..=3).map(id)));
    }
    Ok(())
}

#[tokio::test]
async fn an_acknowledged_position_counts_only_in_its_leadership_term() -> Result<()> {
    let (server, broker) = (Server::start().await?, TcpListener::bind("127.0.0.1:0").await?);
    let bootstrap_servers = vec![broker.local_addr()?.to_string()];
    let config = Connector::new(ConnectorConfig { bootstrap_servers, ..at_least_once(&server).config });
    // The member only tracks the terms. A connector with a recorder publishes in its place, with the same status.
    config.status.suspend();
    let (leadership, cancelled) = (watch::Sender::new(Some(1)), CancellationToken::new());
    let member = config.clone().run_while_leader("pillion", leadership.subscribe(), cancelled.clone());
    let member = tokio::spawn(member);
    let until_state = async |state| until("the state", || config.status.snapshot().state == state).await;
    until_state(State::Stopped).await;
    let (running, recorder) = stream(&config).await;
    let original = copy_slot(&config, HISTORY, 1).await?;
    recorder.until_id(&insert(&server.connect().await?, "outbox", 1).await?).await;
    until("the acknowledgement", || config.status.snapshot().rows_published == 1).await;
    running.stop().await?;
    let (mut raised, mut copy) = (original.clone(), original.clone());
    pause(&config).await.finish(&mut raised);
    assert_ne!(raised, original);

    let interrupted = pause(&config).await;
    leadership.send_replace(None);
    interrupted.finish(&mut copy);
    until_state(State::Standby).await;
    leadership.send_replace(Some(3));
    until_state(State::Stopped).await;
    pause(&config).await.finish(&mut copy);
    assert_eq!(copy, original);
    cancelled.cancel();
    Ok(member.await??)
}

#[tokio::test]
async fn a_polling_connector_does_not_resume_beside_the_original() -> Result<()> {
    let server = Server::start().await?;
    let mut config = config(&server);
    config.source_options.mode = SourceMode::Polling;
    let running = start(config.clone(), &Recorder::default());
    running.until_streaming().await;
    config.adopt_slot = true;
    assert!(matches!(rewind_slot(&config.clone().into(), &[]).await, Err(SlotCopyError::Polled { .. })));
    running.stop().await?;
    assert!(gap(&config.into()).await?.contains("--since all"));
    Ok(())
}

#[tokio::test]
async fn a_copy_is_not_charged_for_the_wal_that_the_slot_retains() -> Result<()> {
    let server = Server::start().await?;
    let (config, client, long) = (at_least_once(&server), server.connect().await?, server.connect().await?);
    let (running, recorder) = stream(&config).await;
    long.batch_execute("begin; select pg_logical_emit_message(true, 'filler', repeat('x', 2000000))").await?;
    recorder.until_id(&insert(&client, "outbox", 1).await?).await;
    copy_slot(&config, HISTORY, 1).await?;
    assert!(list_copies(&config).await?[0].retained_bytes < 1_000_000);
    running.stop().await?;
    until_true(&client, "select not bool_or(active) from pg_replication_slots").await?;
    client.batch_execute("select pg_drop_replication_slot('pillion')").await?;
    assert!(list_copies(&config).await?[0].retained_bytes > 2_000_000);
    Ok(())
}

async fn gap(config: &Connector) -> Result<String> {
    let Rewind::Gap(text) = rewind_slot(config, &[]).await? else { anyhow::bail!("there is no gap") };
    Ok(text)
}

#[tokio::test]
async fn the_advice_for_a_gap_begins_with_a_missing_or_invalidated_slot() -> Result<()> {
    let server = Server::start_with(&["max_slot_wal_keep_size=0"]).await?;
    let (config, client) = (at_least_once(&server), server.connect().await?);
    assert!(gap(&config).await?.contains("first create it with `pillion outbox init --apply`. Start once"));
    let mut tables = at_least_once(&server);
    tables.set("capture", "tables")?;
    assert!(gap(&tables).await?.contains("`pillion cdc init --apply`"));
    init(&config).await?;
    let text = gap(&config).await?;
    assert!(text.contains("--since all") && !text.contains("init --apply"), "{text}");
    client.batch_execute(&"select pg_switch_wal(); checkpoint;".repeat(3)).await?;
    let text = gap(&config).await?;
    assert!(text.contains("pg_drop_replication_slot") && text.contains("init --apply"), "{text}");
    Ok(())
}
