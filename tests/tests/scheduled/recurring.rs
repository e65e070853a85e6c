//! Recurring events, with a real PostgreSQL. A test changes the clock by moving the stored time of the last run.

use anyhow::{Context, Result};

use pillion_test_kit::postgres::connect;
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::Value;
use tokio_postgres::Client;

const EVERY_SECOND: &str = "* * * * * *";
/// Its next run is far enough away that no test meets it.
const LEAP_DAYS: &str = "0 0 29 2 *";
const PLANNED: &str = "(payload->>'scheduled_for')::timestamptz";
const DAY_MS: i64 = 86_400_000;

struct Scene {
    server: Server,
    client: Client,
}

impl Scene {
    async fn new() -> Result<Self> {
        let server = Server::start().await?;
        let init = "outbox init --apply --scheduled=pillion.scheduled_events --table pillion.outbox --postgres";
        Pillion::new(init).arg(server.url()).succeed().await?;
        Ok(Self { client: server.connect().await?, server })
    }

    /// Adds the database, and a section `tick` with this expression unless it is empty.
    fn configured(&self, command: Pillion, cron: &str) -> Pillion {
        let section = [&format!("cron={cron}"), "aggregate=clock", "type=Ticked", r#"payload={"it's": "a\\b"}"#];
        let section = section.iter().filter(|_| !cron.is_empty()).map(|setting| format!("recurring.tick.{setting}"));
        command.set(["table.include.list=pillion.outbox", "schedule.table=pillion.scheduled_events"]).set(section)
    }

    async fn run(&self, cron: &str) -> Result<Running> {
        self.configured(Pillion::server("run --postgres").arg(self.server.url()), cron).start().await
    }

    async fn until(&self, condition: &str) -> Result<()> {
        let query = format!("SELECT coalesce(({condition}), false)");
        let holds = || async { Ok(self.client.query_one(&query, &[]).await?.get::<_, bool>(0).then_some(())) };
        wait_for(condition, holds).await
    }

    async fn number(&self, query: &str) -> Result<i64> {
        Ok(self.client.query_one(&format!("SELECT ({query})::int8"), &[]).await?.try_get(0)?)
    }

    async fn runs(&self) -> Result<i64> {
        self.number("SELECT (SELECT count(*) FROM pillion.outbox) + count(*) FROM pillion.scheduled_events").await
    }

    async fn until_more_runs(&self, more: i64) -> Result<()> {
        self.until(&format!("SELECT count(*) >= {} FROM pillion.outbox", self.runs().await? + more)).await
    }

    async fn shift_last_run(&self, days: i64) -> Result<()> {
        let shift = format!("UPDATE pillion.notes SET time_ms = time_ms + {} WHERE time_ms <> 0", days * DAY_MS);
        Ok(self.client.batch_execute(&shift).await?)
    }

    /// Checks that the topic has each row of the outbox once, in the order of the planned times, and that none came early.
    async fn assert_published_once(&self, broker: &Running) -> Result<()> {
        let rows =
            self.client.query(&format!("SELECT payload::text FROM pillion.outbox ORDER BY {PLANNED}"), &[]).await?;
        let expected = Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(0)));
        let consume = format!("consume outbox.event.clock --wait --count {}", expected.len());
        assert_eq!(Vec::from_iter(broker.cli(&consume).succeed().await?.lines()), expected);
        assert!(expected.windows(2).all(|pair| pair[0] != pair[1]), "{expected:?}");
        let wrong = format!("SELECT count(*) FROM pillion.outbox WHERE created_at < {PLANNED}");
        assert_eq!(self.number(&wrong).await?, 0);
        // A repeat would have the id of its original, and the outbox would reject it.
        assert_eq!(self.number("SELECT count(error) FROM pillion.scheduled_events").await?, 0);
        Ok(())
    }
}

async fn status(running: &Running, flags: &str) -> Result<String> {
    Ok(running.cli(&format!("status {flags} --console")).arg(running.console().await?).output().await?.1)
}

/// Waits until the running connector has checked its event, and returns the time of the next run.
async fn next_run_ms(running: &Running) -> Result<i64> {
    let read = || async {
        let document: Value = serde_json::from_str(&status(running, "--json").await?)?;
        Ok(document["schedules"]["default"]["recurring"][0]["nextRunMs"].as_i64())
    };
    wait_for("the next run", read).await.with_context(|| running.log())
}

/// Waits until the problem is listed, and returns its detail.
async fn problem(running: &Running, code: &str) -> Result<String> {
    let read = || async {
        let document: Value = serde_json::from_str(&status(running, "--json").await?)?;
        let found = document["problemDetails"].as_array().into_iter().flatten().find(|it| it["code"] == code);
        Ok(found.and_then(|it| it["detail"].as_str()).map(str::to_owned))
    };
    wait_for(code, read).await.with_context(|| running.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_run_is_sent_once_through_kills() -> Result<()> {
    let scene = Scene::new().await?;
    let mut running = scene.run(EVERY_SECOND).await?;
    for _ in 0..3 {
        scene.until_more_runs(2).await.with_context(|| running.log())?;
        running.kill().await?;
        running.restart().await?;
    }
    scene.until_more_runs(1).await?;
    scene.assert_published_once(&running).await?;
    let content =
        r"SELECT bool_and((aggregateid, type, payload->>'it''s') = ('tick', 'Ticked', 'a\b')) FROM pillion.outbox";
    assert!(scene.client.query_one(content, &[]).await?.get::<_, bool>(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_processes_send_each_run_once_and_the_standby_takes_over() -> Result<()> {
    let (scene, broker) = (Scene::new().await?, Pillion::server("broker").start().await?);
    let connector = scene.configured(Pillion::connector(&scene.server.url(), broker.address()), EVERY_SECOND);
    let mut first = connector.spawn()?;
    scene.until_more_runs(1).await.with_context(|| first.log())?;
    let second = connector.spawn()?;
    scene.until_more_runs(3).await?;
    first.kill().await?;
    scene.until_more_runs(3).await.with_context(|| second.log())?;
    scene.assert_published_once(&broker).await
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_runs_become_one_and_a_run_that_a_failover_loses_keeps_its_id() -> Result<()> {
    let scene = Scene::new().await?;
    let mut running = scene.run(LEAP_DAYS).await?;
    let next = next_run_ms(&running).await?;
    assert_eq!(scene.runs().await?, 0);
    let screen = status(&running, "").await?;
    let line = screen.lines().find(|line| line.starts_with("tick ")).context(screen.clone())?;
    assert!(["Ticked", LEAP_DAYS, "UTC", "-02-29T00:00:00"].iter().all(|part| line.contains(part)), "{screen}");

    let mut sent = Vec::new();
    for _ in 0..2 {
        running.terminate().await?;
        scene.client.batch_execute("DELETE FROM pillion.outbox").await?;
        scene.shift_last_run(-5000).await?;
        running.restart().await?;
        scene.until("SELECT count(*) > 0 FROM pillion.outbox").await?;
        assert_eq!((next_run_ms(&running).await?, scene.runs().await?), (next, 1));
        let latest =
            format!("SELECT concat(id, payload) FROM pillion.outbox WHERE {PLANNED} > now() - interval '4 years'");
        sent.push(scene.client.query_one(&latest, &[]).await?.get::<_, String>(0));
    }
    assert_eq!(sent[0], sent[1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_went_back_repeats_nothing_and_is_reported_with_its_fix() -> Result<()> {
    let scene = Scene::new().await?;
    let mut running = scene.run(EVERY_SECOND).await?;
    scene.until_more_runs(1).await?;
    scene.shift_last_run(365).await?;
    let runs = scene.runs().await?;
    let detail = problem(&running, "recurring-clock").await?;
    running.terminate().await?;
    running.restart().await?;
    assert!(next_run_ms(&running).await? > scene.number("1000 * extract(epoch FROM now())").await? + 364 * DAY_MS);
    assert_eq!(scene.runs().await?, runs);

    scene.client.batch_execute(detail.split('`').nth(1).context(detail.clone())?).await?;
    running.terminate().await?;
    running.restart().await?;
    scene.until_more_runs(1).await?;
    scene.assert_published_once(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_expression_and_a_section_that_returns_have_no_runs_in_the_past() -> Result<()> {
    let (scene, data) = (Scene::new().await?, tempfile::tempdir()?);
    for cron in [LEAP_DAYS, "0 1 29 2 *", LEAP_DAYS, "", LEAP_DAYS] {
        scene.shift_last_run(-5000).await?;
        let command = Pillion::server("run --postgres").arg(scene.server.url()).data(&data);
        let mut running = scene.configured(command, cron).start().await?;
        if cron.is_empty() {
            scene.until("SELECT max(time_ms) = 0 FROM pillion.notes").await?;
        } else {
            next_run_ms(&running).await?;
        }
        assert_eq!(scene.runs().await?, 0, "{cron}");
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_cannot_be_sent_is_a_problem_and_later_ones_do_not_pile_up() -> Result<()> {
    let scene = Scene::new().await?;
    let obstacles = "ALTER TABLE pillion.scheduled_events ADD CONSTRAINT no_ticks CHECK (type <> 'Ticked');
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.audit VALUES (1); RETURN NEW; END';
        CREATE TRIGGER audit BEFORE INSERT ON pillion.outbox FOR EACH ROW EXECUTE FUNCTION audit()";
    scene.client.batch_execute(obstacles).await?;
    let running = scene.run(EVERY_SECOND).await?;
    assert!(problem(&running, "recurring-stalled").await?.contains("no_ticks"));

    scene.client.batch_execute("ALTER TABLE pillion.scheduled_events DROP CONSTRAINT no_ticks").await?;
    assert!(problem(&running, "timers-rejected").await?.contains("will be retried"));
    scene.until("SELECT min(scheduled_at) < now() - interval '3 seconds' FROM pillion.scheduled_events").await?;
    assert_eq!(scene.runs().await?, 1);

    scene.client.batch_execute("CREATE TABLE audit (n int)").await?;
    scene.until_more_runs(2).await?;
    assert!(!status(&running, "").await?.contains("its runs are not sent"));
    scene.assert_published_once(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_and_an_event_with_an_empty_context_join_no_trace_and_cause_no_advice() -> Result<()> {
    const CONTEXT: &str = "00-5b8aa5a2d2c872e8321cf37308d69df2-051581bf3cb55c13-01";
    let (scene, collector) = (Scene::new().await?, HeldPort::any()?);
    let default = format!("ALTER TABLE pillion.scheduled_events ALTER tracingspancontext SET DEFAULT '{CONTEXT}'");
    scene.client.batch_execute(&default).await?;
    let endpoint = [("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", collector.address()))];
    let command = Pillion::server("run --postgres").arg(scene.server.url()).envs(endpoint);
    let running = scene.configured(command, EVERY_SECOND).start().await?;
    let in_handler = format!(
        "SELECT set_config('pillion.taken_context', '{CONTEXT}', true);
        SELECT pillion.emit('sync', '1', 'Now', '1', ''), pillion.schedule('sync', '1', 'Later', '2', now(), '')"
    );
    scene.client.batch_execute(&in_handler).await?;
    for topic in ["clock", "sync"] {
        let records = running.cli(&format!("consume outbox.event.{topic} --wait --count 2 --json")).succeed().await?;
        assert!(records.contains("type") && !records.contains("traceparent"), "{records}");
    }
    let has_advice =
        || async { anyhow::Ok(running.get("/api/overview").await?.text.contains(r#""lacksTraceContext":true"#)) };
    assert!(!has_advice().await? && !running.long_log().contains("cannot read the trace context"));

    scene.client.batch_execute("SELECT pillion.emit('sync', '1', 'Untraced', '3')").await?;
    wait_for("the advice", || async { Ok(has_advice().await?.then_some(())) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_brings_the_next_runs_forward() -> Result<()> {
    let (folder, server) = (tempfile::tempdir()?, Server::start().await?);
    Pillion::new("init billing").current_dir(&folder).succeed().await?;
    let file = folder.path().join("pillion.toml");
    let section = format!(
        "[recurring.leap]\ncron = '{LEAP_DAYS}'\ntime.zone = 'Asia/Tokyo'\naggregate = 'clock'\ntype = 'Leaped'\npayload.n = 1"
    );
    std::fs::write(&file, format!("{}\n{section}", std::fs::read_to_string(&file)?))?;
    let dev = Pillion::new("dev --listen 127.0.0.1:0 --test-control").set(["ui.listen=none", "log.min.free.bytes=0"]);
    let running = dev.current_dir(&folder).envs([("PILLION_POSTGRES_BINARIES", server.binaries())]).start().await?;
    let log = running.log_with("Test control ").await?;
    let control: Value =
        serde_json::from_str(log.lines().find_map(|it| it.strip_prefix("Test control ")).context("")?)?;
    // The commands find `pillion dev` from the project's folder.
    let test = |line: &str| Pillion::new(&format!("test {line}")).current_dir(&folder);
    for (flags, count) in [("Other", "0"), ("Leaped --key x", "0"), ("Leaped", "1"), ("Leaped --key leap", "1")] {
        assert_eq!(test(&format!("make-due --type {flags}")).succeed().await?.trim(), count);
    }
    assert!(test("wait shipping").fail().await?.contains("the project has billing"));

    let client = connect(control["services"]["billing"]["url"].as_str().context("the service's URL")?).await?;
    let scene = Scene { server, client };
    scene.until("SELECT count(*) = 2 FROM pillion.outbox").await.with_context(|| running.log())?;
    let planned = format!(
        "SELECT count(DISTINCT {PLANNED}) FROM pillion.outbox
        WHERE {PLANNED} > now() AND payload->>'scheduled_for' LIKE '%-02-29T00:00:00+09:00' AND payload->'n' = '1'"
    );
    assert_eq!(scene.number(&planned).await?, 2);
    Ok(())
}
