//! examples/sql-saga on `pillion dev`, as docs/saga.md runs it, and the file of examples/polyglot-saga.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::connect;
use pillion_test_kit::program::{succeed, tool};
use pillion_test_kit::{Pillion, Program, Running, http, wait_for};
use serde_json::Value;
use tokio::process::Command;
use tokio_postgres::Client;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/sql-saga");
const RELAY: &str = "pillion: outbox relay";
const TO_PAYMENTS: [&str; 2] = [RELAY, "pillion: deliver outbox.event.order"];
const THROUGH_PAYMENTS: [&str; 5] =
    [RELAY, TO_PAYMENTS[1], "payments: process OrderPlaced", RELAY, "pillion: deliver outbox.event.payment"];
const THROUGH_TIMEOUT: [&str; 3] = [RELAY, "pillion: deliver outbox.event.payment", "orders: process PaymentTimedOut"];

struct Saga {
    pillion: Running,
    console: String,
    orders: Client,
    payments: Client,
    project: tempfile::TempDir,
}

impl Saga {
    async fn start() -> Result<Self> {
        let project = tempfile::tempdir()?;
        Pillion::new("init orders payments").current_dir(&project).succeed().await?;
        let dev = Pillion::new("dev --listen 127.0.0.1:0").current_dir(&project);
        let pillion = dev.set(["ui.listen=127.0.0.1:0", "log.min.free.bytes=0"]).start().await?;
        let output = pillion.log_with("Press Ctrl-C").await?;
        let printed = |prefix| {
            let found = output.split_whitespace().find_map(|word| word.strip_prefix(prefix));
            found.with_context(|| format!("pillion dev prints no {prefix}:\n{output}"))
        };
        let console = printed("http://")?.to_owned();
        let orders = connect(printed("ORDERS_DATABASE_URL=")?).await?;
        orders.batch_execute(&std::fs::read_to_string(format!("{EXAMPLE}/orders.sql"))?).await?;
        let payments = connect(printed("PAYMENTS_DATABASE_URL=")?).await?;
        payments.batch_execute(&std::fs::read_to_string(format!("{EXAMPLE}/payments.sql"))?).await?;
        Ok(Self { pillion, console, orders, payments, project })
    }

    fn python(&self, service: &str) -> Command {
        let script = format!(r#". "$0"; DATABASE_URL=${}_DATABASE_URL exec "$@""#, service.to_uppercase());
        let mut command = tool("bash");
        command.args(["-c", &script]).arg(self.project.path().join(".pillion-dev/env"));
        command.args([format!("{EXAMPLE}/run.sh"), format!("{EXAMPLE}/{service}.py")]).env("PGAPPNAME", "sql-saga");
        command.env("OTEL_SERVICE_NAME", service).env("OTEL_BSP_SCHEDULE_DELAY", "50");
        command
    }

    async fn serve(&self, service: &str) -> Result<Program> {
        Program::start(service, self.python(service)).await
    }

    /// Orders a book, and returns the order's id.
    async fn place(&self, customer: &str, timeout: &str) -> Result<String> {
        Ok(succeed(self.python("orders").args(["place", customer, timeout])).await?.trim().to_owned())
    }

    async fn until(&self, database: &Client, condition: &str) -> Result<()> {
        let query = format!("SELECT WHERE {condition}");
        let holds = wait_for(condition, || async { Ok(database.query_opt(&query, &[]).await?) });
        holds.await.map(drop).with_context(|| self.pillion.log())
    }

    async fn until_status(&self, order: &str, status: &str) -> Result<()> {
        self.until(&self.orders, &format!("(SELECT status FROM orders WHERE id = '{order}') = '{status}'")).await
    }

    /// The books in stock, Alice's and Bob's balance, and the number of waiting timeouts.
    async fn totals(&self) -> Result<[i32; 4]> {
        let select = "SELECT available, (SELECT count(*)::int FROM pillion.scheduled_events) FROM stock";
        let counts = self.orders.query_one(select, &[]).await?;
        let balances = self.payments.query("SELECT balance FROM accounts ORDER BY customer", &[]).await?;
        Ok([counts.get(0), balances[0].get(0), balances[1].get(0), counts.get(1)])
    }

    /// Waits until the order's trace is one tree that reaches the handler of `event_type`. Returns the spans between
    /// its root and that handler.
    async fn path_to(&self, order: &str, event_type: &str) -> Result<Vec<String>> {
        let traces =
            "SELECT DISTINCT split_part(tracingspancontext, '-', 2) FROM pillion.outbox WHERE aggregateid = $1";
        let row = self.orders.query_one(traces, &[&order]).await.context("an order's events share one trace")?;
        let url = format!("/api/trace?id={}", row.get::<_, &str>(0));
        let leaf = format!(": process {event_type}");
        let path = wait_for("a connected trace", || async {
            let spans = http::get(&self.console, &url).await?.body["all"].as_array().cloned().unwrap_or_default();
            let paths: Option<Vec<_>> = spans.iter().map(|span| path_from_root(span, &spans)).collect();
            Ok(paths.into_iter().flatten().find_map(|mut path| path.pop()?.ends_with(&leaf).then_some(path)))
        });
        path.await.context(http::get(&self.console, &url).await?.text)
    }
}

/// The spans below `place order` down to `span`, or `None` if one of them is missing.
fn path_from_root(span: &Value, spans: &[Value]) -> Option<Vec<String>> {
    let label = format!("{}: {}", span["service"].as_str()?, span["name"].as_str()?);
    if label == "orders: place order" {
        return Some(Vec::new());
    }
    let mut path = path_from_root(spans.iter().find(|parent| parent["spanId"] == span["parentSpanId"])?, spans)?;
    path.push(label);
    Some(path)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads psycopg and the OpenTelemetry SDK: make test-all"]
async fn the_sql_saga_example_finishes_each_order_in_one_trace() -> Result<()> {
    // The first run installs the packages, which must not count against the waits below.
    succeed(tool(format!("{EXAMPLE}/run.sh")).arg("--version")).await?;
    let mut saga = Saga::start().await?;
    let mut orders = saga.serve("orders").await?;

    let late = saga.place("alice", "0.2 seconds").await?;
    saga.until_status(&late, "timed out").await?;
    let mut payments = saga.serve("payments").await?;
    assert_eq!(saga.path_to(&late, "OrderCancelled").await?, [&THROUGH_TIMEOUT[..], &TO_PAYMENTS].concat());
    assert_eq!(saga.path_to(&late, "PaymentCompleted").await?, THROUGH_PAYMENTS);
    saga.until_status(&late, "timed out").await?;
    assert_eq!(saga.totals().await?, [10, 100, 10, 0], "the book is back in stock, and the late charge is refunded");

    // Alice's charge fails after her account is debited. Bob's order overtakes it.
    saga.payments.batch_execute("ALTER TABLE charges ADD CONSTRAINT broken CHECK (false)").await?;
    let (retried, declined) = (saga.place("alice", "1 hour").await?, saga.place("bob", "1 hour").await?);
    saga.until(&saga.payments, "EXISTS (SELECT FROM pillion.received_events WHERE error LIKE '%broken%')").await?;
    saga.until_status(&declined, "declined").await?;
    assert_eq!(saga.totals().await?, [9, 100, 10, 1]);

    let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'sql-saga'";
    ensure!(saga.payments.execute(disconnect, &[]).await? >= 2, "both services are connected");
    saga.payments.batch_execute("ALTER TABLE charges DROP CONSTRAINT broken").await?;
    saga.until_status(&retried, "confirmed").await.with_context(|| orders.log() + &payments.log())?;
    assert_eq!(saga.totals().await?, [9, 70, 10, 0]);
    assert_eq!(saga.path_to(&retried, "PaymentCompleted").await?, THROUGH_PAYMENTS);
    assert_eq!(saga.path_to(&declined, "PaymentDeclined").await?, THROUGH_PAYMENTS);

    orders.terminate().await?;
    payments.terminate().await?;
    assert_eq!(http::get(&saga.console, "/api/traces").await?.body["total"], 3, "polling exports no traces");
    saga.pillion.terminate().await
}

#[tokio::test]
async fn the_polyglot_saga_has_the_generated_file_with_the_two_changes_for_a_kafka_consumer() -> Result<()> {
    let project = tempfile::tempdir()?;
    Pillion::new("init orders inventory payments").current_dir(&project).succeed().await?;
    let generated = std::fs::read_to_string(project.path().join("pillion.toml"))?;
    let kept = generated.split("\n\n").filter(|section| !section.starts_with("[subscription.orders]"));
    let expected = Vec::from_iter(kept).join("\n\n").replace(
        r#"# declared.topics = ["outbox.event.order:3"]"#,
        r#"declared.topics = ["outbox.event.payment:1", "outbox.event.stock:1"]"#,
    );
    assert_eq!(include_str!("../../../examples/polyglot-saga/pillion.toml"), expected);
    Ok(())
}
