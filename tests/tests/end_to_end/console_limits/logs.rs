//! Standard error that nobody reads, and the order of what is written to it.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{PATIENCE, Pillion, wait_for};
use pillion_trace_context::telemetry;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use super::{broker_with, connect, request};

type Log = Lines<BufReader<ChildStderr>>;

async fn line_with(log: &mut Log, words: &str) -> Result<String> {
    loop {
        let line = timeout(PATIENCE, log.next_line()).await??.with_context(|| format!("no line with {words}"))?;
        if line.contains(words) {
            return Ok(line);
        }
    }
}

/// Sends bytes that both the broker and the console log before they close the connection.
async fn send_malformed(address: &str) -> Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_i32(-1).await?;
    timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await??;
    Ok(())
}

/// Starts a broker, stops reading its log, and sends requests until it has dropped lines.
async fn stalled_broker(data: &tempfile::TempDir) -> Result<(Child, Log)> {
    let mut command = broker_with(&["log.level=trace"]).data(data).command()?;
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut log = BufReader::new(child.stderr.take().context("stderr is piped")?).lines();
    let line: serde_json::Value = serde_json::from_str(&line_with(&mut log, "console on").await?)?;
    let console = line["message"].as_str().and_then(|text| text.rsplit('/').next()).context("an address")?;
    let mut stdout = BufReader::new(child.stdout.take().context("stdout is piped")?).lines();
    let broker = timeout(PATIENCE, stdout.next_line()).await??.context("the broker's address")?;
    wait_for("dropped log lines", || async {
        for _ in 0..100 {
            send_malformed(console).await?;
        }
        let (_, metrics) = request(console, "localhost", "/metrics", None).await?;
        Ok((!metrics.contains("\npillion_stderr_dropped_lines_total 0\n")).then_some(()))
    })
    .await?;
    send_malformed(&broker).await?;
    connect(&broker).await?.admin().list_topics().await?;
    ensure!(request(console, "localhost", "/healthz", None).await?.0 == 200);
    Ok((child, log))
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_served_while_nobody_reads_the_log_and_the_loss_is_reported() -> Result<()> {
    let data = tempfile::tempdir()?;
    let (_child, mut log) = stalled_broker(&data).await?;
    let line: serde_json::Value = serde_json::from_str(&line_with(&mut log, "log lines were dropped").await?)?;
    ensure!(line["dropped"].as_u64() > Some(0), "{line}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_log_does_not_prevent_a_clean_stop() -> Result<()> {
    let data = tempfile::tempdir()?;
    let (mut child, _log) = stalled_broker(&data).await?;
    kill_process(child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("it runs")?, Signal::TERM)?;
    ensure!(timeout(PATIENCE, child.wait()).await??.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fatal_error_follows_the_log_lines_before_it() -> Result<()> {
    let data = tempfile::tempdir()?;
    let taken = std::net::TcpListener::bind("127.0.0.1:0")?;
    let (_, _, log) = Pillion::server("broker").listen(taken.local_addr()?).data(&data).output().await?;
    let last = log.lines().last().unwrap_or_default();
    ensure!(log.contains("console on") && last.starts_with("pillion: cannot listen on"), "{log}");
    Ok(())
}

/// Runs itself as a child process, because the queue and the panic hook are global.
#[tokio::test]
async fn a_panic_follows_the_queued_log_lines() -> Result<()> {
    const IS_CHILD: &str = "LOG_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        let _telemetry = telemetry::init("test", "1")?;
        telemetry::queue_logs();
        (0..200).for_each(|number| tracing::debug!(number, "queued"));
        let _ = std::panic::catch_unwind(|| panic!("broken\ninvariant"));
        // As with panic=abort, nothing is dropped.
        std::process::exit(0);
    }
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--nocapture", "a_panic_follows_the_queued_log_lines"]).env_clear();
    let log = String::from_utf8(command.env(IS_CHILD, "1").env("PILLION_LOG", "debug").output().await?.stderr)?;
    let lines: Vec<&str> = log.lines().collect();
    ensure!(lines.len() == 201 && lines[200].ends_with("broken\\ninvariant"), "{log}");
    ensure!((0..200).all(|number| lines[number].contains(&format!("\"number\":{number},"))), "{log}");
    Ok(())
}
