//! The demo without the shop: an order service and a shipping service inside this process, linked by an outbox.
//!
//! ```text
//! orders: BEGIN, INSERT orders, INSERT outbox, COMMIT → connector → broker → shipping: INSERT shipments
//! ```
//! They use PostgreSQL and the Kafka protocol as separate processes would, and each exports spans under its own name.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use opentelemetry::trace::{SpanKind, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue};
use pillion_client::{ConsumedRecord, Consumer};
use pillion_trace_context::conventions::{KAFKA, MESSAGING_DESTINATION_NAME, MESSAGING_SYSTEM};
use pillion_trace_context::telemetry::{SpanPipeline, TelemetrySettings};
use pillion_trace_context::{TraceContext, TraceParent};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, NoTls, Row};

use super::event::Event;
use super::setting_up::{self, Addresses};
use super::started::Started;
use super::{DemoOptions, INSTALL_SHOP, show, trace_tree};

const DATABASE: &str = "demo";
const TOPIC: &str = "outbox.event.order";

/// The connector creates the outbox table.
const TABLES: &str = "SET client_min_messages = warning;
    CREATE TABLE IF NOT EXISTS orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, item text NOT NULL);
    CREATE TABLE IF NOT EXISTS shipments (order_id text PRIMARY KEY)";

const INSERT_ORDER: &str = "INSERT INTO orders (item) VALUES ($1) RETURNING id::text";
const INSERT_EVENT: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext) \
    VALUES (gen_random_uuid(), 'order', $1, 'OrderPlaced', jsonb_build_object('item', $2::text), $3)";
const INSERT_SHIPMENT: &str = "INSERT INTO shipments VALUES ($1) ON CONFLICT DO NOTHING";

/// Each order's item, and how its transaction ends. The last one commits, so its event proves that none is on its way.
const ORDERS: [(&str, &str); 3] = [("bicycle", "COMMIT"), ("unicorn", "ROLLBACK"), ("helmet", "COMMIT")];

const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The two services.
pub(super) struct BuiltInFlow {
    orders: Service,
    shipping: Service,
}

/// A service's span exporter; `None` if tracing is disabled.
struct Service(Option<SpanPipeline>);

impl BuiltInFlow {
    /// Exports the services' spans to where `telemetry` sends pillion's own.
    pub(super) fn new(telemetry: &TelemetrySettings) -> Result<Self> {
        let service = |name: &str| {
            let mut settings = telemetry.clone();
            name.clone_into(&mut settings.service_name);
            SpanPipeline::start(&settings).map(Service)
        };
        Ok(Self { orders: service("orders")?, shipping: service("shipping")? })
    }

    /// Places the orders, checks their events and prints a trace. Without `once`, it then handles further events.
    pub(super) async fn run(&self, started: &mut Started, options: &DemoOptions) -> Result<()> {
        println!("Starting the built-in outbox demo.");
        let (directory, postgres) = setting_up::start_postgres(started, options, &[DATABASE]).await?;
        let url = postgres.url(DATABASE);
        // The shop's services must not find these events if they use the same --data-dir later.
        let data = directory.join("built-in-broker");
        let addresses = setting_up::start_pillion(started, options, &data, &[(DATABASE, &url)]).await?;

        started.doing = "processing the orders";
        let (client, mut consumer) = setting_up::watch(&addresses.broker, &[TOPIC], 1).await?;
        let (database, connection) =
            tokio_postgres::connect(&url, NoTls).await.context("cannot connect to PostgreSQL")?;
        tokio::spawn(connection);
        database.batch_execute(TABLES).await?;

        let flow = async {
            let mut trace_id = self.place_and_ship(&database, &mut consumer).await?;
            match options.trace_store.as_ref().zip(trace_id.as_ref()) {
                Some((store, id)) => {
                    let tree = trace_tree::fetch(store, id, "shipping").await?;
                    println!("\nOne trace follows the first order through the outbox to its consumer:\n{tree}");
                }
                None => trace_id = None,
            }
            println!(
                "\nThe full demo is a shop of eight services with sagas. To get it, run this in a clone of pillion's\n\
                 repository, and start `pillion demo` again (or run `make demo` there):\n  {INSTALL_SHOP}"
            );
            if options.once {
                return Ok(());
            }
            print_next_steps(&addresses, &url, trace_id.as_deref());
            loop {
                self.ship_next(&database, &mut consumer).await?;
            }
        };
        let outcome = tokio::select! {
            outcome = flow => outcome,
            ended = started.ended() => ended,
        };
        client.shutdown().await;
        outcome
    }

    /// Returns the first order's trace ID if that trace is sampled.
    async fn place_and_ship(&self, database: &Client, consumer: &mut Consumer) -> Result<Option<String>> {
        println!("\nThe order service inserts each order and its event in one transaction:");
        let mut committed = Vec::new();
        let mut traces = Vec::new();
        for (item, end) in ORDERS {
            let (order_id, trace) = self.place_order(database, item, end).await?;
            println!("  order {order_id}  {item:<8} BEGIN; INSERT INTO orders; INSERT INTO outbox; {end}");
            if end == "COMMIT" {
                committed.push(order_id);
                traces.push(trace);
            }
        }

        println!("\nThe shipping service consumes the events (ms: time since the commit):\n{}", Event::heading());
        let mut shipped = Vec::new();
        let deadline = Instant::now() + EVENT_TIMEOUT;
        while shipped.last() != committed.last() && Instant::now() < deadline {
            shipped.extend(self.ship_next(database, consumer).await?);
        }
        ensure!(
            shipped == committed,
            "expected the events of orders [{}], but received [{}]",
            committed.join(", "),
            shipped.join(", ")
        );
        println!("\nBoth committed events arrived once and in order. The rolled-back order published nothing.");
        let first = traces.into_iter().next().flatten();
        Ok(first.filter(TraceParent::is_sampled).map(|parent| parent.trace_id.to_string()))
    }

    /// Returns the order's ID, and the trace context that was stored in its outbox row.
    async fn place_order(
        &self,
        database: &Client,
        item: &str,
        end: &'static str,
    ) -> Result<(String, Option<TraceParent>)> {
        let service = &self.orders;
        let request =
            service.span(&Context::new(), "place order", SpanKind::Internal, [KeyValue::new("item", item.to_owned())]);
        service.query(&request, database, "BEGIN", &[]).await?;
        let inserted = service.query(&request, database, INSERT_ORDER, &[&item]).await?;
        let order_id: String = inserted.first().context("PostgreSQL returned no order ID")?.try_get(0)?;

        let producer = service.span(&request, "order create", SpanKind::Producer, messaging_attributes());
        let trace = TraceParent::from_span_context(producer.span().span_context());
        service
            .query(&producer, database, INSERT_EVENT, &[&order_id, &item, &trace.map(|trace| trace.to_string())])
            .await?;
        producer.span().end();

        service.query(&request, database, end, &[]).await?;
        Ok((order_id, trace))
    }

    /// Prints and handles the events of one poll. Returns their order IDs.
    async fn ship_next(&self, database: &Client, consumer: &mut Consumer) -> Result<Vec<String>> {
        let mut order_ids = Vec::new();
        for (record, event) in show::next(consumer, &mut []).await? {
            let name = format!("process {TOPIC}");
            let span = self.shipping.span(&trace_of(&record), &name, SpanKind::Consumer, messaging_attributes());
            self.shipping.query(&span, database, INSERT_SHIPMENT, &[&event.key.replace('\0', "")]).await?;
            order_ids.push(event.key);
        }
        Ok(order_ids)
    }
}

impl Service {
    /// Starts a child span of `parent`. It ends when the returned context is dropped.
    fn span(
        &self,
        parent: &Context,
        name: &str,
        kind: SpanKind,
        attributes: impl IntoIterator<Item = KeyValue>,
    ) -> Context {
        let Some(tracer) = self.0.as_ref().map(SpanPipeline::tracer) else { return Context::new() };
        let builder = tracer.span_builder(name.to_owned()).with_kind(kind).with_attributes(attributes);
        parent.with_span(builder.start_with_context(tracer, parent))
    }

    /// Runs a statement in a span that is named for its operation and table.
    async fn query(
        &self,
        parent: &Context,
        database: &Client,
        sql: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        let name = sql.split(' ').filter(|word| *word != "INTO").take(2).collect::<Vec<_>>().join(" ");
        let attributes = [KeyValue::new("db.system.name", "postgresql"), KeyValue::new("db.query.text", sql)];
        let _span = self.span(parent, &name, SpanKind::Client, attributes);
        database.query(sql, parameters).await.with_context(|| format!("{name} failed"))
    }
}

fn messaging_attributes() -> [KeyValue; 2] {
    [KeyValue::new(MESSAGING_SYSTEM, KAFKA), KeyValue::new(MESSAGING_DESTINATION_NAME, TOPIC)]
}

fn trace_of(record: &ConsumedRecord) -> Context {
    let headers = record.headers.iter().map(|header| (&*header.key, header.value.as_deref()));
    TraceContext::from_headers(headers).map(|trace| trace.to_opentelemetry()).unwrap_or_default()
}

fn print_next_steps(addresses: &Addresses, database_url: &str, trace_id: Option<&str>) {
    println!(
        "
Publish an event of your own, in another terminal:
  psql '{database_url}' -c \"INSERT INTO outbox VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{{}}')\"
  pillion consume {TOPIC} -b {}

New events appear below. Press Ctrl-C to stop.",
        addresses.broker
    );
    match (addresses.console, trace_id) {
        (Some(console), Some(id)) => println!("\nOpen http://{console}/#/traces/{id}"),
        (Some(console), None) => println!("\nOpen http://{console}/"),
        (None, _) => {}
    }
}
