//! examples/minimal-saga on `pillion dev`, as its README runs it.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::http::request;
use pillion_test_kit::postgres::connect;
use pillion_test_kit::{Pillion, Program, program, wait_for};
use pillion_tests::otlp::{OtlpReceiver, ReceivedSpan};
use serde_json::json;
use tokio::process::Command;
use tokio_postgres::Client;

const TRACE_ID: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const CALLER_SPAN_ID: u64 = 0x00f0_67aa_0ba9_02b7;

/// `pillion dev` with both outboxes, and a collector.
struct Environment {
    pillion: Program,
    database_url: String,
    database: Client,
    collector: OtlpReceiver,
}

/// Both services.
struct Services {
    orders: Program,
    payments: Program,
    address: String,
}

fn traced_command(name: &str, collector: &OtlpReceiver) -> Result<Command> {
    let mut command = program::command(name)?;
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector.endpoint()).env("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc");
    command.env("OTEL_BSP_SCHEDULE_DELAY", "50").env("NO_COLOR", "1");
    Ok(command)
}

impl Environment {
    async fn start() -> Result<Self> {
        let collector = OtlpReceiver::start().await?;
        let mut command = traced_command("pillion", &collector)?;
        command.args(["dev", "--table", "orders.outbox", "--table", "payments.outbox"]);
        command.args(["--listen", "127.0.0.1:0", "--set", "ui.listen=127.0.0.1:0"]);
        let pillion = Program::start("pillion dev", command).await?;
        let output = pillion.log_with("postgresql://").await?;
        let url = output.split_whitespace().find(|word| word.starts_with("postgresql://"));
        let database_url = url.context("pillion dev prints its database URL")?.to_owned();
        let database = connect(&database_url).await?;
        let streaming = "SELECT FROM pg_stat_replication WHERE state = 'streaming'";
        wait_for("the connector to stream", || async { Ok(database.query(streaming, &[]).await?.pop()) }).await?;
        Ok(Self { pillion, database_url, database, collector })
    }

    async fn start_services(&self) -> Result<Services> {
        let start = async |name| {
            let mut command = traced_command(name, &self.collector)?;
            command.env("DATABASE_URL", &self.database_url).env("HTTP_LISTEN", "127.0.0.1:0");
            command.env("KAFKA_BOOTSTRAP_SERVERS", self.pillion.first_line());
            Program::start(name, command).await
        };
        let (orders, payments) = (start("orders").await?, start("payments").await?);
        let (_, address) = orders.first_line().split_once("http://").context("orders logs its address")?;
        Ok(Services { address: address.to_owned(), orders, payments })
    }

    /// The books in stock, Alice's and Bob's balance, and the number of payment events.
    async fn totals(&self) -> Result<[i64; 4]> {
        let select = "SELECT (SELECT available::bigint FROM orders.stock),
                             (SELECT balance FROM payments.accounts WHERE customer = 'alice'),
                             (SELECT balance FROM payments.accounts WHERE customer = 'bob'),
                             (SELECT count(*) FROM payments.outbox)";
        let row = self.database.query_one(select, &[]).await?;
        Ok([0, 1, 2, 3].map(|column| row.get(column)))
    }

    async fn rewind(&self, group: &str, topic: &str) -> Result<()> {
        let reset = format!("group reset-offsets {group} --topic {topic} --to start --execute --bootstrap");
        Pillion::new(&reset).arg(self.pillion.first_line()).succeed().await.map(drop)
    }
}

impl Services {
    /// Orders a book and returns the order's final status.
    async fn order(&self, customer: &str, headers: &[&str]) -> Result<String> {
        let order = json!({ "customer": customer, "item": "book", "quantity": 1 });
        let placed = request(&self.address, "POST", "/orders", headers, Some(&order)).await?;
        ensure!(placed.body["status"] == "pending", "{placed:?}\n{}", self.orders.log());
        let path = format!("/orders/{}", placed.body["id"]);
        let status = wait_for("the saga to end", || async {
            let order = request(&self.address, "GET", &path, &[], None).await?.body;
            Ok(order["status"].as_str().filter(|status| *status != "pending").map(str::to_owned))
        });
        status.await.with_context(|| format!("{}\n{}", self.orders.log(), self.payments.log()))
    }

    async fn stop(mut self) -> Result<()> {
        self.orders.terminate().await?;
        self.payments.terminate().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_is_confirmed_or_compensated_and_redelivery_changes_nothing() -> Result<()> {
    let mut environment = Environment::start().await?;
    let services = environment.start_services().await?;
    assert_eq!(services.order("alice", &[]).await?, "confirmed");
    assert_eq!(environment.totals().await?, [9, 70, 10, 1]);
    assert_eq!(services.order("bob", &[]).await?, "cancelled");
    assert_eq!(environment.totals().await?, [9, 70, 10, 2], "Bob's book is back in stock");

    for (quantity, status) in [(10, 409), (0, 422), (-1, 422)] {
        let order = json!({ "customer": "alice", "item": "book", "quantity": quantity });
        assert_eq!(request(&services.address, "POST", "/orders", &[], Some(&order)).await?.status, status);
    }

    assert!(!services.payments.log().contains("ERROR"), "a first start logs no error: {}", services.payments.log());
    services.stop().await?;
    environment.rewind("payments", "outbox.event.order").await?;
    environment.rewind("orders", "outbox.event.payment").await?;
    let services = environment.start_services().await?;
    for service in [&services.orders, &services.payments] {
        wait_for("both events to be delivered again", || async {
            Ok((service.log().matches("skipped the duplicate event").count() == 2).then_some(()))
        })
        .await?;
    }
    assert_eq!(environment.totals().await?, [9, 70, 10, 2], "nothing is charged or released twice");

    let invalid = "INSERT INTO orders.outbox VALUES (gen_random_uuid(), 'order', '0', 'OrderPlaced', '{}')";
    environment.database.execute(invalid, &[]).await?;
    services.payments.log_with("skipped the invalid record").await?;
    assert_eq!(services.order("alice", &[]).await?, "confirmed");
    services.stop().await?;
    environment.pillion.terminate().await
}

/// The spans from the caller's child down to `leaf`, or `None` while one of them has not arrived.
fn path_to(leaf: &str, spans: &[ReceivedSpan]) -> Option<Vec<String>> {
    let mut span = spans.iter().find(|span| span.label() == leaf)?;
    let mut path = vec![span.label()];
    while span.span.parent_span_id != CALLER_SPAN_ID.to_be_bytes() {
        span = spans.iter().find(|parent| parent.span.span_id == span.span.parent_span_id)?;
        path.insert(0, span.label());
    }
    Some(path)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_trace_covers_both_services_and_polling_creates_none() -> Result<()> {
    let mut environment = Environment::start().await?;
    let services = environment.start_services().await?;
    let traceparent = format!("traceparent: 00-{TRACE_ID:032x}-{CALLER_SPAN_ID:016x}-01");
    assert_eq!(services.order("bob", &[&traceparent]).await?, "cancelled");

    let path = wait_for("the whole trace", || async {
        Ok(path_to("orders: process outbox.event.payment", &environment.collector.trace(&TRACE_ID.to_be_bytes())))
    });
    let expected = [
        "orders: POST /orders",
        "pillion: outbox relay",
        "payments: process outbox.event.order",
        "pillion: outbox relay",
        "orders: process outbox.event.payment",
    ];
    assert_eq!(path.await?, expected);

    services.stop().await?;
    let mut others = environment.collector.all();
    others.retain(|span| span.service != "pillion" && span.span.trace_id != TRACE_ID.to_be_bytes());
    assert!(others.is_empty(), "{others:?}");
    environment.pillion.terminate().await
}
