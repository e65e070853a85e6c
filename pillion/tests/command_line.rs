//! The binary as scripts and people meet it: what it prints first, how it ends, what it leaves behind.

#![allow(clippy::unwrap_used)]

use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;

use anyhow::Result;
use pillion_test_kit::{Pillion, Process, Program, tool, wait_for};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

fn pillion(line: &str) -> Pillion {
    Pillion::new(line).binary(env!("CARGO_BIN_EXE_pillion"))
}

fn broker() -> Pillion {
    Pillion::server("broker").binary(env!("CARGO_BIN_EXE_pillion"))
}

#[tokio::test]
async fn the_broker_prints_its_bound_address_first_and_ends_cleanly_on_either_signal() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for signal in [Signal::TERM, Signal::INT] {
        let mut child = broker().data(&directory).command()?.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let (mut stdout, mut first_line, mut rest) =
            (BufReader::new(child.stdout.take().unwrap()), String::new(), String::new());
        stdout.read_line(&mut first_line).await?;
        let address: SocketAddr = first_line.trim_end().parse()?;
        assert_ne!(address.port(), 0);
        TcpStream::connect(address)?;
        kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), signal)?;
        stdout.read_to_string(&mut rest).await?;
        assert_eq!((child.wait().await?.code(), rest), (Some(0), String::new()), "nothing else is on standard output");
    }
    Ok(())
}

#[tokio::test]
async fn two_brokers_cannot_have_one_data_directory() -> Result<()> {
    let first = broker().start().await?;
    first.address().parse::<SocketAddr>()?;
    let (code, stdout, stderr) = broker().data(first.data()).output().await?;
    assert_eq!(code, 1);
    assert!(stdout.is_empty(), "an address is printed only by a broker that answers");
    assert!(stderr.contains("is in use by another process"), "{stderr}");
    Ok(())
}

#[tokio::test]
async fn records_produced_are_consumed_with_key_and_headers() -> Result<()> {
    let broker = broker().start().await?;
    assert_eq!(broker.cli("topic create orders --partitions 2").succeed().await?, "created orders\n");
    broker.cli("produce orders -K : -H source=test").input("7:first\n7:se:cond\n7:third").succeed().await?;

    let consumed = broker.cli("consume orders --exit-at-end -f").arg("%o %k %s %h\\n").succeed().await?;
    assert_eq!(consumed, "0 7 first source=test\n1 7 se:cond source=test\n2 7 third source=test\n");
    assert_eq!(broker.cli("consume orders --from -1 --exit-at-end").succeed().await?, "third\n");
    assert_eq!(broker.cli("consume orders -n 2").succeed().await?, "first\nse:cond\n");

    let (code, deleted, _) = broker.cli("topic delete orders missing").output().await?;
    assert_eq!((deleted.as_str(), code), ("deleted orders\n", 1));
    assert_eq!(broker.cli("topic list").succeed().await?, "TOPIC  PARTITIONS\n");
    Ok(())
}

#[tokio::test]
async fn a_topic_is_altered_and_its_records_deleted() -> Result<()> {
    let broker = broker().start().await?;
    broker.cli("topic create orders --config flush.ms=9").succeed().await?;
    let changes = ["--set", "retention.ms=5000", "--unset", "flush.ms", "--append", "cleanup.policy=compact"];
    assert_eq!(broker.cli("topic alter orders --partitions 3").args(changes).succeed().await?, "altered orders\n");
    let described = broker.cli("topic describe orders --json").json().await?;
    let configs = serde_json::json!({ "cleanup.policy": "delete,compact", "retention.ms": "5000" });
    assert_eq!((&described[0]["configs"], described[0]["partitions"].as_array().unwrap().len()), (&configs, 3));

    let refused = broker.cli("topic alter orders --set retention.ms=soon").fail().await?;
    assert!(refused.contains("INVALID_CONFIG") && refused.contains("a duration with a unit"), "{refused}");
    let deleted = broker.cli("topic records delete orders --before end").succeed().await?;
    assert_eq!(deleted, "orders-0 starts at offset 0\norders-1 starts at offset 0\norders-2 starts at offset 0\n");
    let (_, _, beyond) = broker.cli("topic records delete orders --partition 1 --before 7").output().await?;
    assert!(beyond.contains("OFFSET_OUT_OF_RANGE"), "{beyond}");
    Ok(())
}

#[tokio::test]
async fn a_producer_whose_line_has_no_key_separator_fails() -> Result<()> {
    let broker = broker().start().await?;
    let error = broker.cli("produce orders -K :").input("no separator\n").fail().await?;
    assert!(error.contains("no key separator"), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_wrong_configuration_shows_every_problem_and_starts_nothing() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let data = directory.path().join("data");
    let error = broker().data(&data).set(["num.partitons=3", "node.id=-1"]).fail().await?;
    assert!(error.contains("did you mean num.partitions?") && error.contains("node.id=-1 is not valid"), "{error}");
    assert!(!data.exists());
    Ok(())
}

#[tokio::test]
async fn file_environment_and_flags_are_told_apart() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pillion.toml");
    std::fs::write(&file, "num.partitions = 2\nnode.id = 2\n").unwrap();
    let config = pillion("config --json --set num.partitions=4 --config").arg(file);
    let settings = config.envs([("PILLION_NODE_ID", "3")]).json().await.unwrap();
    let find = |key: &str| settings.as_array().unwrap().iter().find(|setting| setting["key"] == key).unwrap().clone();
    assert_eq!(
        (&find("num.partitions")["value"], &find("num.partitions")["origin"]),
        (&"4".into(), &"--set num.partitions".into())
    );
    assert_eq!((&find("node.id")["value"], &find("node.id")["origin"]), (&"3".into(), &"PILLION_NODE_ID".into()));
}

#[tokio::test]
async fn the_outbox_sql_needs_no_database() {
    let sql = pillion("outbox init --table orders.outbox").succeed().await.unwrap();
    assert!(
        sql.contains(r#"CREATE TABLE "orders"."outbox""#) && sql.contains("pg_create_logical_replication_slot"),
        "{sql}"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_killed_dev_leaves_neither_a_server_nor_its_directory() -> Result<()> {
    let mut dev = pillion("dev --listen 127.0.0.1:0 --set ui.listen=127.0.0.1:0").start().await?;
    dev.address().parse::<SocketAddr>()?;
    let log = dev.log_with("PostgreSQL  ").await?;
    let line = log.lines().find(|line| line.starts_with("PostgreSQL")).unwrap();
    let address: SocketAddr = line.rsplit_once('@').unwrap().1.split('/').next().unwrap().parse()?;
    TcpStream::connect(address)?;
    let process = Process::new(dev.process_id().unwrap());
    let is_postgres = |child: &Process| child.read("comm").is_ok_and(|name| name == "postgres\n");
    let postgres = process.children().into_iter().find(is_postgres).expect("pillion has a child called postgres");
    // PostgreSQL works in `data`, inside the temporary directory.
    let base = std::fs::read_link(format!("/proc/{}/cwd", postgres.id()))?.parent().unwrap().to_owned();

    dev.kill().await?;
    wait_for("the end of PostgreSQL", || async { Ok(TcpStream::connect(address).err()) }).await?;
    wait_for("the removal of its directory", || async { Ok((!base.exists()).then_some(())) }).await?;
    assert!(test_kill_process(Pid::from_raw(process.id().cast_signed()).unwrap()).is_err());
    Ok(())
}

#[tokio::test]
async fn the_limit_of_open_files_is_raised_as_far_as_it_may_be_and_a_low_one_is_said() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let script = r#"ulimit -Sn 100 && ulimit -Hn 500 && exec "$0" broker --listen 127.0.0.1:0 --data-dir "$1""#;
    let mut command = tool("sh");
    command
        .args(["-c", script, env!("CARGO_BIN_EXE_pillion")])
        .arg(directory.path())
        .env("PILLION_UI_LISTEN", "127.0.0.1:0");
    let mut broker = Program::start("pillion broker", command).await?;
    let limits = Process::new(broker.process_id().unwrap()).read("limits")?;
    let open_files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    assert_eq!(open_files.split_whitespace().collect::<Vec<_>>(), ["500", "500", "files"]);
    broker.terminate().await?;
    assert!(broker.log().contains("Raise the hard limit"), "{}", broker.log());
    Ok(())
}
