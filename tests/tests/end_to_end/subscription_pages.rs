//! The console's API for a subscription's page and for scheduled events, and its agreement with the commands.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::http::{self, Answer};
use pillion_test_kit::postgres::{Rows, connect};
use pillion_test_kit::{Pillion, Running, logged_address, wait_for};
use pillion_test_postgres::Server;
use serde_json::{Value, json};
use tokio_postgres::Client;

const TOPICS: &str = "subscription.billing.topics=outbox.event.order";
const FAIL_ALL: &str = "UPDATE received_events SET attempts = 1, error = 'declined', retry_at = now() + '1 hour'";

struct Scene {
    pillion: Running,
    database: Client,
    postgres: Server,
}

impl Scene {
    async fn start(settings: &[&str]) -> Result<Self> {
        let postgres = Server::start().await?;
        let command = Pillion::server("run --auto-init --postgres").arg(postgres.url());
        let pillion = command.set([TOPICS, "ui.allow.writes=true"]).set(settings).start().await?;
        pillion.until_ready().await?;
        let scene = Self { pillion, database: connect(&postgres.url()).await?, postgres };
        scene.until("/api/subscription?name=billing", |page| page["pending"] == 0).await?;
        Ok(scene)
    }

    /// Sends events with the keys 1 to `count` in one transaction, and waits until the table has `pending` events.
    async fn send(&self, count: u32, pending: u32) -> Result<()> {
        let insert = format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type)
             SELECT gen_random_uuid(), 'order', n::text, 'Placed' FROM generate_series(1, {count}) n"
        );
        self.database.batch_execute(&insert).await?;
        self.until("/api/subscription?name=billing", |page| page["pending"] == pending).await.map(drop)
    }

    async fn until(&self, path: &str, is_met: impl Fn(&Value) -> bool) -> Result<Value> {
        wait_for(path, || async { Ok(Some(self.pillion.get(path).await?.body).filter(&is_met)) }).await
    }

    /// Follows a list's cursors to its end, and returns one member of each row.
    async fn walk(&self, path: &str, items: &str, member: &str) -> Result<Vec<Value>> {
        let (mut values, mut resume) = (Vec::new(), String::new());
        loop {
            let page = self.pillion.get(&format!("{path}{resume}")).await?;
            let rows = page.body[items].as_array().with_context(|| format!("{path}: {}", page.text))?;
            values.extend(rows.iter().map(|row| row[member].clone()));
            let Some(cursor) = page.body["resume"].as_str() else { return Ok(values) };
            ensure!(values.len() < 10_000, "{path} does not end");
            resume = format!("&resume={}", cursor.replace('+', "%2B"));
        }
    }

    async fn act(&self, action: &str, event: &Value) -> Result<Answer> {
        let mut body = json!({ "name": "billing", "seq": event["seq"] });
        if !event.is_null() {
            body["record"] =
                json!({ "topic": event["topic"], "partition": event["partition"], "offset": event["offset"] });
        }
        let path = format!("/api/subscription/{action}");
        http::request(self.pillion.console().await?, "POST", &path, &["x-pillion-console: 1"], Some(&body)).await
    }

    async fn assert_refused(&self, event: &Value, reason: &str) -> Result<()> {
        for action in ["retry", "discard"] {
            let response = self.act(action, event).await?;
            ensure!(response.status == 409 && response.text.contains(reason), "{action}: {response:?}");
        }
        Ok(())
    }

    async fn status(&self) -> Result<Pillion> {
        Ok(self.pillion.cli("status --console").arg(self.pillion.console().await?))
    }

    fn subscription_status(&self) -> Pillion {
        let url = format!("subscription.billing.postgres.url={}", self.postgres.url());
        Pillion::new("subscription status").args(["-b", self.pillion.address()]).set([TOPICS, &url])
    }
}

fn numbers(values: &[Value]) -> Vec<u32> {
    values.iter().map(|value| value.as_str().unwrap().parse().unwrap()).collect()
}

fn sorted(mut numbers: Vec<u32>) -> Vec<u32> {
    numbers.sort_unstable();
    numbers
}

#[tokio::test(flavor = "multi_thread")]
async fn each_list_of_a_subscription_is_searched_and_paged_to_its_end() -> Result<()> {
    let scene = Scene::start(&[]).await?;
    scene.send(130, 130).await?;
    scene.database.batch_execute(&format!("{FAIL_ALL} WHERE key::int % 2 = 0")).await?;
    let keys = async |list: &str, search: &str| {
        let path = format!("/api/subscription/{list}?name=billing&limit=13&search={search}");
        scene.walk(&path, "events", "key").await.map(|keys| sorted(numbers(&keys)))
    };
    let (all, even) = (Vec::from_iter(1..=130), Vec::from_iter((2..=130).step_by(2)));
    assert_eq!(keys("events", "").await?, all);
    assert_eq!(keys("failing", "").await?, even);
    assert_eq!(keys("failing", "Placed").await?, even);
    assert_eq!(keys("events", "12").await?, [12]);
    assert!(keys("failing", "13").await?.is_empty());
    let id: String = scene.database.query_one("SELECT id FROM received_events WHERE key = '77'", &[]).await?.get(0);
    assert_eq!(keys("events", &id).await?, [77]);

    // The events of one discard have the same time.
    scene.database.batch_execute("SELECT received_events_discard(array_agg(seq), 'spam') FROM received_events").await?;
    scene.until("/api/subscription?name=billing", |page| page["discarded"] == 130).await?;
    assert_eq!(keys("discarded", "").await?, all);
    assert_eq!(keys("discarded", "Placed").await?, all);
    assert_eq!(keys("discarded", &id).await?, [77]);
    let discarded = scene.pillion.get("/api/subscription/discarded?name=billing&search=77").await?.body;
    assert!(discarded["events"][0]["reason"] == "spam" && discarded["events"][0]["offset"].is_i64(), "{discarded}");
    assert_eq!(scene.pillion.get("/api/subscription/events?name=billing&resume=1'").await?.status, 400);

    scene.database.batch_execute("SELECT received_events_request(ARRAY(SELECT generate_series(1, 350)::text))").await?;
    scene.until("/api/subscription?name=billing", |page| page["types"][0].is_object()).await?;
    let types = scene.walk("/api/subscription/types?name=billing", "types", "name").await?;
    assert_eq!(sorted(numbers(&types)), Vec::from_iter(1..=350));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_reaches_the_end_of_a_large_table_and_marks_shortened_texts() -> Result<()> {
    let scene = Scene::start(&[]).await?;
    let fill = "INSERT INTO received_events (key, type, topic, partition, record_offset)
            SELECT CASE n WHEN 45000 THEN repeat('k', 300) ELSE n::text END, CASE WHEN n % 20000 = 0 OR n = 45000 THEN 'Rare' END,
                'outbox.event.order', 0, n FROM generate_series(1, 45000) n;
        SELECT received_events_fail(max(seq), repeat('e', 3000)) FROM received_events";
    scene.database.batch_execute(fill).await?;
    let found = scene.walk("/api/subscription/events?name=billing&search=Rare", "events", "offset").await?;
    assert_eq!(found, [20_000, 40_000, 45_000]);
    let failing = scene.pillion.get("/api/subscription/failing?name=billing").await?.body;
    assert_eq!(failing["events"][0]["key"], "k".repeat(200) + "…");
    assert_eq!(failing["events"][0]["error"], "e".repeat(2000) + "…");

    scene.act("discard", &failing["events"][0]).await?;
    let path = format!("/api/subscription/discarded?name=billing&search={}", "k".repeat(300));
    assert_eq!(scene.walk(&path, "events", "key").await?, ["k".repeat(200) + "…"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_events_are_searched_and_paged_to_their_end() -> Result<()> {
    let scene = Scene::start(&["schedule.table=later"]).await?;
    // Ten events share each time, and the highest keys are due first.
    let insert = "INSERT INTO later (id, aggregatetype, aggregateid, type, deliver_at, error)
        SELECT gen_random_uuid(), 'order', n::text, CASE WHEN n % 2 = 0 THEN 'Even' ELSE 'Odd' END,
            now() + (10 - n / 10) * interval '1 hour', CASE WHEN n < 10 THEN 'rejected' END FROM generate_series(0, 39) n";
    scene.database.batch_execute(insert).await?;
    let keys = async |search: &str| {
        let path = format!("/api/connector/timers?name=default&limit=7&search={search}");
        scene.walk(&path, "events", "key").await.map(|keys| numbers(&keys))
    };
    let expected = Vec::from_iter((0..10).chain(30..40).chain(20..30).chain(10..20));
    assert_eq!(keys("").await?, expected);
    assert_eq!(keys("Odd").await?, Vec::from_iter(expected.into_iter().filter(|key| key % 2 == 1)));
    assert_eq!(keys("15").await?, [15]);
    let id: String = scene.database.query_one("SELECT id::text FROM later WHERE aggregateid = '25'", &[]).await?.get(0);
    assert_eq!(keys(&id).await?, [25]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_and_a_discard_are_refused_once_the_event_has_changed() -> Result<()> {
    let scene = Scene::start(&[]).await?;
    scene.send(2, 2).await?;
    scene.database.batch_execute(FAIL_ALL).await?;
    let seen = scene.pillion.get("/api/subscription/failing?name=billing").await?.body;
    let (handled, discarded) = (&seen["events"][0], &seen["events"][1]);
    let retried = scene.act("retry", handled).await?;
    assert!(retried.status == 200 && retried.text.contains("no worker is running"), "{retried:?}");

    let worker = connect(&scene.postgres.url()).await?;
    worker.batch_execute("BEGIN; SELECT received_events_take()").await?;
    scene.assert_refused(handled, "a worker is handling this event").await?;
    worker.batch_execute("COMMIT").await?;
    scene.assert_refused(handled, "has been handled").await?;

    assert_eq!(scene.act("retry", &Value::Null).await?.body["count"], 1);
    assert_eq!(scene.act("discard", discarded).await?.status, 200);
    scene.assert_refused(discarded, "has been discarded").await?;
    let none = scene.act("retry", &Value::Null).await?;
    assert!(none.status == 409 && none.text.contains("no event is failing"), "{none:?}");

    let redeliver =
        Pillion::new("subscription redeliver billing --discarded --yes --postgres").arg(scene.postgres.url());
    redeliver.set([format!("bootstrap.servers={}", scene.pillion.address())]).succeed().await?;
    scene.assert_refused(discarded, "has given the event a new place").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_and_a_discard_are_refused_if_a_restore_has_given_the_number_to_another_event() -> Result<()> {
    let scene = Scene::start(&[]).await?;
    scene.send(2, 2).await?;
    scene.database.batch_execute(FAIL_ALL).await?;
    let listed = scene.pillion.get("/api/subscription/failing?name=billing").await?.body;
    let mut seen = listed["events"][0].clone();
    seen["seq"] = listed["events"][1]["seq"].clone();
    scene.assert_refused(&seen, "has given the event a new place").await?;
    // The restored subscription has not reached this record yet.
    seen["offset"] = json!(1000);
    scene.assert_refused(&seen, "is not waiting under this number").await?;
    let untouched = scene.database.query("SELECT FROM received_events WHERE retry_at > now()", &[]).await?;
    assert_eq!(untouched.len(), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_and_the_commands_agree_on_whether_a_worker_runs() -> Result<()> {
    let scene = Scene::start(&[]).await?;
    scene.send(2, 2).await?;
    let agree = async |workers: &str| {
        let page = scene.until("/api/subscription?name=billing", |page| page["workers"] == workers).await?;
        ensure!(scene.subscription_status().arg("--json").json().await?[0]["workers"] == workers);
        Ok((page, scene.status().await?.succeed().await?, scene.subscription_status().succeed().await?))
    };
    let (_, status, own_status) = agree("never-started").await?;
    assert!(status.contains("none running") && own_status.contains("no worker has started"), "{status}{own_status}");

    scene.database.batch_execute("SELECT received_events_take(2)").await?;
    agree("unknown").await?;

    let heartbeat_at = async |offset: &str| {
        let statements = format!(
            "SELECT received_events_heartbeat('{{Placed}}');
             UPDATE received_events_workers SET requested_at = now() + '{offset}';
             UPDATE received_events_types SET requested_at = now() + '{offset}' WHERE name = 'Placed'"
        );
        scene.database.batch_execute(&statements).await
    };
    heartbeat_at("1 hour").await?;
    let (page, status, _) = agree("running").await?;
    assert!(page["types"][0]["state"] == "handled" && !status.contains("no worker"), "{page}{status}");

    heartbeat_at("-1 minute").await?;
    let (page, status, own_status) = agree("stopped").await?;
    assert_eq!(page["types"][0]["state"], "no-worker");
    assert!(status.contains("none running") && status.contains("billing (no worker)"), "{status}");
    assert!(own_status.contains("no worker is running") && !own_status.contains(" handled "), "{own_status}");
    assert_eq!(scene.pillion.metric(r#"pillion_subscription_worker_running{subscription="billing"}"#).await?, 0.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_view_agrees_on_the_backlog_of_a_full_table() -> Result<()> {
    let scene = Scene::start(&["subscription.billing.max.pending=3"]).await?;
    scene.send(3, 3).await?;
    scene.until("/api/subscription?name=billing", |page| page["state"] == "full").await?;
    Rows::of("order").key("k").numbered(1..=5).insert(&scene.database).await?;
    // The marker after the last record does not count. The one before these records does, unless it has been passed.
    let page = scene.until("/api/subscription?name=billing", |page| page["inTopics"].as_u64() >= Some(5)).await?;
    let backlog = |view: &Value| (view["pending"].as_u64(), view["inTopics"].as_u64());
    let own_status = scene.subscription_status().arg("--json").json().await?;
    let expected = (own_status[0]["queue"]["pending"].as_u64(), own_status[0]["inTopics"].as_u64());
    assert!(matches!(expected, (Some(3), Some(5 | 6))), "{own_status} {page}");
    assert_eq!(
        own_status[0]["partitions"].as_array().unwrap().iter().map(|it| it["lag"].as_u64()).sum::<Option<u64>>(),
        expected.1
    );

    scene.until("/api/subscription?name=billing", |page| backlog(page) == expected).await?;
    for path in ["/api/subscriptions", "/api/overview"] {
        assert_eq!(backlog(&scene.pillion.get(path).await?.body["subscriptions"][0]), expected, "{path}");
    }
    // The flow's badges come from the overview.
    assert_eq!(scene.pillion.get("/api/flow").await?.body["subscriptions"][0].get("lag"), None);
    assert_eq!(backlog(&scene.status().await?.arg("--json").json().await?["subscriptions"][0]), expected);
    let metric = async |name: &str| {
        let value = scene.pillion.metric(&format!(r#"pillion_subscription_{name}{{subscription="billing"}}"#)).await;
        value.ok().map(|value| value as u64)
    };
    assert_eq!((metric("pending_events").await, metric("topic_backlog_offsets").await), expected);

    // A process without a broker asks the cluster, and gets the same figure.
    let Scene { pillion, postgres, .. } = scene;
    let mut broker = pillion;
    broker.terminate().await?;
    let alone = Pillion::server("broker").data(broker.data()).start().await?;
    let url = format!("subscription.billing.postgres.url={}", postgres.url());
    let settings = [TOPICS, &url, "subscription.billing.max.pending=3", "ui.listen=127.0.0.1:0"];
    let subscriber = alone.cli("cdc").set(settings).spawn()?;
    let console = logged_address(&subscriber, "console on ").await?;
    let is_same = || async {
        Ok((backlog(&http::get(&console, "/api/subscription?name=billing").await?.body) == expected).then_some(()))
    };
    wait_for("the same backlog", is_same).await
}

#[tokio::test(flavor = "multi_thread")]
async fn figures_that_are_no_longer_refreshed_are_marked_as_stale() -> Result<()> {
    let scene = Scene::start(&["schedule.table=later"]).await?;
    scene.send(1, 1).await?;
    scene.until("/api/overview", |page| page["connectors"][0]["schedule"]["isStale"] == false).await?;
    let blocker = connect(&scene.postgres.url()).await?;
    // A subscription omits its figures once its reading has timed out.
    blocker.batch_execute("BEGIN; LOCK received_events, later").await?;
    let is_marked = |page: &Value| {
        let subscription = &page["subscriptions"][0];
        page["connectors"][0]["schedule"]["isStale"] == true
            && (subscription["staleForMs"].is_u64() || subscription["pending"].is_null())
    };
    scene.until("/api/overview", is_marked).await?;
    assert!(!scene.pillion.get("/metrics").await?.text.contains("pillion_schedule_waiting_events{"));
    blocker.batch_execute("ROLLBACK").await?;
    let is_current = |page: &Value| page["pending"] == 1 && page["staleForMs"].is_null();
    scene.until("/api/subscription?name=billing", is_current).await.map(drop)
}
