//! A new user's first commands: no broker yet, a database that is not ready, and the wrong data directory.

use std::process::Stdio;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Output, Pillion, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

async fn run(line: &str) -> Result<Output> {
    Pillion::new(line).output().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_is_not_retried_unless_that_is_asked_for() -> Result<()> {
    let port = HeldPort::any()?;
    let address = port.address();
    let status = format!("status --console {address}");
    for command in ["topic list", "group list", "consume t", "produce t", &status, "bench fetch"] {
        let (code, _, error) = run(&format!("{command} -b {address} --timeout 1h")).await?;
        let expected = format!("pillion: connection refused at {address}");
        assert!(code == 1 && error.starts_with(&expected) && error.contains("`pillion broker`"), "{command}: {error}");
    }
    let (code, _, error) = run(&format!("topic list -b {} --retry --timeout 300ms", address.port())).await?;
    assert!(code == 1 && error.contains(&address.to_string()), "{error}");

    let broker = Pillion::server("broker").start().await?;
    assert_eq!(run(&format!("topic list -b {address},{}", broker.address())).await?.0, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn consume_waits_for_the_broker_and_the_topic_without_creating_it() -> Result<()> {
    let (port, data) = (HeldPort::any()?, tempfile::tempdir()?);
    let address = port.address();
    let mut consumer = Pillion::new(&format!("consume orders --wait -n 1 -b {address}")).spawn()?;
    let mut retrying = Pillion::new(&format!("topic list --retry --timeout 1h -b {address}")).spawn()?;
    consumer.log_with("Waiting for a broker").await?;
    let _broker = Pillion::server("broker").listen(address).start().await?;
    consumer.log_with("Waiting for topic orders").await?;
    assert!(retrying.ended().await?.success(), "{}", retrying.log());

    let (code, _, error) = run(&format!("consume orders -b {address}")).await?;
    assert!(code == 1 && error.contains("topic orders does not exist") && error.contains("--wait"), "{error}");
    let (code, _, error) = run(&format!("consume orders --wait=200ms -b {address}")).await?;
    assert!(code == 1 && error.contains("timed out waiting for"), "{error}");

    let (_, _, error) = run(&format!("topic describe orders -b {address}")).await?;
    assert!(error.starts_with("pillion: topic orders does not exist"), "{error}");

    let value = data.path().join("value");
    std::fs::write(&value, "hello")?;
    assert_eq!(run(&format!("produce orders {} -b {address}", value.display())).await?.0, 0);
    assert!(consumer.ended().await?.success(), "{}", consumer.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_prints_the_database_checks_while_it_waits_for_the_broker() -> Result<()> {
    let (postgres, silent) = (Server::start().await?, TcpListener::bind("127.0.0.1:0").await?);
    let mut command =
        Pillion::new(&format!("doctor --postgres {} -b {}", postgres.url(), silent.local_addr()?)).command()?;
    let mut doctor = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut lines = BufReader::new(doctor.stdout.take().context("piped")?).lines();
    let first = lines.next_line().await?.context("a first line")?;
    assert!(first.starts_with("ok       connection    postgres"), "{first}");
    // Only now is the broker's check decided: a refused connection, not a timeout.
    drop(silent);
    let mut rest = String::new();
    while let Some(line) = lines.next_line().await? {
        rest += &(line + "\n");
    }
    assert!(
        rest.contains("wal_level is logical") && rest.contains("failed   broker") && rest.contains("refused"),
        "{rest}"
    );
    assert_eq!(doctor.wait().await?.code(), Some(1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn init_names_the_wal_level_and_changes_nothing() -> Result<()> {
    let postgres = Server::start_with(&["wal_level=replica"]).await?;
    let init = format!("outbox init --postgres {}", postgres.url());
    let (code, stdout, error) = run(&format!("{init} --apply")).await?;
    assert!(code == 1 && stdout.is_empty() && error.starts_with("pillion: wal_level is replica"), "{stdout}{error}");
    let row = postgres.connect().await?.query_one("SELECT to_regclass('outbox') IS NULL", &[]).await?;
    assert!(row.get::<_, bool>(0));
    let (code, sql, warning) = run(&init).await?;
    assert!(code == 0 && sql.contains("CREATE TABLE") && warning.contains("ALTER SYSTEM"), "{warning}");
    assert_eq!(run(&format!("{init} --apply --set source.mode=polling")).await?.0, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fixes_that_init_prints_are_enough_and_then_it_prints_a_summary() -> Result<()> {
    let postgres = Server::start().await?;
    let admin = postgres.connect().await?;
    let prepare = "CREATE ROLE \"an app\" LOGIN; CREATE SCHEMA shop; CREATE TABLE old (id uuid)";
    admin.batch_execute(prepare).await?;
    let url = format!("postgresql://an%20app@127.0.0.1:{}/postgres", postgres.port());
    let init = format!("outbox init --apply --postgres {url} --table shop.outbox --table old");
    let (code, _, error) = run(&init).await?;
    assert!(code == 1 && error.contains("Nothing was changed"), "{error}");
    let fixes: Vec<&str> = error.lines().filter_map(|line| line.split('`').nth(1)).collect();
    assert_eq!(fixes.len(), 4, "{error}");
    admin.batch_execute(&fixes.join(";")).await?;
    for state in ["created", "found  "] {
        let (code, summary, error) = run(&init).await?;
        assert!(
            code == 0 && summary.lines().count() == 5 && summary.contains("found   table public.old\n"),
            "{summary}{error}"
        );
        for object in ["table shop.outbox", "publication pillion_outbox", "replication slot pillion"] {
            assert!(summary.contains(&format!("{state} {object}\n")), "{summary}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn run_prints_a_banner_and_names_an_empty_data_directory_beside_a_used_slot() -> Result<()> {
    let (postgres, first, second) = (Server::start().await?, tempfile::tempdir()?, tempfile::tempdir()?);
    let command =
        Pillion::new("run --auto-init --listen 0 --set ui.listen=127.0.0.1:0 --postgres").arg(postgres.url()).halting();
    let command = |directory, format| command.clone().current_dir(directory).envs([("PILLION_LOG_FORMAT", format)]);
    let mut pillion = command(first.path(), "human").start().await?;
    let log = pillion.log_with("  Connector  ").await?;
    let data = first.path().canonicalize()?.join("pillion-data");
    for line in [format!("Kafka           {}", pillion.first_line()), format!("Data directory  {}", data.display())] {
        assert!(log.contains(&line) && log.contains("Web console     http://127.0.0.1:"), "{log}");
    }
    let client = postgres.connect().await?;
    let slot = "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'pillion' AND active";
    let position = || async { Ok(client.query_opt(slot, &[]).await?.and_then(|row| row.get::<_, Option<String>>(0))) };
    let created = wait_for("the slot", position).await?;
    Rows::of("order").insert(&client).await?;
    wait_for("the slot to advance", || async { Ok(position().await?.filter(|now| *now != created)) }).await?;
    pillion.terminate().await?;

    for state in ["was empty", "has no record of this connector"] {
        let (code, stdout, log) = command(second.path(), "json").output().await?;
        let (logs, error) = log.split_once("pillion: the data directory ").context(log.clone())?;
        assert!(error.contains(&format!("pillion-data {state}, but replication slot pillion")), "{error}");
        assert!(logs.contains("pillion started") && logs.lines().all(|line| line.starts_with('{')), "{logs}");
        assert_eq!((code, stdout.lines().count()), (1, 1));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_patroni_created_first_is_used_unless_it_may_hold_changes() -> Result<()> {
    let server = Server::start_version(15, &[]).await?;
    let (client, url) = (server.connect().await?, server.url());
    client.batch_execute("SET application_name = 'Patroni heartbeat'").await?;
    let create = "SELECT lsn::text FROM pg_create_logical_replication_slot('pillion', 'pgoutput')";
    let created: String = client.query_one(create, &[]).await?.get(0);
    client.batch_execute("CREATE TABLE customers AS SELECT 1; CREATE PUBLICATION other").await?;
    let init = Pillion::new("outbox init --apply --postgres").arg(&url);
    // First another publication protects the slot's position, and then the outbox table does.
    for next in ["DROP PUBLICATION other, pillion_outbox", "DROP PUBLICATION pillion_outbox; DROP TABLE outbox"] {
        init.succeed().await?;
        let position = client.query_one("SELECT confirmed_flush_lsn::text FROM pg_replication_slots", &[]).await?;
        assert_eq!(position.get::<_, String>(0), created);
        client.batch_execute(next).await?;
    }
    init.succeed().await?;
    client.batch_execute("INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'first', 'Placed', '1')").await?;
    let running = Pillion::server("run --postgres").arg(&url).start().await?;
    assert_eq!(running.cli("consume outbox.event.order --wait -n 1 -f %k").succeed().await?.trim(), "first");
    let console = format!("ui.listen={}", running.console().await?);
    for (on_gap, warns) in [("on.gap=stop", true), ("on.gap=recover", false)] {
        let (_, report, _) = running.cli("doctor --postgres").arg(&url).set([on_gap, &console]).output().await?;
        assert_eq!(report.contains("ignore_slots"), warns, "{report}");
    }
    Ok(())
}
