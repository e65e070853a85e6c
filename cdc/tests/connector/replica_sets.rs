//! A replica set's row in PostgreSQL, and connectors that follow the set's leadership.

use std::time::Duration;

use anyhow::{Context, Result};
use pillion_cdc::{
    Connector, ConnectorConfig, ReplicaSetRow, ReplicaSetTable, ServerHistory, SourceMode, State, Status,
};
use pillion_test_postgres::{PgBouncer, Server};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::{Running, config, init, until};

const SECRET: &str = "hunter2";

fn table(url: &str, name: &str) -> ReplicaSetTable {
    ReplicaSetTable::new(url.parse().unwrap(), name)
}

fn row(version: i64, server: ServerHistory) -> ReplicaSetRow {
    ReplicaSetRow { version, server, document: format!(r#"{{"secret":"{SECRET}","it's":"\\{version}"}}"#) }
}

/// Reads as a member does: again and again, giving up on each call after a while.
async fn eventually_read(table: &ReplicaSetTable) -> (ServerHistory, Option<ReplicaSetRow>) {
    let (deadline, mut interval) =
        (Instant::now() + Duration::from_secs(60), tokio::time::interval(Duration::from_millis(20)));
    loop {
        match timeout(Duration::from_secs(1), table.read()).await {
            Ok(Ok(reading)) => return reading,
            failure => assert!(Instant::now() < deadline, "{:?}", failure.map(Result::err)),
        }
        interval.tick().await;
    }
}

#[tokio::test]
async fn one_of_several_swaps_wins_and_survives_a_crash() -> Result<()> {
    // An asynchronous commit would stay in memory until the crash.
    let mut server = Server::start_with(&["synchronous_commit=off", "wal_writer_delay=10s"]).await?;
    let members = [(); 3].map(|()| table(&server.url().replace('@', &format!(":{SECRET}@")), "it's"));
    let (history, stored) = members[0].read().await?;
    assert!(stored.is_none() && history.timeline == 1);
    let mut expected = None;
    for round in 1..=5 {
        let rows = [1, 2, 3].map(|member| row(10 * round + member, history));
        let swaps = members.iter().zip(&rows).map(|(member, row)| member.swap(expected, row));
        let written = futures_util::future::try_join_all(swaps).await?;
        let winners: Vec<_> =
            rows.iter().zip(written).filter_map(|(row, is_written)| is_written.then_some(row)).collect();
        assert_eq!(winners.len(), 1, "round {round}");
        assert!(members[1].read().await?.1.as_ref() == Some(winners[0]));
        expected = Some(winners[0].version);
    }
    for other in [ServerHistory { timeline: 2, ..history }, ServerHistory { system_id: -1, ..history }] {
        assert!(!members[0].swap(expected, &row(99, other)).await?);
        assert!(!table(&server.url(), "other").swap(None, &row(1, other)).await?);
    }
    assert!(table(&server.url(), "other").read().await?.1.is_none());
    let other_database = table(&format!("postgresql://postgres@127.0.0.1:{}/template1", server.port()), "it's");
    assert_ne!(other_database.read().await?.0.system_id, history.system_id);

    assert!(members[0].swap(expected, &row(100, history)).await?);
    server.stop_immediately().await?;
    let unknown = members[0].swap(Some(100), &row(101, history)).await.unwrap_err().to_string();
    let unreachable = members[0].read().await.err().context("the server is down")?.to_string();
    assert!(!format!("{unknown} {unreachable}").contains(SECRET), "{unknown} {unreachable}");
    server.restart().await?;
    assert!(eventually_read(&members[0]).await == (history, Some(row(100, history))));
    Ok(())
}

#[tokio::test]
async fn an_ordinary_role_creates_the_table_and_no_other_role_or_log_sees_the_secret() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    let roles = r#"create role member login; create role "a reader"; revoke create on schema public from public;
        alter default privileges for role member grant select on tables to "a reader", public"#;
    client.batch_execute(roles).await?;
    let member = table(&server.url().replace("postgres@", "member@"), "pillion");
    let history = member.read().await?.0;
    let refusal = member.swap(None, &row(1, history)).await.unwrap_err().to_string();
    assert!(refusal.contains("needs CREATE on the schema public"), "{refusal}");
    assert!(member.check_privileges().await.is_err());
    client.batch_execute("grant create on schema public to member").await?;
    member.check_privileges().await?;
    assert!(member.swap(None, &row(1, history)).await?);
    member.check_privileges().await?;
    let may_read = "select has_table_privilege('a reader', 'pillion_replica_sets', 'select')";
    assert!(!client.query_one(may_read, &[]).await?.get::<_, bool>(0));

    client.batch_execute("begin; select from pillion_replica_sets for update").await?;
    let blocked = member.swap(Some(1), &row(2, history)).await.unwrap_err().to_string();
    assert!(blocked.contains("lock timeout"), "{blocked}");
    assert!(!server.log().contains(SECRET));
    client
        .batch_execute("alter table pillion_replica_sets enable row level security, force row level security; commit")
        .await?;
    let hidden = member.read().await.err().context("a hidden row is not a missing row")?.to_string();
    assert!(hidden.contains("row-level security"), "{hidden}");
    Ok(())
}

#[tokio::test]
async fn a_standby_is_refused_until_it_is_promoted_and_a_silent_host_is_skipped() -> Result<()> {
    let mut primary = Server::start().await?;
    let standby = primary.standby("standby", &[]).await?;
    let silent = TcpListener::bind("127.0.0.1:0").await?;
    let hosts = format!("{},127.0.0.1:{},127.0.0.1:{}", silent.local_addr()?, standby.port(), primary.port());
    let member = table(&format!("postgresql://postgres@{hosts}/postgres?connect_timeout=2"), "pillion");
    let old = eventually_read(&member).await.0;
    assert!(member.swap(None, &row(1, old)).await?);
    standby.catch_up_with(&primary).await?;
    let on_standby = table(&standby.url(), "pillion");
    let refusal = on_standby.read().await.err().context("a standby may have an old row")?.to_string();
    assert!(refusal.contains("is a standby"), "{refusal}");
    assert!(on_standby.swap(Some(1), &row(2, old)).await.is_err());

    primary.stop().await?;
    standby.promote().await?;
    let (new, stored) = eventually_read(&member).await;
    assert_eq!(new, ServerHistory { timeline: 2, ..old });
    assert!(stored == Some(row(1, old)));
    assert!(!member.swap(Some(1), &row(2, old)).await?);
    assert!(member.swap(Some(1), &row(2, new)).await?);
    Ok(())
}

#[tokio::test]
async fn a_promotion_is_seen_before_its_checkpoint_without_wal_functions_and_the_old_row_can_be_amended() -> Result<()>
{
    let primary = Server::start_with(&["wal_level=replica", "checkpoint_timeout=1d"]).await?;
    let standby = primary.standby("standby", &[]).await?;
    // The checkpoint after the promotion takes minutes to write these pages.
    let setup = "create role member login; grant create on schema public to member;
        revoke execute on function pg_current_wal_lsn, pg_walfile_name from public;
        create table ballast as select repeat('x', 1000) from generate_series(1, 10000)";
    primary.connect().await?.batch_execute(setup).await?;
    let [before, after] = [&primary, &standby].map(|it| table(&it.url().replace("postgres@", "member@"), "pillion"));
    let old = before.read().await?.0;
    assert!(before.swap(None, &row(1, old)).await?);
    standby.catch_up_with(&primary).await?;
    assert!(after.amend(&row(1, old), "notice".to_owned()).await.is_err());

    standby.promote().await?;
    let (client, new) = (standby.connect().await?, ServerHistory { timeline: 2, ..old });
    assert_eq!(after.read().await?.0, new);
    assert_eq!(client.query_one("select timeline_id from pg_control_checkpoint()", &[]).await?.get::<_, i32>(0), 1);
    client.batch_execute("checkpoint").await?;
    assert_eq!(after.read().await?.0, new);

    let amended = ReplicaSetRow { document: "notice".to_owned(), ..row(1, old) };
    let others =
        [ReplicaSetRow { version: 2, ..row(1, old) }, row(1, new), row(1, ServerHistory { system_id: -1, ..old })];
    for other in others.iter().chain([&amended]) {
        assert!(!after.amend(other, "wrong".to_owned()).await?);
    }
    assert!(!table(&standby.url(), "other").amend(&row(1, old), "wrong".to_owned()).await?);
    assert!(after.amend(&row(1, old), amended.document.clone()).await?);
    assert!(after.read().await? == (new, Some(amended)));

    client.batch_execute("revoke execute on function pg_control_recovery from public").await?;
    let refusal = after.read().await.err().context("the timeline is unknown")?.to_string();
    assert!(refusal.contains("EXECUTE on"), "{refusal}");
    Ok(())
}

#[tokio::test]
async fn a_lost_row_is_not_inserted_while_a_restore_may_be_running() -> Result<()> {
    let server = Server::start().await?;
    let (client, member) = (server.connect().await?, table(&server.url(), "pillion"));
    let placeholder = row(0, member.read().await?.0);
    let create =
        "create table pillion_replica_sets (name text, version int8, system_id int8, timeline int8, document text)";
    for (step, reason) in [
        ("drop schema public", "has no tables"),
        ("create schema public; create table part (); alter extension plpgsql add table part", "has no tables"),
        ("create table orders ()", "is missing"),
        (create, "has no primary key"),
    ] {
        client.batch_execute(step).await?;
        for error in [member.reinsert(&placeholder).await.err(), member.read().await.err()] {
            let error = error.context(step)?.to_string();
            assert!(error.contains(reason) && error.contains("pillion cluster repair"), "{error}");
        }
    }
    client.batch_execute("alter table pillion_replica_sets add primary key (name)").await?;
    assert!(member.read().await?.1.is_none() && member.reinsert(&placeholder).await?);

    // No restore follows these drops.
    client.batch_execute("drop table pillion_replica_sets").await?;
    assert!(member.reinsert(&placeholder).await.is_err());
    assert!(eventually_read(&member).await.1.is_none() && member.reinsert(&placeholder).await?);
    client.batch_execute("drop table pillion_replica_sets, orders").await?;
    assert!(member.reinsert(&placeholder).await.is_err());
    table(&server.url(), "pillion").create_table().await?;
    assert!(member.read().await?.1.is_none() && member.reinsert(&placeholder).await?);
    Ok(())
}

#[tokio::test]
async fn a_row_that_the_synchronous_standby_lacks_is_neither_written_nor_read() -> Result<()> {
    let server = Server::start_with(&["synchronous_standby_names=missing", "synchronous_commit=local"]).await?;
    let (client, member) = (server.connect().await?, table(&server.url(), "pillion").awaiting_standbys());
    let history = member.read().await?.0;
    let cancel_waits = async || {
        let mut interval = tokio::time::interval(Duration::from_millis(20));
        let cancel = "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'";
        while client.query(cancel, &[]).await.unwrap().is_empty() {
            interval.tick().await;
        }
    };
    let calls = async {
        let first = row(1, history);
        let (swapped, ()) = tokio::join!(member.swap(None, &first), cancel_waits());
        let (read, ()) = tokio::join!(member.read(), cancel_waits());
        [swapped.err(), read.err()]
    };
    for error in timeout(Duration::from_secs(60), calls).await? {
        assert!(error.context("no standby has the row")?.to_string().contains("synchronous standby"));
    }
    let _standby = server.standby("missing", &[]).await?;
    assert!(eventually_read(&member).await.1 == Some(row(1, history)));
    Ok(())
}

#[tokio::test]
async fn the_row_is_swapped_through_a_connection_pooler() -> Result<()> {
    let server = Server::start().await?;
    let pooler = PgBouncer::start(&server).await?;
    let member = table(&pooler.url(), "pillion").awaiting_standbys();
    let history = member.read().await?.0;
    assert!(member.swap(None, &row(1, history)).await? && member.swap(Some(1), &row(2, history)).await?);
    assert!(!member.swap(Some(1), &row(3, history)).await?);
    assert!(member.read().await?.1 == Some(row(2, history)));
    Ok(())
}

/// Starts a follower's connector. Its broker never responds, so as a leader it holds the slot and waits.
async fn follower(server: &Server, broker: &TcpListener, mode: SourceMode) -> (Running, watch::Sender<Option<i32>>) {
    let bootstrap_servers = vec![broker.local_addr().unwrap().to_string()];
    let mut config = ConnectorConfig { bootstrap_servers, ..config(server) };
    config.source_options.mode = mode;
    let config = Connector::new(config);
    let (leadership, cancelled, status) = (watch::Sender::new(None), CancellationToken::new(), config.status.clone());
    let task = tokio::spawn(config.run_while_leader("pillion", leadership.subscribe(), cancelled.clone()));
    until_state(&status, State::Standby).await;
    (Running { task, cancelled, status }, leadership)
}

async fn until_state(status: &Status, state: State) {
    until(&format!("{state:?}"), || status.snapshot().state == state).await;
}

#[tokio::test]
async fn a_new_leader_takes_the_slot_from_a_deposed_one_that_cannot_take_it_back() -> Result<()> {
    let (server, broker) = (Server::start().await?, TcpListener::bind("127.0.0.1:0").await?);
    let client = server.connect().await?;
    init(&config(&server)).await?;
    for mode in [SourceMode::Polling, SourceMode::Replication] {
        let (old, old_leadership) = follower(&server, &broker, mode).await;
        let (new, new_leadership) = follower(&server, &broker, mode).await;
        old_leadership.send_replace(Some(1));
        until_state(&old.status, State::WaitingForBroker).await;
        new_leadership.send_replace(Some(2));
        until_state(&new.status, State::WaitingForBroker).await;
        if mode == SourceMode::Replication {
            let holder = "select active_pid from pg_replication_slots where slot_name = 'pillion'";
            let successor: i32 = client.query_one(holder, &[]).await?.get(0);
            until_state(&old.status, State::Standby).await;
            assert_eq!(client.query_one(holder, &[]).await?.get::<_, i32>(0), successor);
            new_leadership.send_replace(None);
            until_state(&new.status, State::Standby).await;
            until_state(&old.status, State::WaitingForBroker).await;
        }
        old.stop().await?;
        new.stop().await?;
    }
    Ok(())
}
