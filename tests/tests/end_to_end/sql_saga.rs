//! examples/sql-saga on `pillion dev`, as docs/saga.md runs it.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::connect;
use pillion_test_kit::program::{succeed, tool};
use pillion_test_kit::{Pillion, Program, Running, http, wait_for};
use serde_json::Value;
use tokio::process::Command;
use tokio_postgres::Client;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/sql-saga");
const RELAY: &str = "pillion: outbox relay";
/// The payment service has no SDK, so it has no span between the delivery of an order's event and the relay of its own.
const THROUGH_PAYMENTS: [&str; 4] =
    [RELAY, "pillion: deliver outbox.event.order", RELAY, "pillion: deliver outbox.event.payment"];
const THROUGH_TIMEOUT: [&str; 3] = [RELAY, "pillion: deliver outbox.event.payment", "orders: process PaymentTimedOut"];

struct Saga {
    pillion: Running,
    console: String,
    database_url: String,
    otlp_endpoint: String,
    database: Client,
}

impl Saga {
    async fn start() -> Result<Self> {
        let dev = Pillion::new("dev --config pillion.toml --listen 127.0.0.1:0").current_dir(EXAMPLE);
        let pillion = dev.set(["ui.listen=127.0.0.1:0", "log.min.free.bytes=0"]).start().await?;
        let output = pillion.log_with("Press Ctrl-C").await?;
        let printed = |prefix| {
            let found = output.split_whitespace().find_map(|word| word.strip_prefix(prefix));
            found.with_context(|| format!("pillion dev prints no {prefix}:\n{output}"))
        };
        let database_url = format!("postgresql://{}", printed("postgresql://")?);
        let otlp_endpoint = printed("OTEL_EXPORTER_OTLP_ENDPOINT=")?.to_owned();
        let console = printed("http://")?.to_owned();
        let database = connect(&database_url).await?;
        let saga = Self { pillion, console, database_url, otlp_endpoint, database };
        saga.database.batch_execute(&std::fs::read_to_string(format!("{EXAMPLE}/schema.sql"))?).await?;
        Ok(saga)
    }

    fn python(&self, file: &str) -> Command {
        let mut command = tool(format!("{EXAMPLE}/run.sh"));
        command.arg(format!("{EXAMPLE}/{file}")).env("DATABASE_URL", &self.database_url).env("PGAPPNAME", "sql-saga");
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", &self.otlp_endpoint).env("OTEL_BSP_SCHEDULE_DELAY", "50");
        command
    }

    async fn serve(&self, file: &str) -> Result<Program> {
        Program::start(file, self.python(file)).await
    }

    /// Orders a book, and returns the order's id.
    async fn place(&self, customer: &str, timeout: &str) -> Result<String> {
        Ok(succeed(self.python("orders.py").args(["place", customer, timeout])).await?.trim().to_owned())
    }

    async fn until(&self, condition: &str) -> Result<()> {
        let query = format!("SELECT WHERE {condition}");
        let holds = wait_for(condition, || async { Ok(self.database.query_opt(&query, &[]).await?) });
        holds.await.map(drop).with_context(|| self.pillion.log())
    }

    async fn until_status(&self, order: &str, status: &str) -> Result<()> {
        self.until(&format!("(SELECT status FROM orders.orders WHERE id = '{order}') = '{status}'")).await
    }

    /// The books in stock, Alice's and Bob's balance, and the number of waiting timeouts.
    async fn totals(&self) -> Result<[i32; 4]> {
        let select = "SELECT (SELECT available FROM orders.stock),
                             (SELECT balance FROM payments.accounts WHERE customer = 'alice'),
                             (SELECT balance FROM payments.accounts WHERE customer = 'bob'),
                             (SELECT count(*)::int FROM orders.scheduled_events)";
        let row = self.database.query_one(select, &[]).await?;
        Ok([0, 1, 2, 3].map(|column| row.get(column)))
    }

    /// Waits until the order's trace is one tree that reaches the handler of `event_type`. Returns the spans between
    /// its root and that handler.
    async fn path_to(&self, order: &str, event_type: &str) -> Result<Vec<String>> {
        let traces = "SELECT split_part(tracingspancontext, '-', 2) FROM orders.outbox WHERE aggregateid = $1
                UNION SELECT split_part(tracingspancontext, '-', 2) FROM payments.outbox WHERE aggregateid = $1";
        let row = self.database.query_one(traces, &[&order]).await.context("an order's events share one trace")?;
        let url = format!("/api/trace?id={}", row.get::<_, &str>(0));
        let leaf = format!("orders: process {event_type}");
        let path = wait_for("a connected trace", || async {
            let spans = http::get(&self.console, &url).await?.body["all"].as_array().cloned().unwrap_or_default();
            let paths: Option<Vec<_>> = spans.iter().map(|span| path_from_root(span, &spans)).collect();
            Ok(paths.into_iter().flatten().find_map(|mut path| (path.pop()? == leaf).then_some(path)))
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
    let mut orders = saga.serve("orders.py").await?;

    let late = saga.place("alice", "0.2 seconds").await?;
    saga.until_status(&late, "timed out").await?;
    let mut payments = saga.serve("payments.py").await?;
    assert_eq!(saga.path_to(&late, "PaymentRefunded").await?, [&THROUGH_TIMEOUT[..], &THROUGH_PAYMENTS].concat());
    assert_eq!(saga.path_to(&late, "PaymentCompleted").await?, THROUGH_PAYMENTS);
    saga.until_status(&late, "timed out").await?;
    assert_eq!(saga.totals().await?, [10, 100, 10, 0], "the book is back in stock, and the late charge is refunded");

    // Alice's charge fails after her account is debited. Bob's order overtakes it.
    saga.database.batch_execute("ALTER TABLE payments.charges ADD CONSTRAINT broken CHECK (false)").await?;
    let (retried, declined) = (saga.place("alice", "1 hour").await?, saga.place("bob", "1 hour").await?);
    saga.until("EXISTS (SELECT FROM payments.received_events WHERE error LIKE '%broken%')").await?;
    saga.until_status(&declined, "declined").await?;
    assert_eq!(saga.totals().await?, [9, 100, 10, 1]);

    let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'sql-saga'";
    ensure!(saga.database.execute(disconnect, &[]).await? >= 2, "both services are connected");
    saga.database.batch_execute("ALTER TABLE payments.charges DROP CONSTRAINT broken").await?;
    saga.until_status(&retried, "confirmed").await.with_context(|| orders.log() + &payments.log())?;
    assert_eq!(saga.totals().await?, [9, 70, 10, 0]);
    assert_eq!(saga.path_to(&retried, "PaymentCompleted").await?, THROUGH_PAYMENTS);
    assert_eq!(saga.path_to(&declined, "PaymentDeclined").await?, THROUGH_PAYMENTS);

    orders.terminate().await?;
    payments.terminate().await?;
    saga.pillion.terminate().await
}
