//! Subscriptions and scheduled events in the metrics, the console's API, the health checks and `pillion status`.

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use pillion_test_kit::http::{self, Answer};
use pillion_test_kit::postgres::{Rows, connect};
use pillion_test_kit::{Pillion, Running, logged_address, wait_for};
use pillion_test_postgres::Server;
use serde_json::{Value, json};

const TOPICS: &str = "subscription.billing.topics=outbox.event.order";

async fn until_shown(console: &str, path: &str, text: &str) -> Result<Answer> {
    wait_for(text, || async { Ok(Some(http::get(console, path).await?).filter(|it| it.text.contains(text))) }).await
}

async fn until_metric(pillion: &Running, line: &str) -> Result<Answer> {
    until_shown(pillion.console().await?, "/metrics", &format!("\npillion_{line}\n")).await
}

async fn post(pillion: &Running, path: &str, body: Value) -> Result<Answer> {
    http::request(pillion.console().await?, "POST", path, &["x-pillion-console: 1"], Some(&body)).await
}

async fn status(pillion: &Running) -> Result<Pillion> {
    Ok(pillion.cli("status --console").arg(pillion.console().await?))
}

async fn start(server: &Server, settings: &[&str]) -> Result<Running> {
    let pillion = Pillion::server("run --auto-init --postgres").arg(server.url()).set(settings).start().await?;
    pillion.until_ready().await?;
    Ok(pillion)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_key_is_reported_retried_and_discarded() -> Result<()> {
    let server = Server::start().await?;
    let pillion = start(&server, &[TOPICS, "subscription.billing.max.pending=3", "ui.allow.writes=true"]).await?;
    let database = connect(&server.url()).await?;
    Rows::of("order").key("alice\x1b[2J").numbered(1..=3).insert(&database).await?;
    until_metric(&pillion, r#"subscription_pending_events{subscription="billing"} 3"#).await?;
    assert_eq!(pillion.get("/api/overview").await?.body["subscriptions"][0]["problems"], json!([]));

    let fail =
        "SELECT received_events_fail(1, 'declined'); UPDATE received_events SET retry_at = 'infinity' WHERE seq = 1";
    database.batch_execute(fail).await?;
    let metrics = until_metric(&pillion, r#"subscription_failing_events{subscription="billing"} 1"#).await?;
    assert!(!metrics.text.contains("alice"));
    let event = &pillion.get("/api/subscription/failing?name=billing").await?.body["events"][0];
    assert!(event["error"] == "declined" && event["backlog"] == 2, "{event}");
    let text = status(&pillion).await?.succeed().await?;
    assert!(text.contains("SUBSCRIPTION") && text.contains("alice") && !text.contains('\x1b'), "{text}");

    assert_eq!(post(&pillion, "/api/subscription/retry", json!({ "name": "billing" })).await?.body["count"], 1);
    database.query_one("SELECT FROM received_events WHERE retry_at <= now()", &[]).await?;
    let discard = |body| post(&pillion, "/api/subscription/discard", body);
    assert_eq!(discard(json!({ "name": "billing" })).await?.status, 400);
    assert_eq!(discard(json!({ "name": "other", "seq": 1 })).await?.status, 404);
    for status in [200, 409] {
        assert_eq!(discard(json!({ "name": "billing", "seq": 1 })).await?.status, status);
    }
    until_metric(&pillion, r#"subscription_pending_events{subscription="billing"} 2"#).await?;

    let document = status(&pillion).await?.arg("--json").json().await?;
    let reset = json!({ "group": document["subscriptions"][0]["group"], "topic": event["topic"], "to": "earliest" });
    let refusal = post(&pillion, "/api/group/reset-offsets", reset).await?;
    assert!(refusal.status == 409 && refusal.text.contains("pillion subscription reset billing"), "{refusal:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_subscription_affects_readiness_only_in_a_process_without_other_parts() -> Result<()> {
    let server = Server::start().await?;
    let settings = [TOPICS, &format!("subscription.billing.postgres.url={}", server.url()), "ui.listen=127.0.0.1:0"];
    let pillion = Pillion::server("run").set(settings).set(["ui.allow.writes=false"]).start().await?;
    let metrics = until_metric(&pillion, r#"subscription_state{subscription="billing",state="paused"} 1"#).await?;
    assert!(!metrics.text.contains("pending_events{"), "a missing table must not look empty");
    pillion.until_ready().await?;
    assert!(status(&pillion).await?.succeed().await?.contains("pillion subscription init billing"));
    let read_only = post(&pillion, "/api/subscription/discard", json!({ "name": "billing", "seq": 1 })).await?;
    assert_eq!(read_only.status, 403);

    let alone = pillion.cli("cdc").set(settings).spawn()?;
    let console = logged_address(&alone, "console on ").await?;
    assert_eq!(until_shown(&console, "/readyz", "it has failed").await?.status, 503);
    assert_eq!(http::get(&console, "/healthz").await?.status, 200);
    until_shown(&console, "/readyz?allow=paused", r#""ready":true"#).await?;
    Pillion::new("subscription init billing --apply").set(&settings[..2]).succeed().await?;
    until_shown(&console, "/readyz", r#""ready":true"#).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_and_overdue_scheduled_events_are_reported() -> Result<()> {
    let server = Server::start().await?;
    let pillion = start(&server, &["schedule.table=later"]).await?;
    until_metric(&pillion, r#"schedule_blocked{connector="default"} 0"#).await?;
    let database = connect(&server.url()).await?;
    let insert = "INSERT INTO later (id, aggregatetype, aggregateid, type, deliver_at)
        SELECT gen_random_uuid(), 'order', '1', unnest(ARRAY['Good', 'Bad']), now() - interval '1 hour'";
    database.batch_execute(&format!("ALTER TABLE outbox ADD CONSTRAINT known CHECK (type <> 'Bad'); {insert}")).await?;
    until_metric(&pillion, r#"schedule_failed_events{connector="default"} 1"#).await?;
    until_metric(&pillion, r#"schedule_released_events_total{connector="default"} 1"#).await?;

    let deny = "CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
        CREATE TRIGGER deny BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION deny()";
    database.batch_execute(&format!("{deny}; {insert}")).await?;
    until_metric(&pillion, r#"schedule_blocked{connector="default"} 1"#).await?;
    until_metric(&pillion, r#"schedule_waiting_events{connector="default"} 2"#).await?;
    let text = status(&pillion).await?.succeed().await?;
    for expected in ["SCHEDULED EVENTS", "are not released", "is overdue by", "constraint \"known\""] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert_eq!(status(&pillion).await?.arg("--json").json().await?["schedules"]["default"]["failed"], 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_see_keys_and_errors() -> Result<()> {
    let server = Server::start().await?;
    let settings = [
        TOPICS,
        "schedule.table=later",
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
         required user_admin=\"password\" user_monitor=\"password\";",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
    ];
    let pillion = start(&server, &settings).await?;
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=admin";
    let grant = pillion.cli(&format!("acl grant monitor --operation describe --cluster {login}"));
    grant.envs([("PILLION_SASL_PASSWORD", "password")]).succeed().await?;
    let get = async |user: &str, path: &str| {
        let header = format!("authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:password")));
        http::send(pillion.console().await?, "GET", path, &[&header], "").await
    };
    let until = async |texts: [&str; 2]| {
        let has_all = |overview: Answer| texts.iter().all(|text| overview.text.contains(text)).then_some(());
        wait_for(texts[0], || async { get("admin", "/api/overview").await.map(has_all) }).await
    };
    until([r#""pending":0"#, r#""isBlocked":false"#]).await?;
    let events = "INSERT INTO received_events (key, topic, partition, record_offset, attempts, error, retry_at)
        VALUES ('private key', 'private', 0, 0, 1, 'private error', now());
        ALTER TABLE outbox ADD CONSTRAINT private_rule CHECK (false);
        INSERT INTO later (id, aggregatetype, aggregateid, type, deliver_at) VALUES (gen_random_uuid(), 'a', 'b', 'c', now())";
    connect(&server.url()).await?.batch_execute(events).await?;
    until(["private key", "private_rule"]).await?;
    for path in ["/api/overview", "/api/subscriptions", "/api/subscription?name=billing", "/api/connectors"] {
        assert!(get("admin", path).await?.text.contains("private"), "{path}");
        let response = get("monitor", path).await?;
        assert!(response.status == 200 && !response.text.contains("private"), "{path}: {response:?}");
    }
    Ok(())
}
