//! A collector beside the whole shop: one that gets its logs, and one that takes nothing and must hold up nobody's end; nor
//! may a broker that is gone.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use pillion_test_kit::wait_for;
use pillion_test_postgres::HeldPort;
use pillion_tests::otlp::OtlpReceiver;
use pillion_tests::shop::{BROKER, CONNECTOR, Shop};
use rustix::process::Signal;
use serde_json::json;

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Each has a second for its last spans, beside what its own end takes; a request to the collector has a minute.
const END_LIMIT: Duration = Duration::from_secs(10);

async fn place_order(shop: &Shop) -> Result<()> {
    let order = json!({ "customer": "ada", "sku": "bicycle", "quantity": 1, "amountCents": 500 });
    let traceparent = format!("traceparent: 00-{TRACE_ID}-00f067aa0ba902b7-01");
    let answer = shop.post("storefront", "/orders", &[&traceparent], &order).await?;
    let id = answer.body["orderId"].as_str().unwrap_or_default().to_owned();
    wait_for("the saga to end", || async {
        let answer = shop.get("order", &format!("/orders/{id}")).await?;
        Ok((answer.body["saga"]["state"] == "COMPLETED").then_some(()))
    })
    .await
}

fn services() -> Vec<&'static str> {
    Shop::names().filter(|name| ![CONNECTOR, BROKER].contains(name)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_gone_holds_up_nobodys_end() -> Result<()> {
    let mut shop = Shop::open(&[]).await?;
    place_order(&shop).await?;
    shop.kill(BROKER).await?;
    end_together(&mut shop, &services()).await?;
    end_together(&mut shop, &[CONNECTOR]).await
}

/// SIGTERM, and each has ended in time.
async fn end_together(shop: &mut Shop, names: &[&'static str]) -> Result<()> {
    for name in names {
        shop.signal(name, Signal::TERM)?;
    }
    let told = Instant::now();
    for name in names {
        while !shop.has_ended(name)? {
            ensure!(told.elapsed() < END_LIMIT, "{name} does not end:\n{}", shop.log());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        println!("{name} has ended after {} ms", told.elapsed().as_millis());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_that_is_gone_or_never_answers_holds_up_no_order_and_nobodys_end() -> Result<()> {
    // Connections are made by the kernel, and nobody reads from them.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let gone = HeldPort::any()?;
    for (address, protocol) in
        [(silent.local_addr()?, "grpc"), (silent.local_addr()?, "http/protobuf"), (gone.address(), "grpc")]
    {
        let mut shop = Shop::open(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{address}")),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
            ("OTEL_METRICS_EXPORTER", "otlp"),
            ("OTEL_LOGS_EXPORTER", "otlp"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "60000"),
            ("OTEL_BSP_EXPORT_TIMEOUT", "60000"),
            ("OTEL_BLRP_EXPORT_TIMEOUT", "60000"),
            // So that requests are under way when the end comes.
            ("OTEL_BSP_SCHEDULE_DELAY", "50"),
            ("OTEL_BLRP_SCHEDULE_DELAY", "50"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "50"),
        ])
        .await?;
        place_order(&shop).await?;
        for group in [services(), vec![CONNECTOR], vec![BROKER]] {
            end_together(&mut shop, &group).await.with_context(|| format!("{address} by {protocol}"))?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_of_services_and_of_pillion_arrive_with_their_trace() -> Result<()> {
    let receiver = OtlpReceiver::start().await?;
    let shop = Shop::open(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &receiver.endpoint()),
        ("OTEL_LOGS_EXPORTER", "otlp"),
        ("OTEL_BLRP_SCHEDULE_DELAY", "50"),
    ])
    .await?;
    place_order(&shop).await?;
    let has = |service: &str, text: &str, trace_id: &[u8]| {
        receiver.records().iter().any(|received| {
            let body = received.record.body.as_ref().and_then(|body| body.value.as_ref());
            let says = matches!(body, Some(Value::StringValue(body)) if body.contains(text));
            received.service == service && says && received.record.trace_id == trace_id
        })
    };
    let trace_id: Vec<u8> = (0..16).map(|at| u8::from_str_radix(&TRACE_ID[at * 2..at * 2 + 2], 16).unwrap()).collect();
    wait_for("the lines of everybody", || async {
        let of_the_order = has("payment", "OrderPlaced of", &trace_id) && has("order", "MailSent of", &trace_id);
        Ok((of_the_order && has("pillion", "", &[])).then_some(()))
    })
    .await
}
