//! The console of a whole pillion: not ready before everything serves, and with the numbers of all parts.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::connect;
use pillion_test_kit::{PATIENCE, Pillion, http, logged_address, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_pillion_is_ready_once_its_connector_streams_and_counts_all_of_its_parts() -> Result<()> {
    let postgres = Server::start().await?;
    let mut pillion = Pillion::server("run --auto-init --postgres").arg(postgres.url()).start().await?;
    ensure!(pillion.get("/healthz").await?.status == 200);
    pillion.until_ready().await?;
    let metrics = pillion.get("/metrics").await?.text;
    for line in [
        "pillion_ready 1",
        "pillion_connector_state{connector=\"default\",state=\"streaming\"} 1",
        "pillion_broker_offline_partitions 0",
    ] {
        ensure!(metrics.lines().any(|found| found == line), "{line} is not in\n{metrics}");
    }
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_on_a_machine_do_not_quarrel_about_a_page_that_nobody_asked_for() -> Result<()> {
    let mut running = Vec::new();
    for _ in 0..2 {
        let data = tempfile::tempdir()?;
        running.push((Pillion::new("broker --listen 127.0.0.1:0 --data-dir").arg(data.path()).start().await?, data));
    }
    let (first, second) = (running[0].0.console().await?, running[1].0.console().await?);
    ensure!(first != second, "both say {first}");
    for (mut program, _data) in running {
        program.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outbox_is_ready_while_the_broker_is_away() -> Result<()> {
    let (postgres, closed) = (Server::start().await?, HeldPort::any()?);
    let mut pillion = Pillion::connector(&postgres.url(), &closed.address().to_string()).arg("--auto-init").spawn()?;
    let console = logged_address(&pillion, "console on ").await?;
    wait_for("the slot without a broker", || async {
        let lacks_broker = http::get(&console, "/readyz").await?.text.contains("no connection to its brokers");
        Ok((lacks_broker && http::get(&console, "/readyz?part=outbox").await?.status == 200).then_some(()))
    })
    .await?;
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_prints_its_otlp_endpoint_and_shows_the_trace_of_an_outbox_row() -> Result<()> {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let dev = Pillion::new("dev --listen=127.0.0.1:0").set(["ui.listen=127.0.0.1:0", "log.min.free.bytes=0"]);
    let mut dev = dev.command()?.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut lines = BufReader::new(dev.stdout.take().context("standard output is piped")?).lines();
    let mut printed = async |prefix: &str| loop {
        let line = timeout(PATIENCE, lines.next_line()).await??.context("pillion dev ended")?;
        if let Some((_, rest)) = line.split_once(prefix) {
            return Ok::<_, anyhow::Error>(rest.split(' ').next().unwrap_or_default().to_owned());
        }
    };
    let (url, console) = (printed("PostgreSQL  ").await?, printed("Console     http://").await?);
    let receiver = printed("OTEL_EXPORTER_OTLP_ENDPOINT=http://").await?;
    ensure!(receiver.starts_with("127.0.0.1:"), "{receiver}");
    wait_for("readiness", || async { Ok((http::get(&console, "/readyz").await?.status == 200).then_some(())) }).await?;

    let insert = format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
         VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{{}}', 'traceparent=00-{TRACE}-00f067aa0ba902b7-01')"
    );
    connect(&url).await?.batch_execute(&insert).await?;
    let has_relay = || async {
        Ok(http::get(&console, &format!("/api/trace?id={TRACE}")).await?.text.contains("outbox relay").then_some(()))
    };
    wait_for("the relay span", has_relay).await?;
    for (address, path) in [(&console, "/api/traces"), (&receiver, "/api/traces")] {
        let listed = http::get(address, path).await?.text;
        ensure!(listed.matches("traceId").count() == 1, "polling must not create traces: {listed}");
    }
    let pid = rustix::process::Pid::from_raw(dev.id().context("it is running")?.try_into()?).context("a process id")?;
    rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
    ensure!(timeout(PATIENCE, dev.wait()).await??.success());
    Ok(())
}
