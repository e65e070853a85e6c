//! What a newcomer runs first.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Program, http, program, succeed, tool, wait_for};

use tempfile::TempDir;

/// The demo finds the shop beside its own binary.
fn demo_with_shop() -> Result<Pillion> {
    program::path("shop")?;
    Ok(Pillion::new("demo"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_shows_its_orders_in_both_styles_and_ends_with_success() -> Result<()> {
    let shown = demo_with_shop()?.arg("--once").succeed().await?;
    for event in [
        "OrderPlaced",
        "PaymentCompleted",
        "StockReserved",
        "OrderConfirmed",
        "MailSent",
        "ReserveStock",
        "StockUnavailable",
        "PaymentRefunded",
        "OrderCancelled",
    ] {
        assert!(shown.contains(event), "{event} is not shown:\n{shown}");
    }
    Ok(())
}

/// Each fault with what must be on the screen beside the demo's own verdict.
const FAULTS: [(&str, &[&str]); 6] = [
    ("payment-declined", &["PaymentDeclined", "saga ABORTED", "above the limit"]),
    ("out-of-stock", &["RefundPayment", "saga COMPENSATED", "UNDONE", "not enough stock"]),
    ("db-paused", &["HTTP 500", "saga COMPLETED"]),
    ("slow-payment", &["no response, retry 1", "Payments of the order: COMPLETED"]),
    ("duplicate-events", &["saga COMPLETED", "Payments of the order: COMPLETED"]),
    ("poison", &["Parked", "outbox.event.order-2", "saga COMPLETED"]),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_on_request_is_shown_and_ends_as_it_must() -> Result<()> {
    for (fault, expected) in FAULTS {
        let shown = demo_with_shop()?.args(["--once", "--fault", fault]).succeed().await?;
        for text in expected {
            assert!(shown.contains(text), "{fault}: {text} is not shown:\n{shown}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_that_times_out_in_a_slow_database_is_placed_again() -> Result<()> {
    // Only the first order exceeds the shop's statement timeout.
    let slow = "create sequence if not exists attempts;
        alter table orders add check (pg_sleep(case nextval('attempts') when 1 then 60 else 0 end) is not null)";
    let script = r#"#!/bin/sh
        [ "$*" = "order --migrate" ] || exec "$SHOP" "$@"
        "$SHOP" "$@" && psql "$DATABASE_URL" -c "$SLOW""#;
    let directory = tempfile::tempdir()?;
    // Another process writes it, because a file that this one has open for writing cannot be run.
    succeed(tool("sh").current_dir(&directory).args(["-c", r#"printf %s "$0" > shop; chmod +x shop"#, script])).await?;
    let demo = Pillion::new("demo --once --fault payment-declined --services-dir").arg(directory.path());
    let shop = program::path("shop")?.display().to_string();
    let shown = demo.envs([("SHOP", &*shop), ("SLOW", slow)]).succeed().await?;
    assert!(shown.contains(", and is repeated. The failed attempt may") && shown.contains("saga ABORTED"), "{shown}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demo_that_fails_says_at_what_with_which_fault_and_what_postgres_said() -> Result<()> {
    let occupied = std::net::TcpListener::bind("127.0.0.1:0")?;
    let address = occupied.local_addr()?.to_string();
    let said = demo_with_shop()?.args(["--once", "--fault=db-paused", "--listen", &address]).fail().await?;
    for text in [
        "--fault=db-paused` failed while starting the broker and the connectors",
        &address,
        "PostgreSQL's log ends",
        "database system is ready to accept connections",
    ] {
        assert!(said.contains(text), "{text} is not said:\n{said}");
    }
    Ok(())
}

/// A directory with the pillion binary and nothing else, as `cargo install` leaves it.
fn install_alone() -> Result<TempDir> {
    let binary = program::path("pillion")?;
    let directory = tempfile::tempdir_in(binary.parent().context("the binary is in a directory")?)?;
    // Running a fresh copy can fail with ETXTBSY while another test forks. A hard link is never open for writing.
    std::fs::hard_link(&binary, directory.path().join("pillion"))?;
    Ok(directory)
}

fn demo_in(directory: &TempDir) -> Pillion {
    Pillion::new("demo").binary(directory.path().join("pillion")).current_dir(directory)
}

/// Waits until the demo has finished its orders, and returns the `host:port` and the rest of the URL to open.
async fn address_to_open(demo: &Program) -> Result<(String, String)> {
    let output = demo.log_with("\nOpen http://").await?;
    let url = output.lines().find_map(|line| line.strip_prefix("Open http://"));
    let (address, rest) = url.and_then(|url| url.split_once('/')).with_context(|| output.clone())?;
    Ok((address.to_owned(), rest.to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_shop_the_demo_shows_the_built_in_flow_and_its_trace() -> Result<()> {
    let directory = install_alone()?;
    let mut demo = demo_in(&directory).start().await?;
    let (console, page) = address_to_open(&demo).await?;
    let shown = demo.log();
    assert_eq!(shown.matches("  OrderPlaced ").count(), 2, "{shown}");
    let mut rest = shown.as_str();
    for text in ["ROLLBACK", "place order", "INSERT outbox", "outbox relay", "INSERT shipments", "cargo install"] {
        rest = rest.split_once(text).with_context(|| format!("{text} is missing or out of order:\n{shown}"))?.1;
    }
    let trace_id = page.strip_prefix("#/traces/").context("the address opens a trace")?;
    let trace = http::get(&console, &format!("/api/trace?id={trace_id}")).await?;
    assert_eq!(trace.body["services"], serde_json::json!(["orders", "pillion", "shipping"]), "{}", trace.text);
    demo.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_built_in_flow_runs_again_on_kept_data_and_without_tracing() -> Result<()> {
    let directory = install_alone()?;
    // As root, PostgreSQL runs under another account, which must be able to enter the directory.
    let data = tempfile::tempdir()?;
    std::fs::set_permissions(data.path(), PermissionsExt::from_mode(0o755))?;
    for last_order in ["order 3 ", "order 6 "] {
        let demo = demo_in(&directory).args(["--once", "--data-dir"]).arg(data.path());
        let shown = demo.envs([("OTEL_SDK_DISABLED", "true")]).succeed().await?;
        assert!(shown.contains(last_order) && !shown.contains("outbox relay"), "{shown}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_that_need_the_shop_say_how_to_install_it() -> Result<()> {
    let directory = install_alone()?;
    for flag in ["--fault=poison", "--services-dir=."] {
        let error = demo_in(&directory).args(["--once", flag]).fail().await?;
        assert!(error.contains("`shop` binary is not in") && error.contains("cargo install"), "{error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_links_to_the_console_and_polling_creates_no_traces() -> Result<()> {
    let mut demo = demo_with_shop()?.start().await?;
    let (shop, _) = address_to_open(&demo).await?;
    let get = async |address: &str, path: &str| anyhow::Ok(http::get(address, path).await?.body);
    let links = get(&shop, "/links").await?;
    let console = links["consoleUrl"].as_str().and_then(|url| url.split('/').nth(2)).context("a console URL")?;
    assert_eq!(links["traceUrl"], format!("http://{console}/#/traces/{{traceId}}"));

    let orders = get(&shop, "/orders").await?;
    assert_eq!(orders["orders"][0]["saga"]["style"], "orchestrated", "the newest order is first: {orders}");
    let order = format!("/orders/{}", orders["orders"][0]["orderId"].as_str().context("an order ID")?);
    let polled = ["/", "/healthz", "/sagas?state=stuck", "/customers/guest/orders", &order];
    for path in polled {
        assert_eq!(http::get(&shop, path).await?.status, 200, "{path}");
    }
    // A read with a trace context is traced. Once those spans have arrived, any spans of the polls have arrived too.
    let trace_id = "4bf92f3577b34da6a3ce929d0e0e4736";
    for path in polled {
        http::request(&shop, "GET", path, &[&format!("traceparent: 00-{trace_id}-00f067aa0ba902b7-01")], None).await?;
    }
    wait_for("the traced reads", || async {
        let trace = get(console, &format!("/api/trace?id={trace_id}")).await?;
        Ok((trace["services"].as_array().map(Vec::len) == Some(3)).then_some(()))
    })
    .await?;
    let traces = get(console, "/api/traces").await?;
    let traces = traces["traces"].as_array().context("a list of traces")?;
    let others = traces.iter().filter(|trace| trace["traceId"] != trace_id);
    let names: Vec<&str> = others.filter_map(|trace| trace["rootName"].as_str()).collect();
    assert!(names.contains(&"POST /orders"), "{names:?}");
    let is_polling = |name: &&str| name.starts_with("GET") || name.ends_with(" positions") || name.ends_with(" sagas");
    assert!(!names.iter().any(is_polling), "{names:?}");
    demo.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_idle_shop_has_no_consumer_lag() -> Result<()> {
    let mut demo = demo_with_shop()?.start().await?;
    let output = demo.log_with("\nOpen http://").await?;
    let console = output.lines().find_map(|line| line.strip_prefix("Console  http://")).context("a console URL")?;
    wait_for("all six groups to have lag 0", || async {
        let listing = http::get(console, "/api/groups").await?.body;
        let groups = listing["groups"].as_array().context("a list of groups")?;
        Ok((groups.iter().filter(|group| group["lag"] == 0).count() == 6).then_some(()))
    })
    .await?;
    demo.terminate().await
}
