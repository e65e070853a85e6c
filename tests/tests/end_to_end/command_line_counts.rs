//! The command line's numbers on a transactional topic: markers and aborted records are not records.

use anyhow::Result;
use pillion_client::{Client, ClientConfig, ProducerRecord, TransactionalConfig};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{PATIENCE, Pillion, Running, output, program, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use pillion_tests::proxy::{Fault, Proxy};
use serde_json::Value;

/// Writes each value to `events` in a transaction of its own, which is aborted if the value is `aborted`.
async fn write(broker: &Running, values: &[&str]) -> Result<()> {
    let config = ClientConfig { bootstrap_servers: vec![broker.address().to_owned()], ..ClientConfig::default() };
    let client = Client::connect(config).await?;
    let producer = client.transactional_producer(TransactionalConfig::new("writer")).await?;
    for value in values {
        let transaction = producer.begin().await?;
        let record = ProducerRecord {
            topic: "events".into(),
            value: Some(value.to_string().into()),
            ..ProducerRecord::default()
        };
        transaction.send(record).await?.await?;
        if *value == "aborted" { transaction.abort().await? } else { transaction.commit().await? }
    }
    client.shutdown().await;
    Ok(())
}

/// The standard output of a command that succeeds without a word on standard error.
async fn printed(broker: &Running, command: &str) -> Result<String> {
    let (code, stdout, stderr) = broker.cli(command).output().await?;
    assert_eq!((code, stderr.as_str()), (0, ""), "{command}");
    Ok(stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_read_every_record_has_no_lag() -> Result<()> {
    let broker = Pillion::server("broker")
        .set(["group.initial.rebalance.delay.ms=0", "transaction.visibility=all"])
        .start()
        .await?;
    write(&broker, &["a", "b", "aborted"]).await?;
    for (value, lag) in [("a\n", 5), ("b\n", 0)] {
        assert_eq!(printed(&broker, "consume events --group g --read-committed -n 1").await?, value);
        let described: Value = serde_json::from_str(&printed(&broker, "group lag g -J").await?)?;
        assert_eq!([&described[0]["lag"], &described[0]["partitions"][0]["lag"]], [lag, lag], "{described}");
        let listed = printed(&broker, "group list").await?;
        assert!(listed.ends_with(&format!(" {lag}\n")), "{listed}");
    }
    let unused = HeldPort::any()?;
    let status = format!("status --console {}", unused.address());
    let document: Value = serde_json::from_str(&printed(&broker, &format!("{status} -J")).await?)?;
    assert_eq!(document["groups"][0]["lag"], 0, "{document}");
    let screen = printed(&broker, &status).await?;
    assert!(screen.contains(" OFFSETS ") && !screen.contains("RECORDS"), "{screen}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_n_are_n_records() -> Result<()> {
    let broker = Pillion::server("broker").set(["transaction.visibility=all"]).start().await?;
    write(&broker, &["a", "b", "c", "aborted"]).await?;
    for (flags, expected) in [
        ("-1 --read-committed", "c\n"),
        ("-2 --read-committed", "b\nc\n"),
        ("-9 --read-committed", "a\nb\nc\n"),
        ("-2", "c\naborted\n"),
        ("-0", ""),
        ("1h --read-committed", "a\nb\nc\n"),
    ] {
        assert_eq!(printed(&broker, &format!("consume events -e --from {flags}")).await?, expected, "{flags}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_n_skip_the_gaps_that_compaction_leaves_in_a_batch() -> Result<()> {
    let (broker, folder) =
        (Pillion::server("broker").set(["log.cleaner.backoff.ms=50"]).start().await?, tempfile::tempdir()?);
    printed(&broker, "topic create prices -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0")
        .await?;
    for lines in ["a:1\nb:2\nc:3\nc:4\nc:5\nd:6\nd:7\n", "e:8\n"] {
        let path = folder.path().join("lines");
        std::fs::write(&path, lines)?;
        printed(&broker, &format!("produce prices -K : -z zstd -l {}", path.display())).await?;
    }
    wait_for("compaction", || async {
        Ok((printed(&broker, "consume prices -e -f %s").await? == "12578").then_some(()))
    })
    .await?;
    for (count, expected) in [(2, "78"), (3, "578"), (4, "2578")] {
        assert_eq!(printed(&broker, &format!("consume prices -e -f %s --from -{count}")).await?, expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_terminal_is_told_once_of_aborted_records_that_were_printed() -> Result<()> {
    let broker = Pillion::server("broker")
        .set(["transaction.visibility=all"])
        .set(["group.initial.rebalance.delay.ms=0"])
        .start()
        .await?;
    write(&broker, &["a", "aborted", "aborted", "b"]).await?;
    let pillion = program::path("pillion")?;
    for (flags, notices) in [("-e", 1), ("-n 2", 1), ("-e -G g", 1), ("-n 1", 0), ("-e --read-committed", 0)] {
        let line = format!("'{}' consume events {flags} -b {}", pillion.display(), broker.address());
        let mut terminal = tool("python3");
        terminal.args(["-c", "import pty, sys; pty.spawn(['sh', '-c', sys.argv[1]])", &line]);
        let shown = String::from_utf8(terminal.output().await?.stdout)?;
        assert!(shown.starts_with("a\r\n"), "{flags}: {shown}");
        assert_eq!(
            shown.matches("aborted transactions, such as offset 2 of events-0").count(),
            notices,
            "{flags}: {shown}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_dead_letter_counts_as_one_and_tables_hide_the_progress_topic() -> Result<()> {
    let (postgres, broker) =
        (Server::start().await?, Pillion::server("broker").set(["transaction.visibility=all"]).start().await?);
    let url = postgres.url();
    assert_eq!(output(&["outbox", "init", "--apply", "--postgres", &url]).await?.0, 0);
    Rows::of(&"x".repeat(250)).insert(&postgres.connect().await?).await?;
    let _connector =
        Pillion::connector(&url, broker.address()).arg("--auto-init").set(["on.error=dead-letter"]).spawn()?;
    wait_for("the dead letter and its marker", || async {
        let (_, described, _) = broker.cli("topic describe outbox.dead-letter -J").output().await?;
        Ok(described.contains(r#""endOffset":2"#).then_some(()))
    })
    .await?;
    let status: Value = serde_json::from_str(&printed(&broker, &format!("outbox status -J --postgres {url}")).await?)?;
    assert_eq!(status[0]["deadLetters"], 1, "{status}");
    for (command, is_shown) in [("topic list", false), ("topic list --internal", true), ("topic list -J", true)] {
        assert_eq!(printed(&broker, command).await?.contains("__pillion-progress"), is_shown, "{command}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_expire_before_the_first_fetch_fail_only_a_read_from_their_offset() -> Result<()> {
    const FETCH: i16 = 1;
    for (from, log_start, expected) in
        [("0", 2, (1, "")), ("start", 4, (0, "c\nd\n")), ("1h", 6, (0, "d\n")), ("start", 7, (0, ""))]
    {
        let port = HeldPort::any()?;
        let proxy = Proxy::kafka(port.address()).await?;
        let listener = format!("PROXIED://{}={}", port.address(), proxy.address());
        let broker = Pillion::server("broker --listener").arg(listener).start().await?;
        write(&broker, &["a", "b", "c", "d"]).await?;
        let config = ClientConfig { bootstrap_servers: vec![broker.address().to_owned()], ..ClientConfig::default() };
        let client = Client::connect(config).await?;
        let fetch = proxy.trap(FETCH, 1, Fault::Hold);
        let consume = Pillion::new(&format!("consume events -e --from {from} --bootstrap {}", proxy.address()));
        let delete = async {
            tokio::time::timeout(PATIENCE, fetch.sprung()).await?;
            client.admin().delete_records("events", vec![(0, log_start)], PATIENCE).await?;
            fetch.release();
            Ok(())
        };
        let ((code, stdout, stderr), ()) = tokio::try_join!(consume.output(), delete)?;
        assert_eq!((code, stdout.as_str()), expected, "{from}: {stderr}");
        assert!(stderr.contains(if code == 0 { "were just deleted" } else { "out of range" }), "{stderr}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_ends_the_output_only_in_the_committed_view() -> Result<()> {
    for (visibility, expected) in [("all", "open\nlater\n"), ("committed", "a\nb\n")] {
        let broker = Pillion::server("broker").set([format!("transaction.visibility={visibility}")]).start().await?;
        write(&broker, &["a", "aborted", "b"]).await?;
        let bootstrap_servers = vec![broker.address().to_owned()];
        let client = Client::connect(ClientConfig { bootstrap_servers, ..ClientConfig::default() }).await?;
        let producer = client.transactional_producer(TransactionalConfig::new("slow")).await?;
        let open = producer.begin().await?;
        open.send(ProducerRecord { topic: "events".into(), value: Some("open".into()), ..Default::default() })
            .await?
            .await?;
        write(&broker, &["later"]).await?;
        assert_eq!(printed(&broker, "consume events --from -2 --exit-at-end").await?, expected);
    }
    Ok(())
}
