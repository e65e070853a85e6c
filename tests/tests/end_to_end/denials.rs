//! What the ACLs hide is not shown as absent, and a denial also holds for events that are read from a database.

use anyhow::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use pillion_test_kit::http::{self, Answer};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Pillion, Running, logged_address, wait_for};
use pillion_test_postgres::Server;
use serde_json::{Value, json};

const BROKER: [&str; 5] = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256",
    "sasl.scram.users=admin=a-password,denied=a-password,operator=a-password",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin",
];
const CONNECTOR: [&str; 6] = [
    "auto.init=true",
    "on.error=dead-letter",
    "schedule.table=scheduled_events",
    "subscription.pay.topics=outbox.event.salary,outbox.event.order",
    "ui.allow.writes=true",
    "ui.login=true",
];

fn login(user: &str) -> Vec<String> {
    let settings = format!(
        "security.protocol=SASL_PLAINTEXT sasl.mechanism=SCRAM-SHA-256 sasl.username={user} sasl.password=a-password"
    );
    settings.split(' ').map(str::to_owned).collect()
}

fn cli(broker: &Running, user: &str, line: &str) -> Pillion {
    let file = broker.data().join(format!("{user}.properties"));
    std::fs::write(&file, login(user).join("\n")).unwrap();
    broker.cli(line).arg("--command-config").arg(file)
}

async fn ask(console: &str, user: &str, path: &str, body: Option<Value>) -> Result<Answer> {
    let login = format!("authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:a-password")));
    let method = if body.is_some() { "POST" } else { "GET" };
    http::request(console, method, &format!("/api/{path}"), &[&login, "x-pillion-console: 1"], body.as_ref()).await
}

async fn check_console(postgres: &Server, broker: &Running, console: &str) -> Result<()> {
    for line in [
        "acl grant operator --operation alter --cluster",
        "acl grant denied --operation alter --cluster",
        "acl grant denied --operation read --topic outbox.dead-letter",
        "acl deny denied --consume outbox.event.sal*",
    ] {
        cli(broker, "admin", line).succeed().await?;
    }
    let get = async |user, path| ask(console, user, path, None).await;
    let shown = async |path, text| {
        wait_for(text, || async { Ok(get("admin", path).await?.text.contains(text).then_some(())) }).await
    };
    let sql = postgres.connect().await?;
    until_streaming(&sql, 1).await?;
    Rows::of("salary").key("k").payload_sql("text 'SECRET'").insert(&sql).await?;
    shown("subscriptions", r#""pending":1"#).await?;
    Rows::of("order").key("k").payload_sql("text 'PUBLIC'").insert(&sql).await?;
    Rows::of("bad name").key("other").insert(&sql).await?;
    shown("subscriptions", r#""pending":2"#).await?;
    sql.batch_execute(
        "SELECT received_events_fail(1, 'SECRET');
        INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
        VALUES (gen_random_uuid(), 'salary', 'k', 'SECRET', now() + '1 day')",
    )
    .await?;
    shown("subscriptions", r#""failing":1"#).await?;
    shown("connectors", r#""openDeadLetters":1"#).await?;

    for path in [
        "timeline?q=k",
        "subscription?name=pay",
        "subscription/events?name=pay",
        "subscription/failing?name=pay",
        "connector/timers?name=default",
        "overview",
    ] {
        let (denied, operator) = (get("denied", path).await?, get("operator", path).await?);
        assert!(
            denied.status == 200 && !denied.text.contains("SECRET") && !denied.text.contains("salary"),
            "{denied:?}"
        );
        assert!(operator.text.contains("salary"), "{operator:?}");
    }
    let timeline = get("denied", "timeline?q=k").await?;
    let row = timeline.body["events"].as_array().unwrap().iter().find(|event| event["kind"] == "outbox").unwrap();
    assert_eq!(row["state"], "unverified");
    assert!(timeline.text.contains("PUBLIC") && timeline.text.contains("an ACL denies you"), "{timeline:?}");
    for path in ["traces", "sagas"] {
        assert_eq!([get("denied", path).await?.status, get("operator", path).await?.status], [403, 200]);
    }
    assert_eq!(get("denied", "broker").await?.body["warningsHidden"], true);
    check_changes(console).await
}

async fn check_changes(console: &str) -> Result<()> {
    let get = async |user, path| ask(console, user, path, None).await;
    let post = async |user, path, body| ask(console, user, path, Some(body)).await;
    assert_eq!(post("denied", "subscription/retry", json!({ "name": "pay" })).await?.status, 403);
    let event = |seq: i64| json!({ "name": "pay", "seq": seq });
    assert_eq!(post("denied", "subscription/discard", event(1)).await?.status, 403);
    assert_eq!(post("denied", "subscription/discard", event(2)).await?.body["count"], 1);
    assert_eq!(post("operator", "subscription/discard", event(1)).await?.body["count"], 1);
    let discarded = get("denied", "subscription/discarded?name=pay&limit=1").await?;
    assert!(discarded.body["resume"].is_null() && discarded.body["events"][0]["topic"] == "outbox.event.order");
    let letter = &get("denied", "dead-letters?connector=default").await?.body["letters"][0];
    for (route, status) in [("salary", 403), ("order", 200)] {
        let mut change =
            json!({ "connector": "default", "partition": letter["partition"], "offset": letter["offset"] });
        change["correction"] = json!({ "columns": [["aggregatetype", route]] });
        assert_eq!(post("denied", "dead-letters/replay", change).await?.status, status);
    }
    assert_eq!(post("denied", "connector/pause", json!({ "name": "default" })).await?.status, 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_holds_in_the_console_and_commands_report_what_is_hidden() -> Result<()> {
    let postgres = Server::start().await?;
    let process = Pillion::server("run --postgres").arg(postgres.url()).set(BROKER).set(CONNECTOR).start().await?;
    check_console(&postgres, &process, process.console().await?).await?;

    let error = cli(&process, "operator", "dead-letter list").fail().await?;
    assert!(error.contains("AUTHORIZATION"), "{error}");
    for line in ["topic list", "group list", "timeline k"] {
        for (user, is_restricted) in [("operator", true), ("admin", false)] {
            let output = format!("{:?}", cli(&process, user, line).output().await?);
            assert_eq!(output.contains("the ACLs let you"), is_restricted, "{output}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_holds_in_the_console_of_a_separate_connector() -> Result<()> {
    let (postgres, broker) = (Server::start().await?, Pillion::server("broker").set(BROKER).start().await?);
    let connector = Pillion::connector(&postgres.url(), broker.address()).set(CONNECTOR).set(login("admin")).spawn()?;
    check_console(&postgres, &broker, &logged_address(&connector, "console on ").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connectors_failure_does_not_reveal_a_denied_topic() -> Result<()> {
    let postgres = Server::start().await?;
    let run = Pillion::server("run --auto-init --postgres").arg(postgres.url());
    let process = run.set(BROKER).set(["ui.login=true", "on.failure=pause"]).start().await?;
    for line in ["acl grant denied --operation alter --cluster", "acl deny denied --consume outbox.event.salary"] {
        cli(&process, "admin", line).succeed().await?;
    }
    let (console, sql) = (process.console().await?, postgres.connect().await?);
    until_streaming(&sql, 1).await?;
    Rows::of("salary").payload_sql("repeat('x', 2000000)").insert(&sql).await?;
    let is_failure = |text: String| (text.contains("connector-failed") && text.contains("salary")).then_some(());
    wait_for("the failure", || async { Ok(is_failure(ask(console, "admin", "overview", None).await?.text)) }).await?;
    for path in ["overview", "connectors", "connector?name=default"] {
        let text = ask(console, "denied", path, None).await?.text;
        assert!(text.contains("the cause is hidden") && !text.contains("salary"), "{text}");
    }
    Ok(())
}
