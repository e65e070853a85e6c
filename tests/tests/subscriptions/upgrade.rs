//! Migrations from the SQL that each release printed. Release 0.3.0 has the revision of 0.4.0, and 0.1.0 had no such tables.

use anyhow::Result;
use pillion_test_kit::Program;

use crate::scene::{Scene, words};

const EMPTY: &str = "DROP SCHEMA public CASCADE; DROP SCHEMA IF EXISTS pillion CASCADE;
    CREATE ROLE worker; CREATE ROLE relay LOGIN REPLICATION; CREATE ROLE billing LOGIN;
    ALTER DATABASE postgres OWNER TO billing; CREATE SCHEMA public AUTHORIZATION billing;
    ALTER DEFAULT PRIVILEGES FOR ROLE billing REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC";
const RELEASE_0_2: &str = concat!(include_str!("release-0.2.0-outbox.sql"), include_str!("release-0.2.0.sql"));
const RELEASE_0_4: &str = concat!(include_str!("release-0.4.0-outbox.sql"), include_str!("release-0.4.0.sql"));
/// This and the next are the output of `pillion init` and `pillion setup --role relay --worker-role worker --only migration`.
const RELEASE_0_5: &str = include_str!("release-0.5.0.sql");
const RELEASE_0_6: &str = include_str!("release-0.6.0.sql");
const WAITING: &str = "SELECT payload, attempts, error FROM received_events ORDER BY seq";
const REVISIONS: &str = "SELECT DISTINCT coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)'), '1')
    FROM pg_proc WHERE proname IN ('received_events_take', 'received_events_fail', 'received_events_deliver')";

/// A database in which the service has run a release's SQL. The event a1 is failing, and a2 and b1 are waiting.
async fn released(sql: &str, schema: &str) -> Result<Scene> {
    let scene = Scene::start().await?;
    let events = "INSERT INTO received_events (payload, lane, type, topic, partition, record_offset)
        VALUES ('a1', 1, 'Placed', 'orders', 0, 0), ('a2', 1, 'Placed', 'orders', 0, 1), ('b1', 2, 'Placed', 'orders', 0, 2);
        SELECT received_events_fail(1, 'no stock') FROM generate_series(1, 10)";
    scene
        .database
        .batch_execute(&format!("{EMPTY}; SET ROLE billing; {sql}; SET search_path = {schema}; {events}"))
        .await?;
    Ok(scene)
}

fn subscribe_as(scene: &Scene, role: &str) -> Result<Program> {
    scene.subscribe(&[&format!("postgres.url={}", scene.url_of(role))])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_migrates_every_release_with_its_waiting_failing_and_scheduled_events() -> Result<()> {
    for (sql, schema, publication) in [
        (RELEASE_0_2, "public", "pillion_outbox"),
        (RELEASE_0_4, "public", "pillion_outbox"),
        (RELEASE_0_5, "pillion", "pillion_outbox_app"),
        (RELEASE_0_6, "pillion", "pillion_outbox_app"),
    ] {
        let scene = released(sql, schema).await?;
        let schedule = "INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
            VALUES (gen_random_uuid(), 'order', 'c', 'Placed', '7', now() + interval '1 day')";
        scene.database.batch_execute(schedule).await?;
        let connector = [
            format!("postgres.url={}", scene.url_of("billing")),
            format!("postgres.replication.url={}", scene.url_of("relay")),
            format!("table.include.list={schema}.outbox"),
            format!("schedule.table={schema}.scheduled_events"),
            format!("publication.name={publication}"),
            "route.topic.replacement=orders".to_owned(),
        ];
        let subscription = [&*connector[0], &format!("table={schema}.received_events")];
        scene
            .database
            .batch_execute("RESET ROLE; SELECT pg_create_logical_replication_slot('pillion', 'pgoutput')")
            .await?;
        let _running = scene.configured("cdc", &subscription).arg("--adopt-slot").set(&connector).spawn()?;
        scene.until(REVISIONS, "10").await?;
        scene.database.batch_execute("UPDATE scheduled_events SET deliver_at = now()").await?;
        scene.until(WAITING, "a1 10 no stock a2 0 - b1 0 - 7 0 -").await?;

        let owners = "SELECT relowner::regrole FROM pg_class WHERE relname ~ '^received_events'
            UNION SELECT proowner::regrole FROM pg_proc WHERE proname ~ '^received_events'";
        assert_eq!(words(&scene.database, owners).await?, "billing");
        scene.database.batch_execute("SET ROLE worker; SELECT received_events_request('{Placed}')").await?;
        assert_eq!(scene.handle("Placed").await?, "b1 7");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_types_of_release_0_5_are_migrated_with_their_events() -> Result<()> {
    let scene = released(RELEASE_0_5, "pillion").await?;
    scene.produce("x1:Placed x2:Placed x3:Placed c1#7:Viewed d1#8:Paid d2#9:Placed e1#10:Seen f1#11:Spam").await?;
    // The handler of Paid is missing, Viewed has never had one, Seen has reached the limit, and Spam was ignored.
    let types = "INSERT INTO received_events (id, payload, key, lane, type, topic, partition, record_offset)
        SELECT offset_ + 4, payload, left(payload, 1), ('x' || left(encode(sha256(
            int4send(6) || 'orders'::bytea || int4send(1) || left(payload, 1)::bytea), 'hex'), 16))::bit(64)::bigint, type, 'orders', 0, offset_
        FROM (VALUES (3, 'c1', 'Viewed'), (4, 'd1', 'Paid'), (5, 'd2', 'Placed'), (6, 'e1', 'Seen'), (7, 'f1', 'Spam')) e (offset_, payload, type);
        INSERT INTO received_events_types (name, requested_at, ignored_by)
        VALUES ('Paid', now() - interval '1 hour', NULL), ('Seen', NULL, 'limit'), ('Spam', NULL, 'command');
        INSERT INTO received_events_workers VALUES (true, now() - interval '1 hour', now() - interval '5 seconds');
        INSERT INTO received_events_failures (seq, error) VALUES (3, 'reported late');
        SELECT received_events_request('{Placed}')";
    scene.database.batch_execute(types).await?;
    assert_eq!(words(&scene.database, "SELECT payload FROM received_events_aside ORDER BY seq").await?, "c1 d1");

    let table = "--table pillion.received_events";
    scene.command(&format!("init billing {table} --apply")).succeed().await?;
    assert_eq!(words(&scene.database, WAITING).await?, "a1 10 no stock a2 0 - b1 1 reported late c1 0 - d1 0 - d2 0 -");
    assert_eq!(scene.handle("Placed").await?, "b1");
    let _running = scene.subscribe(&["table=pillion.received_events", "auto.offset.reset=latest"])?;
    scene.until("SELECT payload FROM received_events ORDER BY seq", "a1 a2 d1 d2").await?;

    let messages = scene.request("Placed,Paid,Viewed,Seen,Spam").await?;
    assert!(messages.contains("--ignored --type Seen") && messages.contains("--ignored --type Spam"), "{messages}");
    scene.until_received("a1 a2 c1 d1 d2").await?;
    scene.command(&format!("redeliver billing {table} --ignored --yes")).succeed().await?;
    assert_eq!(scene.handle("Placed,Paid,Viewed,Seen,Spam").await?, "c1 d1 d2 e1 f1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_role_of_release_0_5_can_report_every_outcome_and_a_failure_without_a_reason_stays_one() -> Result<()>
{
    let scene = released(RELEASE_0_5, "pillion").await?;
    scene.database.batch_execute("UPDATE received_events SET error = NULL").await?;
    let command = |line: &str| scene.command(&format!("{line} billing --table pillion.received_events"));
    command("init --apply").succeed().await?;
    let queue = command("failing --json").json().await?;
    assert!(queue["failing"] == 1 && queue["postponed"] == 0, "{queue}");

    scene
        .database
        .batch_execute("SET ROLE worker; SELECT received_events_heartbeat('{Placed}', 3, '{Viewed}')")
        .await?;
    let session =
        scene.database.query_one("SELECT * FROM received_events_session('{Placed}', '{5}', 60, 1)", &[]).await?;
    assert!(words(&scene.database, session.get("take_sql")).await?.contains("b1"));
    scene.database.batch_execute(session.get("commit_sql")).await?;
    for outcome in ["postponed", "paused", "failed", "discarded"] {
        let report = format!("SELECT received_events_report('{{1}}', NULL, '{outcome}', 'sold out', 60)");
        assert_eq!(words(&scene.database, &report).await?, "t", "{outcome}");
    }
    assert_eq!(words(&scene.database, WAITING).await?, "a2 0 -");
    assert_eq!(command("discarded --json").json().await?["discardedEvents"][0]["reason"], "sold out");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_event_of_an_earlier_release_keeps_its_failures_and_has_an_unknown_past() -> Result<()> {
    for (sql, schema) in [(RELEASE_0_2, "public"), (RELEASE_0_5, "pillion")] {
        let scene = released(sql, schema).await?;
        scene.command(&format!("init billing --table {schema}.received_events --apply")).succeed().await?;
        let histories = "SELECT record_offset, failures, was_handled FROM received_events_history ORDER BY 1";
        assert_eq!(words(&scene.database, histories).await?, "0 10 -");

        let outcomes =
            "INSERT INTO received_events (payload, topic, partition, record_offset) VALUES ('c1', 'orders', 0, 3);
            SET ROLE worker; SELECT received_events_fail(3, 'declined');
            SELECT received_events_discard(array_agg(seq), 'given up') FROM received_events";
        scene.database.batch_execute(outcomes).await?;
        assert_eq!(words(&scene.database, histories).await?, "0 10 - 1 0 - 2 1 - 3 0 f");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_table_with_the_name_of_a_new_one_is_reported_and_never_adopted() -> Result<()> {
    for (owner, suffix) in [("billing", "history"), ("relay", "undone")] {
        let scene = released(RELEASE_0_4, "public").await?;
        let table = format!("received_events_{suffix}");
        let create =
            format!("RESET ROLE; CREATE TABLE {table} (stored_at timestamptz); ALTER TABLE {table} OWNER TO {owner}");
        scene.database.batch_execute(&create).await?;
        let reason = format!("{table}\", but a table that it has not created has that name");
        let running = subscribe_as(&scene, "billing")?;
        running.log_with("a table that it has not created").await?;
        assert!(!running.log().contains("earlier release"), "{}", running.log());
        let refusal = scene.command("init billing --apply").fail().await?;
        assert!(refusal.contains(&reason), "{refusal}");
        assert_eq!(words(&scene.database, &format!("SELECT obj_description('{table}'::regclass)")).await?, "-");

        scene.database.batch_execute(&format!("ALTER TABLE {table} RENAME TO own")).await?;
        scene.until(REVISIONS, "10").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_waits_for_a_handler_and_loses_nothing_when_it_is_killed() -> Result<()> {
    let scene = released(RELEASE_0_2, "public").await?;
    let (worker, take) = (scene.postgres.connect().await?, "SELECT payload FROM received_events_take()");
    assert_eq!(words(&worker, &format!("SET ROLE worker; BEGIN; {take}")).await?, "b1");

    let mut running = subscribe_as(&scene, "billing")?;
    scene.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "1").await?;
    running.kill().await?;
    let sessions = "RESET ROLE; SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name LIKE 'pillion%'";
    scene.until(sessions, "0").await?;
    scene.until(REVISIONS, "1").await?;

    let _running = subscribe_as(&scene, "billing")?;
    scene.produce("c1").await?;
    scene.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "1").await?;
    worker.batch_execute("COMMIT").await?;
    scene.until(WAITING, "a1 10 no stock a2 0 - c1 0 -").await?;
    assert_eq!(words(&worker, &format!("{take}; {take}")).await?, "c1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_login_waits_for_the_command_that_it_names() -> Result<()> {
    let scene = released(RELEASE_0_4, "public").await?;
    let running = subscribe_as(&scene, "relay")?;
    scene.produce("c1").await?;
    running.log_with("has the SQL of an earlier release").await?;
    scene.until_received("a1 a2 b1").await?;
    assert!(running.log().contains("`pillion subscription init billing --apply`"), "{}", running.log());
    scene.command("init billing --apply").succeed().await?;
    scene.until_received("a1 a2 b1 c1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_sql_is_refused_and_kept() -> Result<()> {
    let scene = Scene::start().await?;
    let printed = scene.command("init billing").succeed().await?;
    // The prefix 99 makes a later revision of any current one.
    scene
        .database
        .batch_execute(&printed.replace("revision CONSTANT integer := ", "revision CONSTANT integer := 99"))
        .await?;
    assert!(format!("{:?}", scene.database.batch_execute(&printed).await).contains("newer version"));
    assert!(scene.command("init billing --apply").fail().await?.contains("newer version"));
    scene.subscribe(&["auto.init=true"])?.log_with("newer version").await?;
    scene.until("SELECT count(*) FROM pg_proc WHERE prosrc ~ 'integer := 99'", "3").await
}
