//! The console of a whole pillion: not ready before everything serves, and with the numbers of all parts.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pillion_test_postgres::Server;
use pillion_tests::program::{self, Program};
use pillion_tests::waiting::{PATIENCE, wait_for};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Where the console answers: the log says so.
pub(crate) async fn console(program: &Program) -> Result<String> {
    let log = program.log_with("console on http://").await?;
    let address = log.split("console on http://").nth(1).with_context(|| format!("no console in:\n{log}"))?;
    Ok(address.chars().take_while(|character| character.is_ascii_digit() || ".:".contains(*character)).collect())
}

/// The answer with its head.
pub(crate) async fn get(console: &str, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(console).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {console}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Sends a change as the console's own page does, and returns the response with its head.
pub(crate) async fn post(console: &str, path: &str, body: &str) -> Result<String> {
    let mut stream = TcpStream::connect(console).await?;
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: {console}\r\nx-pillion-console: 1\r\ncontent-type: application/json\r\n\
         content-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_pillion_is_ready_once_its_connector_streams_and_counts_all_of_its_parts() -> Result<()> {
    let postgres = Server::start().await?;
    let data = tempfile::tempdir()?;
    let mut command = program::command("pillion")?;
    command.args(["run", "--auto-init", "--postgres", &postgres.url(), "--listen", "127.0.0.1:0"]);
    command.args(["--set", "ui.listen=127.0.0.1:0", "--set", "log.min.free.bytes=0", "--data-dir"]).arg(data.path());
    let mut pillion = Program::start("pillion run", command).await?;
    let console = console(&pillion).await?;
    ensure!(get(&console, "/healthz").await?.starts_with("HTTP/1.1 200"));
    wait_for("readiness", || async { Ok(get(&console, "/readyz").await?.starts_with("HTTP/1.1 200").then_some(())) })
        .await?;
    let metrics = get(&console, "/metrics").await?;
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
        let mut command = program::command("pillion")?;
        command.args(["broker", "--listen", "127.0.0.1:0", "--data-dir"]).arg(data.path());
        running.push((Program::start("pillion broker", command).await?, data));
    }
    let (first, second) = (console(&running[0].0).await?, console(&running[1].0).await?);
    ensure!(first != second, "both say {first}");
    for (mut program, _data) in running {
        program.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outbox_is_ready_while_the_broker_is_away() -> Result<()> {
    let postgres = Server::start().await?;
    let mut command = program::command("pillion")?;
    command.args(["cdc", "--auto-init", "--postgres", &postgres.url(), "--bootstrap", "127.0.0.1:1"]);
    command.args(["--set", "ui.listen=127.0.0.1:0"]);
    let mut pillion = Program::start_silent("pillion cdc", command)?;
    let console = console(&pillion).await?;
    wait_for("the slot without a broker", || async {
        let lacks_broker = get(&console, "/readyz").await?.contains("no connection to its brokers");
        Ok((lacks_broker && get(&console, "/readyz?part=outbox").await?.starts_with("HTTP/1.1 200")).then_some(()))
    })
    .await?;
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_prints_its_otlp_endpoint_and_shows_the_trace_of_an_outbox_row() -> Result<()> {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let mut command = program::command("pillion")?;
    command.args(["dev", "--listen=127.0.0.1:0", "--set=ui.listen=127.0.0.1:0", "--set=log.min.free.bytes=0"]);
    let mut dev = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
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
    wait_for("readiness", || async { Ok(get(&console, "/readyz").await?.starts_with("HTTP/1.1 200").then_some(())) })
        .await?;
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let insert = format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
         VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{{}}', 'traceparent=00-{TRACE}-00f067aa0ba902b7-01')"
    );
    client.batch_execute(&insert).await?;
    let has_relay =
        || async { Ok(get(&console, &format!("/api/trace?id={TRACE}")).await?.contains("outbox relay").then_some(())) };
    wait_for("the relay span", has_relay).await?;
    for (address, path) in [(&console, "/api/traces"), (&receiver, "/api/traces")] {
        let listed = get(address, path).await?;
        ensure!(listed.matches("traceId").count() == 1, "polling must not create traces: {listed}");
    }
    let pid = rustix::process::Pid::from_raw(dev.id().context("it is running")?.try_into()?).context("a process id")?;
    rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
    ensure!(timeout(PATIENCE, dev.wait()).await??.success());
    Ok(())
}
