//! The example workers, through PgBouncer. Each gets a handler that ignores an SQL error, and one whose error has a NUL.
//!
//! They run in another schema, without OpenTelemetry and without the outbox's column default.
//! tests/tracing/workers.py checks their spans.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use anyhow::{Context, Result};
use pillion_client::{Compression, ProducerRecord};
use pillion_test_kit::{Program, succeed, tool};
use pillion_test_postgres::PgBouncer;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::scene::{Scene, header, record};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PLACEHOLDER: &str = "// Your code goes here.";
/// Key 3 fails at its commit, 4 loses its connection, and 6 and 7 wait for the test's locks.
const TABLES: &str = "
    ALTER DATABASE postgres SET default_transaction_isolation = serializable;
    CREATE TABLE outbox (n serial, id uuid, aggregatetype text, aggregateid text, type text, payload jsonb, tracingspancontext text);
    CREATE FUNCTION misbehave() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        ASSERT current_setting('transaction_isolation') = 'read committed';
        ASSERT NEW.aggregateid <> '3' OR TG_WHEN = 'BEFORE';
        PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60) WHERE NEW.aggregateid = '4';
        PERFORM pg_advisory_xact_lock(NEW.aggregateid::int);
        RETURN NEW;
    END $$;
    CREATE TRIGGER early BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION misbehave();
    CREATE CONSTRAINT TRIGGER late AFTER INSERT ON outbox INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION misbehave();
    SELECT pg_advisory_lock(6), pg_advisory_lock(7)";
const PYTHON_FAULTS: &str = r#"
import contextlib
class Raw(Exception):
    def __repr__(self): return "a\0b"
def is_faulty(execute, event):
    if event["key"] == "1": raise Raw()
    with contextlib.suppress(Exception): event["key"] == "2" and execute("SELECT 1 / 0")
    return event["key"] == "2"
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads psycopg: make test-all"]
async fn the_python_worker() -> Result<()> {
    let source = include_str!("../../../examples/sql-saga/events.py");
    let faulty = source.replace("# Your code goes here.", "if is_faulty(db.execute, event): return");
    check("worker.py", [PYTHON_FAULTS, &faulty].concat()).await
}

/// The worker and the SQL of release 0.4.0 are replaced one after the other, and the worker is rolled back, under load.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads psycopg: make test-all"]
async fn the_python_worker_of_the_last_release() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let old = build(&folder, "old.py", include_str!("release-0.4.0-events.py.txt")).await?;
    let new = build(&folder, "new.py", include_str!("../../../examples/sql-saga/events.py")).await?;
    let scene = Scene::start().await?;
    let tables = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE ROLE worker; CREATE ROLE relay;
        CREATE TABLE outbox (n serial, id uuid, aggregatetype text, aggregateid text, type text, payload jsonb, tracingspancontext text)";
    scene.database.batch_execute(&format!("{tables}; {}", include_str!("release-0.4.0.sql"))).await?;
    let _running = scene.subscribe(&[])?;
    let pooler = PgBouncer::start(&scene.postgres).await?;

    let sent = AtomicU32::new(0);
    let is_done = AtomicBool::new(false);
    let load = async {
        while !is_done.load(Relaxed) {
            let number = sent.fetch_add(1, Relaxed);
            let words = (1..10).map(|key| format!("{key}{number:06}:OrderPlaced {key}:OrderViewed"));
            scene.produce(&Vec::from_iter(words).join(" ")).await?;
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
        anyhow::Ok(())
    };
    let until_progress = || async {
        let handled = format!("SELECT count(*) >= 9 * {} FROM outbox", sent.load(Relaxed) + 5);
        scene.until(&handled, "t").await
    };
    let deployment = async {
        let mut released = start("old", &old, &pooler)?;
        until_progress().await?;
        scene.command("init billing --apply").succeed().await?;
        until_progress().await?;
        let mut current = start("new", &new, &pooler)?;
        until_progress().await?;
        released.terminate().await?;
        scene.until("SELECT count(*) > 0 FROM received_events_aside", "t").await?;
        until_progress().await?;
        current.terminate().await?;
        is_done.store(true, Relaxed);
        start("old", &old, &pooler)
    };
    let ((), _released) = tokio::try_join!(load, deployment)?;

    let effects = "SELECT count(*), count(*) FILTER (WHERE payload::int % 1000000 <> number), (SELECT count(*) FROM received_events_aside)
        FROM (SELECT payload, row_number() OVER (PARTITION BY aggregateid ORDER BY n) - 1 AS number FROM outbox) e";
    scene.until(effects, &format!("{} 0 0", 9 * sent.load(Relaxed))).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads Django: make test-all"]
async fn the_django_worker() -> Result<()> {
    let source = include_str!("../../../examples/workers/handle_events.py");
    let main = "import django, dj_database_url\n\
        django.conf.settings.configure(DATABASES={'default': dj_database_url.config()})\n\
        django.setup(); django.core.management.call_command(Command())";
    check(
        "worker.py",
        source.replace("# Your code goes here.", "if is_faulty(query, event): return") + PYTHON_FAULTS + main,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads node-postgres: make test-workers"]
async fn the_node_worker() -> Result<()> {
    let faults = r#"if (event.key === "1") throw new Error("a\0b");
        if (event.key === "2") return db.query("SELECT 1 / 0").catch(() => {});"#;
    check("worker.mjs", include_str!("../../../examples/workers/worker.mjs").replace(PLACEHOLDER, faults)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads pgx: make test-workers"]
async fn the_go_worker() -> Result<()> {
    let faults = r#"if *event.Key == "1" { panic("a\x00\xffb") }
        if *event.Key == "2" { tx.Exec(ctx, "SELECT 1 / 0"); return nil }"#;
    check("worker.go", include_str!("../../../examples/workers/worker.go").replace(PLACEHOLDER, faults)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads the JDBC driver: make test-workers"]
async fn the_java_worker() -> Result<()> {
    let faults = r#"if (event.key().equals("1")) throw new Exception("a\0b");
        if (event.key().equals("2")) try { execute(db, "SELECT 1 / 0"); } catch (SQLException ignored) { return; }"#;
    check("Worker.java", include_str!("../../../examples/workers/Worker.java").replace(PLACEHOLDER, faults)).await
}

/// The worker waits for the setup, keeps the events of other types, and requests its types also while a handler hangs.
async fn check_event_types(name: &str, command: &str) -> Result<()> {
    let scene = Scene::start().await?;
    let roles = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE ROLE worker; CREATE ROLE relay";
    scene.database.batch_execute(&format!("{roles}; {}; {TABLES}", include_str!("release-0.4.0.sql"))).await?;
    let _running = scene.subscribe(&[])?;
    scene.produce("50:OrderRefunded 51:OrderPlaced 52 60:OrderPlaced").await?;
    scene.until_received("50 51 52 60").await?;
    let pooler = PgBouncer::start(&scene.postgres).await?;
    let worker = start(name, command, &pooler)?;
    let outcome = async {
        worker.log_with("run `pillion setup --apply`").await?;
        let ignored =
            "INSERT INTO received_events_types (name, ignored_by, ignored) VALUES ('OrderPlaced', 'limit', 3);
            SELECT setval('received_events_take_time', 0)";
        scene.database.batch_execute(&format!("{}; {ignored}", scene.command("init billing").succeed().await?)).await?;
        worker.log_with("pillion subscription redeliver billing --ignored --type OrderPlaced").await?;
        scene.until("SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", "6").await?;
        let places = "SELECT payload FROM outbox; SELECT payload FROM received_events_aside ORDER BY seq";
        scene.until(places, "51 50 52").await?;

        scene.database.batch_execute("UPDATE received_events_types SET requested_at = NULL").await?;
        scene.until("SELECT name FROM received_events_types WHERE requested_at IS NOT NULL", "OrderPlaced").await
    };
    outcome.await.with_context(|| worker.log())
}

/// Returns the worker's command.
async fn build(folder: &TempDir, name: &str, source: &str) -> Result<String> {
    std::fs::write(folder.path().join(name), source.replacen(r#"= "pillion""#, r#"= "public""#, 1))?;
    let build = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/subscriptions/build_worker.sh");
    succeed(tool(build).arg(folder.path().join(name))).await
}

/// `command` has one word per line.
fn start(name: &str, command: &str, pooler: &PgBouncer) -> Result<Program> {
    let mut program = tool("env");
    let jdbc = format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres", pooler.port());
    program.args(command.lines()).env("DATABASE_URL", pooler.url()).env("JDBC_DATABASE_URL", jdbc);
    Program::start_silent(name, program)
}

async fn check(name: &str, source: String) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let words = build(&folder, name, &source).await?;
    check_event_types(name, &words).await?;
    let mut scene = Scene::start().await?;
    let headers = vec![
        header("traceparent", format!("00-{TRACE}-00f067aa0ba902b7-01").as_bytes()),
        header("type", b"OrderPlaced"),
    ];
    let payloads = "10 11 20 30 40 50 51 60 61 70 71";
    let records = payloads.split(' ').map(|word| ProducerRecord { headers: headers.clone(), ..record(word) });
    scene.send(records.collect(), Compression::None).await?;
    // Without pillion, only the worker can record a failure.
    let mut running = scene.subscribe(&[])?;
    scene.until_received(payloads).await?;
    running.terminate().await?;
    scene.database.batch_execute(TABLES).await?;
    let pooler = PgBouncer::start(&scene.postgres).await?;
    let start = || start(name, &words, &pooler);
    let mut worker = start()?;
    let outcome = async {
        let awaited = "SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
        scene.until(awaited, "6").await?;
        scene.until("SELECT payload FROM received_events WHERE attempts > 0 ORDER BY seq", "10 20 30 40").await?;
        worker.kill().await?;
        scene.database.batch_execute("SELECT pg_advisory_unlock(6)").await?;
        worker = start()?;
        scene.until(awaited, "7").await?;
        scene.database.batch_execute("CHECKPOINT").await?;
        scene.postgres.stop_immediately().await?;
        scene.postgres.restart().await?;
        scene.database = scene.postgres.connect().await?;
        scene.until_received("10 11 20 30 40").await?;
        let effects =
            format!("SELECT payload FROM outbox WHERE tracingspancontext ~ '{TRACE}' ORDER BY aggregateid, n");
        scene.until(&effects, "50 51 60 61 70 71").await?;
        worker.signal(Signal::TERM)?;
        // The JVM reports the signal even after its shutdown hooks.
        anyhow::ensure!(matches!(worker.ended().await?.code(), Some(0 | 143)), "the worker did not stop cleanly");
        Ok(())
    };
    outcome.await.with_context(|| worker.log())
}
