//! What the command line does to what runs: reloads, dead letters written again, measurements, generated files.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::Server;
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn sighup_reloads_what_can_be_changed_and_a_wrong_file_changes_nothing() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("pillion.toml");
    let write = |text: &str| std::fs::write(&file, text);
    write("log.level = \"error\"\nnum.partitions = 1\nlog.retention.ms = 60000\n")?;
    let mut broker = Pillion::server("broker --config").arg(&file).start().await?;
    broker.cli("topic create orders").succeed().await?;
    ensure!(broker.log().is_empty(), "nothing below an error is logged: {}", broker.log());

    write("log.level = \"info\"\nnum.partitions = 2\nlog.retention.ms = 70000\nui.allow.writes = true\n")?;
    broker.signal(Signal::HUP)?;
    broker.log_with("take effect after a restart").await?;
    ensure!(broker.log().contains("num.partitions,ui.allow.writes"), "{}", broker.log());

    write("log.level = \"error\"\nnum.partitons = 2\n")?;
    broker.signal(Signal::HUP)?;
    broker.log_with("did you mean num.partitions?").await?;
    write("log.level = \"info\"\nnum.partitions = 1\n")?;
    broker.signal(Signal::HUP)?;
    broker.log_with("the configuration was reloaded\"").await?;
    broker.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn kafkas_server_properties_start_a_broker() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (file, data) = (folder.path().join("server.properties"), folder.path().join("data"));
    let text = "process.roles=broker,controller\nnode.id=7\nlisteners=PLAINTEXT://127.0.0.1:0,CONTROLLER://:9093\n\
                controller.listener.names=CONTROLLER\nnum.io.threads=8\nnum.partitions=3\n";
    std::fs::write(&file, format!("{text}log.dirs={}\n", data.display()))?;
    let mut broker = Pillion::new("broker --set ui.listen=127.0.0.1:0 --config").arg(&file).start().await?;
    // What is left out is named.
    broker.log_with("num.io.threads").await?;
    let cluster = broker.cli("status --json --console").arg(broker.console().await?).json().await?;
    ensure!(
        cluster["brokers"][0]["id"] == 7 && cluster["brokers"][0]["logDirectories"][0]["freeBytes"].is_u64(),
        "{cluster}"
    );
    broker.terminate().await?;

    std::fs::write(&file, format!("{text}ssl.keystore.location=/keys\n"))?;
    let (code, stdout, _) = Pillion::new("config check --config").arg(&file).output().await?;
    ensure!(code != 0 && stdout.contains("no listener uses SSL"), "{stdout}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_is_listed_shown_and_published_after_it_is_mended() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let broker = Pillion::server("broker").start().await?;
    let url = postgres.url();
    let mut relay =
        Pillion::connector(&url, broker.address()).arg("--auto-init").set(["on.error=dead-letter"]).spawn()?;
    wait_for("the connector", || async { Ok(broker.cli("doctor --postgres").arg(&url).succeed().await.ok()) })
        .await
        .with_context(|| relay.log())?;
    // No topic can have this name.
    let insert = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
                  VALUES ('00000000-0000-0000-0000-000000000007', 'no topic/', '42', 'Placed', '{\"total\": 100}')";
    client.batch_execute(insert).await?;
    let listed = wait_for("the dead letter", || async { Ok(broker.cli("dead-letter list --json").json().await.ok()) })
        .await
        .with_context(|| relay.log())?;
    let id = "00000000-0000-0000-0000-000000000007";
    ensure!(listed["id"] == id && listed["table"] == "public.outbox" && listed["partition"] == 0, "{listed}");
    let place = format!("0:{}", listed["offset"]);
    let shown = broker.cli("dead-letter show").arg(&place).succeed().await?;
    ensure!(shown.contains("pillion.dead-letter.reason") && shown.contains("\"aggregateid\": \"42\""), "{shown}");

    let replay = |flags: &str| broker.cli(&format!("dead-letter replay {place} --postgres {url} {flags}"));
    let stdout = replay("--column aggregatetype=order --dry-run").succeed().await?;
    ensure!(stdout.contains(&format!("would write {id} of public.outbox")), "{stdout}");
    let error = replay("--column colour=red").fail().await?;
    ensure!(error.contains("no column colour"), "{error}");
    let stdout = replay("--column aggregatetype=order").succeed().await?;
    ensure!(stdout.contains("replaced"), "the row is still in the table: {stdout}");
    let consume = broker.cli("consume outbox.event.order --wait -n 1 --read-committed -f").arg("%k %s %h");
    let consumed = consume.succeed().await.with_context(|| relay.log())?;
    ensure!(consumed.starts_with("42 {\"total\": 100} ") && consumed.contains(&format!("id={id}")), "{consumed}");

    let figures = broker.cli("bench outbox -n 3 --json --postgres").arg(&url).json().await?;
    ensure!(figures["records"] == 3, "{figures}");
    let left: i64 =
        client.query_one("select count(*) from outbox where aggregatetype = 'pillion-bench'", &[]).await?.get(0);
    ensure!(left == 0, "the rows of the measurement are gone");
    relay.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn measurements_leave_no_topic_behind() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    for what in ["produce", "fetch", "round-trip"] {
        let figures = broker.cli(&format!("bench {what} -n 20 --size 100 --json")).json().await?;
        ensure!(figures["records"] == 20 && figures["recordsPerSecond"].as_f64() > Some(0.0), "{figures}");
    }
    let topics = broker.cli("topic list --json").succeed().await?;
    ensure!(topics.trim() == "[]", "{topics}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn completions_manual_pages_and_licences_are_written() -> Result<()> {
    for shell in ["bash", "zsh", "fish"] {
        let script = Pillion::new("generate completions").arg(shell).succeed().await?;
        ensure!(script.contains("reset-offsets"), "{shell}");
    }
    let folder = tempfile::tempdir()?;
    let man = folder.path().join("man1");
    Pillion::new("generate man").arg(&man).succeed().await?;
    ensure!(man.join("pillion.1").is_file() && man.join("pillion-topic-create.1").is_file());
    let version = Pillion::new("version --json").json().await?;
    let tokio = version["dependencies"].as_array().into_iter().flatten().find(|one| one["name"] == "tokio");
    ensure!(tokio.is_some_and(|tokio| tokio["licence"] == "MIT"), "{version}");
    Ok(())
}
