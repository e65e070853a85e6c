//! Measures the example saga: `saga_load [ORDERS] [RATE] [STYLE]`. `make bench-compare` builds it.
//!
//! First as many orders as go through, of which only so many are under way at a time, until the last one's mail is sent, and what of the processor each process took for
//! one; then so many a second, with the time from the request until the order service knows that the mail is sent. Spans
//! are all kept and received in this process. A rate of 0 skips the second part.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use pillion_test_postgres::Server;
use pillion_tests::otlp::OtlpReceiver;
use pillion_tests::processor_time;
use pillion_tests::saga::{Saga, SagaOptions};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_postgres::Client;

/// Requests at a time.
const REQUESTS: usize = 32;
/// Orders whose saga has not ended.
const UNDER_WAY_MAX: i64 = 400;
/// Between two looks at them; each takes from the processors that are measured.
const LOOK: Duration = Duration::from_millis(100);

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let orders: usize = arguments.next().map_or(Ok(1000), |text| text.parse())?;
    let rate: u64 = arguments.next().map_or(Ok(50), |text| text.parse())?;
    let style = arguments.next().unwrap_or_else(|| "choreographed".to_owned());
    let receiver = OtlpReceiver::start().await?;
    let endpoint = (std::env::var("SAGA_LOAD_SPANS").as_deref() != Ok("off")).then(|| receiver.endpoint());
    let options = SagaOptions { otlp_endpoint: endpoint, ..SagaOptions::default() };
    // Postgres' own default; tests get along with less.
    let postgres = Server::start_with(&["shared_buffers=128MB"]).await?;
    let saga = Arc::new(Saga::start(postgres, options).await?);
    saga.database("inventory")
        .await?
        .batch_execute("INSERT INTO stock (sku, available) VALUES ('nail', 1000000)")
        .await?;
    place(&saga, &style, 20).await?;

    let before = Processors::look(&saga)?;
    let begun = Instant::now();
    place(&saga, &style, orders).await?;
    let taken = begun.elapsed();
    finished(&saga, orders + 20).await?;
    let done = begun.elapsed();
    let per_second = |time: Duration| orders as f64 / time.as_secs_f64();
    println!("{orders} orders: taken at {:.0}/s, done at {:.0}/s", per_second(taken), per_second(done));
    Processors::look(&saga)?.print_since(&before, orders);
    if rate == 0 {
        return Ok(());
    }

    let mut began = Vec::new();
    let mut interval = tokio::time::interval(Duration::from_micros(1_000_000 / rate));
    for _ in 0..rate * 10 {
        interval.tick().await;
        let saga = Arc::clone(&saga);
        let style = style.clone();
        began.push(tokio::spawn(async move {
            let at = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
            anyhow::Ok((saga.place(&style, "ada", "nail").await?, at))
        }));
    }
    let mut orders_at = Vec::new();
    for order in began {
        orders_at.push(order.await??);
    }
    finished(&saga, orders + 20 + orders_at.len()).await?;
    let client = saga.database("order").await?;
    let select = "SELECT extract(epoch FROM max(at))::float8 FROM saga_log WHERE order_id::text = $1";
    let mut latencies = Vec::new();
    for (order_id, at) in orders_at {
        let ended: f64 = client.query_one(select, &[&order_id]).await?.get(0);
        latencies.push((ended - at) * 1e3);
    }
    latencies.sort_by(f64::total_cmp);
    let at = |share: f64| latencies[((latencies.len() - 1) as f64 * share) as usize];
    println!("at {rate}/s: p50 {:.1} ms, p90 {:.1} ms, p99 {:.1} ms", at(0.5), at(0.9), at(0.99));
    // The last spans leave with their exporters' next batch.
    tokio::time::sleep(Duration::from_secs(6)).await;
    let spans = receiver.all();
    let ids: HashSet<_> = spans.iter().map(|one| &one.span.span_id).collect();
    let orphans =
        spans.iter().map(|one| &one.span.parent_span_id).filter(|parent| !parent.is_empty() && !ids.contains(parent));
    let traced = spans.iter().filter(|one| one.span.name == "create order").count();
    let placed = orders + 20 + latencies.len();
    println!("{} spans of {traced} of {placed} orders; {} lack their parent", spans.len(), orphans.count());
    Ok(())
}

/// Processor time of everybody so far.
struct Processors(Vec<(&'static str, Duration)>);

impl Processors {
    fn look(saga: &Saga) -> Result<Self> {
        let times = saga.processes().into_iter().map(|(name, id)| Ok((name, processor_time::with_children(id)?)));
        let mut times: Vec<_> = times.collect::<Result<_>>()?;
        // All the others are its children.
        times.push(("the generator, and the spans' receiver", processor_time::alone(std::process::id())?));
        Ok(Self(times))
    }

    /// What each took for one order, and its share of what all but the generator took.
    fn print_since(&self, before: &Self, orders: usize) {
        let taken = self.0.iter().zip(&before.0).map(|((name, now), (_, then))| (*name, now.saturating_sub(*then)));
        let mut taken: Vec<(&str, Duration)> = taken.collect();
        let generator = taken.pop();
        let all: Duration = taken.iter().map(|(_, time)| *time).sum();
        for (name, time) in taken.iter().copied().chain([("together", all)]).chain(generator) {
            let share = 100.0 * time.as_secs_f64() / all.as_secs_f64().max(1e-9);
            let each = time.as_secs_f64() * 1e3 / orders as f64;
            println!("{name}: {each:.2} ms of processor time an order, {share:.0} %");
        }
    }
}

/// Places so many orders, [`REQUESTS`] requests at a time over connections that are kept. So many may be under way, and no
/// more: what is measured is a rate that goes on, not how a queue is filled that waits too long for its answers.
async fn place(saga: &Arc<Saga>, style: &str, orders: usize) -> Result<()> {
    let (left, is_full) = (Arc::new(AtomicUsize::new(orders)), Arc::new(AtomicBool::new(false)));
    let mut placing = JoinSet::new();
    for _ in 0..REQUESTS {
        let (left, is_full, style) = (Arc::clone(&left), Arc::clone(&is_full), style.to_owned());
        let mut client = OrderClient::connect(saga).await?;
        placing.spawn(async move {
            while left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
                while is_full.load(Ordering::Relaxed) {
                    tokio::time::sleep(LOOK).await;
                }
                client.place(&style).await.context("an order is not taken")?;
            }
            anyhow::Ok(())
        });
    }
    let client = saga.database("order").await?;
    loop {
        tokio::select! {
            placed = placing.join_next() => match placed {
                Some(placed) => placed??,
                None => return Ok(()),
            },
            () = tokio::time::sleep(LOOK) => is_full.store(under_way(&client).await? > UNDER_WAY_MAX, Ordering::Relaxed),
        }
    }
}

/// Sagas that have not ended: by an index that holds nothing else.
async fn under_way(client: &Client) -> Result<i64> {
    let select = "SELECT count(*) FROM sagas WHERE state IN ('STARTED', 'COMPENSATING')";
    Ok(client.query_one(select, &[]).await?.get(0))
}

/// Waits until every saga has ended, and ended well.
async fn finished(saga: &Saga, orders: usize) -> Result<()> {
    let client = saga.database("order").await?;
    while under_way(&client).await? > 0 {
        tokio::time::sleep(LOOK).await;
    }
    let completed = "SELECT count(*) FROM sagas WHERE state = 'COMPLETED'";
    let completed: i64 = client.query_one(completed, &[]).await?.get(0);
    ensure!(usize::try_from(completed)? == orders, "{completed} of {orders} orders ended well");
    Ok(())
}

/// A kept connection to the order service, as a storefront has it.
struct OrderClient {
    stream: BufReader<TcpStream>,
    answer: String,
}

impl OrderClient {
    async fn connect(saga: &Saga) -> Result<Self> {
        let stream = TcpStream::connect(saga.address("order")?).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), answer: String::new() })
    }

    async fn place(&mut self, style: &str) -> Result<()> {
        let order = json!({"customer": "ada", "sku": "nail", "quantity": 1, "amountCents": 1000, "style": style});
        let body = order.to_string();
        let head = "POST /orders HTTP/1.1\r\nhost: order\r\ncontent-type: application/json\r\ncontent-length:";
        self.stream.write_all(format!("{head} {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
        let (mut length, mut is_first) = (0, true);
        loop {
            self.answer.clear();
            ensure!(self.stream.read_line(&mut self.answer).await? > 0, "the order service closes the connection");
            let line = self.answer.trim_end().to_ascii_lowercase();
            if std::mem::take(&mut is_first) {
                ensure!(line.contains(" 202 "), "{line}");
            } else if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse()?;
            } else if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        Ok(())
    }
}
