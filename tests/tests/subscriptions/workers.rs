//! One list of cases for all five workers, through PgBouncer. `services/README.md` describes the programs that import them.
//!
//! They run in another schema, without OpenTelemetry and without the outbox's column default.
//! tests/tracing/workers.py checks their spans.

use anyhow::{Context, Result, ensure};
use pillion_client::{Compression, ProducerRecord};
use pillion_test_kit::{Program, succeed, tool, wait_for};
use pillion_test_postgres::PgBouncer;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::scene::{Scene, header, record, words};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/subscriptions");
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const RELEASE_0_4_0: &str = concat!(
    "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE ROLE worker; CREATE ROLE relay;",
    include_str!("release-0.4.0.sql")
);
const OUTBOX: &str = "
    CREATE TABLE outbox (n serial, id uuid, aggregatetype text, aggregateid text, type text, payload jsonb, tracingspancontext text);
    CREATE TABLE scheduled_events (LIKE outbox INCLUDING DEFAULTS, deliver_at timestamptz);";
/// Key 3 fails at its commit, 4 loses its connection, and 6 and 7 wait for the test's locks.
const FAULTS: &str = "
    ALTER DATABASE postgres SET default_transaction_isolation = serializable;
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
const AWAITED_LOCKS: &str = "SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted ORDER BY 1";
const REPLIES: &str = "SELECT payload FROM outbox ORDER BY aggregateid, n";
const SLEEPING: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%3600)'";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads psycopg: make test-all"]
async fn the_python_worker() -> Result<()> {
    check("python", "service.py").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads Django: make test-all"]
async fn the_django_worker() -> Result<()> {
    check("django", "manage.py").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads node-postgres: make test-workers"]
async fn the_node_worker() -> Result<()> {
    check("node", "service.mjs").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads pgx: make test-workers"]
async fn the_go_worker() -> Result<()> {
    check("go", "service.go").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads the JDBC driver: make test-workers"]
async fn the_java_worker() -> Result<()> {
    check("java", "Service.java").await
}

async fn check(language: &str, file: &str) -> Result<()> {
    let service = Service::build(language, file).await?;
    deploys_in_any_order(&service).await.context("deploys_in_any_order")?;
    survives_faults(&service).await.context("survives_faults")?;
    aborts_hanging_handlers(&service).await.context("aborts_hanging_handlers")?;
    exits_if_too_many_handlers_hang(&service).await.context("exits_if_too_many_handlers_hang")?;
    exits_if_a_handler_freezes(&service).await.context("exits_if_a_handler_freezes")?;
    handles_several_keys_and_stops(&service).await.context("handles_several_keys_and_stops")?;
    shares_a_process(&service).await.context("shares_a_process")
}

/// A test service with its generated worker.
struct Service {
    folder: TempDir,
    /// It has one word per line.
    command: String,
}

impl Service {
    async fn build(language: &str, file: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut build = tool(format!("{FOLDER}/build_worker.sh"));
        build.arg(pillion_test_kit::program::path("pillion")?).args([language, &format!("{FOLDER}/services/{file}")]);
        Ok(Self { command: succeed(build.arg(folder.path())).await?, folder })
    }

    fn start(&self, pooler: &PgBouncer, variables: &[&str]) -> Result<Program> {
        let jdbc = format!("JDBC_DATABASE_URL=jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres", pooler.port());
        let url = format!("DATABASE_URL={}", pooler.url());
        self.start_with(&[&[&*url, &*jdbc, "EVENTS_SCHEMA=public"], variables].concat())
    }

    fn start_with(&self, variables: &[&str]) -> Result<Program> {
        let release = self.folder.path().join("release");
        let _ = std::fs::remove_file(&release);
        let mut program = tool("env");
        program.args(variables).args(self.command.lines()).env("RELEASE_FILE", release);
        Program::start_silent("worker", program)
    }

    fn release(&self) -> Result<()> {
        Ok(std::fs::write(self.folder.path().join("release"), "")?)
    }
}

fn outbox_sql() -> String {
    OUTBOX.to_owned() + &include_str!("../../../cdc/src/setup/sending.sql").replace("{schema}", "public")
}

/// A database with these events. Pillion is stopped, so that only the worker can record a failure.
async fn scene_with(records: Vec<ProducerRecord>) -> Result<(Scene, PgBouncer)> {
    let (scene, count) = (Scene::start().await?, records.len());
    scene.send(records, Compression::None).await?;
    let mut running = scene.subscribe(&[])?;
    scene.until("SELECT count(*) FROM received_events", &count.to_string()).await?;
    running.terminate().await?;
    scene.database.batch_execute(&outbox_sql()).await?;
    let pooler = PgBouncer::start(&scene.postgres).await?;
    Ok((scene, pooler))
}

fn records(words: &str) -> Vec<ProducerRecord> {
    words.split(' ').map(record).collect()
}

async fn stop_cleanly(worker: &mut Program) -> Result<()> {
    worker.signal(Signal::TERM)?;
    // The JVM reports the signal even after its shutdown hooks.
    ensure!(matches!(worker.ended().await?.code(), Some(0 | 143)), "the worker did not stop cleanly");
    Ok(())
}

/// The worker waits for the setup, keeps the events of other types, and requests its types also while a handler hangs.
async fn deploys_in_any_order(service: &Service) -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&[RELEASE_0_4_0, &outbox_sql(), FAULTS].concat()).await?;
    let pooler = PgBouncer::start(&scene.postgres).await?;
    let worker = service.start(&pooler, &[])?;
    let outcome = async {
        worker.log_with("run `pillion setup --apply`").await?;
        let ignored =
            "INSERT INTO received_events_types (name, first_skipped_at, skipped) VALUES ('OrderPlaced', '-infinity', 3);
            INSERT INTO received_events_owner (name, token) VALUES ('billing', 0)";
        scene.database.batch_execute(&format!("{}; {ignored}", scene.command("init billing").succeed().await?)).await?;
        worker.log_with("pillion subscription redeliver billing --ignored --type OrderPlaced").await?;
        let _running = scene.subscribe(&[])?;
        scene.produce("50:OrderRefunded 51:OrderPlaced 52 60:OrderPlaced").await?;
        scene.until(AWAITED_LOCKS, "6").await?;
        let places = "SELECT payload FROM outbox; SELECT name FROM received_events_skipped ORDER BY seq";
        scene.until(places, "51 OrderRefunded orders").await?;

        scene.database.batch_execute("UPDATE received_events_types SET requested_at = NULL").await?;
        let requested = "SELECT name FROM received_events_types WHERE requested_at IS NOT NULL ORDER BY name";
        scene.until(requested, "Block Freeze Hang Nothing OrderPlaced Remind").await?;
        let findings = scene.configured("doctor", &[]).succeed().await?;
        ensure!(findings.contains("no running worker is older"), "{findings}");
        Ok(())
    };
    outcome.await.with_context(|| worker.log())
}

/// Failing handlers, a kill of the worker and a crash of PostgreSQL neither lose nor repeat an effect.
async fn survives_faults(service: &Service) -> Result<()> {
    let headers = vec![
        header("traceparent", format!("00-{TRACE}-00f067aa0ba902b7-01").as_bytes()),
        header("type", b"OrderPlaced"),
    ];
    let events = records("10 11 20 30 40 50 51 60 61 70 71").into_iter();
    let (mut scene, pooler) =
        scene_with(events.map(|record| ProducerRecord { headers: headers.clone(), ..record }).collect()).await?;
    scene.database.batch_execute(FAULTS).await?;
    let mut worker = service.start(&pooler, &[])?;
    let outcome = async {
        scene.until(AWAITED_LOCKS, "6").await?;
        scene.until("SELECT payload FROM received_events WHERE attempts > 0 ORDER BY seq", "10 20 30 40").await?;
        worker.kill().await?;
        scene.database.batch_execute("SELECT pg_advisory_unlock(6)").await?;
        worker = service.start(&pooler, &[])?;
        scene.until(AWAITED_LOCKS, "7").await?;
        scene.database.batch_execute("CHECKPOINT").await?;
        scene.postgres.stop_immediately().await?;
        scene.postgres.restart().await?;
        scene.database = scene.postgres.connect().await?;
        scene.until_received("10 11 20 30 40").await?;
        let effects =
            format!("SELECT payload FROM outbox WHERE tracingspancontext ~ '{TRACE}' ORDER BY aggregateid, n");
        scene.until(&effects, "50 51 60 61 70 71").await?;
        stop_cleanly(&mut worker).await
    };
    outcome.await.with_context(|| worker.log())
}

/// A handler that hangs in its own code or in a statement holds up only its key, and none of its writes ever commits.
async fn aborts_hanging_handlers(service: &Service) -> Result<()> {
    let (scene, pooler) = scene_with(records("10:Hang 11:Nothing 80:Block 81:Nothing 90:OrderPlaced")).await?;
    // The failed events are not retried, so that any write of theirs would come from the aborted attempts.
    let no_retries = "CREATE FUNCTION postpone() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN NEW.retry_at := now() + interval '1 day'; RETURN NEW; END $$;
        CREATE TRIGGER postpone BEFORE UPDATE OF attempts ON received_events FOR EACH ROW EXECUTE FUNCTION postpone()";
    scene.database.batch_execute(no_retries).await?;
    let mut worker = service.start(&pooler, &["TIME_LIMIT=2"])?;
    let outcome = async {
        let failures =
            "SELECT payload, attempts FROM received_events WHERE error LIKE '%time limit of 2%' ORDER BY seq";
        scene.until(&format!("{failures}; {REPLIES}"), "10 1 80 1 90").await?;
        ensure!(words(&scene.database, SLEEPING).await? == "0");

        service.release()?;
        worker.log_with("released").await?;
        stop_cleanly(&mut worker).await?;
        scene.until_received("10 11 80 81").await?;
        scene.until(REPLIES, "90").await
    };
    outcome.await.with_context(|| worker.log())
}

async fn exits_if_too_many_handlers_hang(service: &Service) -> Result<()> {
    let (scene, pooler) = scene_with(records("10:Hang 20:Hang 30:Hang 40:Hang 50:Hang")).await?;
    let mut worker = service.start(&pooler, &["TIME_LIMIT=1", "CONCURRENCY=5"])?;
    let outcome = async {
        ensure!(worker.ended().await?.code() == Some(1), "the worker's exit does not report a failure");
        worker.log_with("10 handlers hang").await?;
        scene.until("SELECT count(*), min(attempts) > 0 FROM received_events; TABLE outbox", "5 t").await
    };
    outcome.await.with_context(|| worker.log())
}

/// After a signal, it ends even if the handler keeps the process's other threads from running.
async fn exits_if_a_handler_freezes(service: &Service) -> Result<()> {
    let (scene, pooler) = scene_with(records("10:Freeze")).await?;
    let mut worker = service.start(&pooler, &["TIME_LIMIT=2"])?;
    let outcome = async {
        scene.until("SELECT xmax <> '0' OR attempts > 0 FROM received_events", "t").await?;
        worker.signal(Signal::TERM)?;
        worker.ended().await?;
        scene.until("SELECT payload FROM received_events FOR UPDATE SKIP LOCKED", "10").await
    };
    outcome.await.with_context(|| worker.log())
}

/// A stop lets one handler finish, and rolls back two that would never end.
async fn handles_several_keys_and_stops(service: &Service) -> Result<()> {
    let placed = (60..80).chain(90..100).map(|number| format!("{number}:OrderPlaced"));
    let (scene, pooler) =
        scene_with(records(&format!("10:Hang 80:Block {}", Vec::from_iter(placed).join(" ")))).await?;
    scene.database.batch_execute(FAULTS).await?;
    let mut worker = service.start(&pooler, &["CONCURRENCY=5"])?;
    let outcome = async {
        scene.until(&format!("{AWAITED_LOCKS}; {SLEEPING}; {REPLIES}"), "6 7 1 90 91 92 93 94 95 96 97 98 99").await?;
        scene.database.batch_execute("DELETE FROM outbox; SELECT pg_advisory_unlock(6)").await?;
        scene.until(REPLIES, "60 61 62 63 64 65 66 67 68 69").await?;

        // The idle connections close when the stop has begun.
        let before = pooler.client_count().await?;
        worker.signal(Signal::TERM)?;
        wait_for("the stop to begin", || async { Ok((pooler.client_count().await? < before).then_some(())) }).await?;
        scene.database.batch_execute("DELETE FROM outbox; SELECT pg_advisory_unlock(7)").await?;
        ensure!(matches!(worker.ended().await?.code(), Some(0 | 143)), "the worker did not stop cleanly");
        let stopped = "SELECT payload FROM received_events WHERE error LIKE '%the worker stopped%' ORDER BY seq";
        scene.until(&format!("{REPLIES}; {stopped}; {SLEEPING}"), "70 10 80 0").await
    };
    outcome.await.with_context(|| worker.log())
}

/// It gets its URL and schema from its caller, who stops it. A signal has its default effect.
async fn shares_a_process(service: &Service) -> Result<()> {
    let (scene, _pooler) = scene_with(records("50:Remind")).await?;
    let jdbc =
        format!("EMBEDDED_JDBC_URL=jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres", scene.postgres.port());
    let variables = [&*format!("EMBEDDED_URL={}", scene.postgres.url()), &*jdbc];
    let mut worker = service.start_with(&variables)?;
    let outcome = async {
        let timers = "SELECT type, payload, deliver_at - now() BETWEEN '50 minutes' AND '1 hour' FROM scheduled_events";
        scene.until(&format!("{REPLIES}; {timers}"), r#"[true, false] Kept {"a": 1} t"#).await?;
        service.release()?;
        ensure!(worker.ended().await?.success() && worker.log().contains("stopped"));

        worker = service.start_with(&variables)?;
        let _running = scene.subscribe(&[])?;
        scene.produce("60:OrderPlaced").await?;
        scene.until(REPLIES, "[true, false] 60").await?;
        worker.signal(Signal::TERM)?;
        ensure!(!worker.ended().await?.success() && !worker.log().contains("stopped"));
        Ok(())
    };
    outcome.await.with_context(|| worker.log())
}

/// Services keep the worker that they have generated, so it must work with the current SQL.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads psycopg: make test-all"]
async fn the_python_worker_of_the_last_release() -> Result<()> {
    let service = Service::build("python", "service.py").await?;
    std::fs::write(service.folder.path().join("events.py"), include_str!("release-0.5.0-events.py.txt"))?;
    deploys_in_any_order(&service).await.context("deploys_in_any_order")?;
    survives_faults(&service).await.context("survives_faults")
}
