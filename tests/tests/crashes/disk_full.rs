//! The broker's disk is full: a small file system of its own, in a mount namespace of its own.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{PATIENCE, Pillion, Program, http, program, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use pillion_tests::cluster::pillion_command;
use pillion_tests::proxy::Proxy;
use pillion_tests::reader::Reader;
use pillion_tests::writers::Writers;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::scene::{connector, wait_for_slot};

/// A process that holds a mount namespace in which `folder` is a file system of 24 MiB.
struct SmallDisk {
    holder: Child,
}

impl SmallDisk {
    /// Fails where the machine allows no mount namespaces.
    async fn at(folder: &Path) -> Result<Self> {
        let script =
            format!("mount -t tmpfs -o size=24m tmpfs '{}' && echo ready && exec sleep infinity", folder.display());
        let mut command = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            command.args(["--map-root-user", "--user"]);
        }
        command.args(["--mount", "sh", "-c", &script]).stdin(Stdio::null());
        let mut holder = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().context("cannot run unshare")?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take().context("standard output is piped")?).read_line(&mut line).await?;
        ensure!(
            line == "ready\n",
            "cannot mount a file system in a new namespace. Allow unprivileged user namespaces, or run this test as root"
        );
        Ok(Self { holder })
    }

    /// A command that runs in the namespace.
    fn enter(&self) -> Result<Command> {
        let id = self.holder.id().context("the holder runs")?.to_string();
        let mut command = tool("nsenter");
        command.args(["--target", &id, "--mount"]);
        if !rustix::process::geteuid().is_root() {
            command.args(["--user", "--preserve-credentials"]);
        }
        command.arg("--").arg(program::path("pillion")?);
        Ok(command)
    }

    /// How a path of the namespace is reached from here.
    fn path(&self, path: &Path) -> Result<std::path::PathBuf> {
        let root = format!("/proc/{}/root", self.holder.id().context("the holder runs")?);
        Ok(Path::new(&root).join(path.strip_prefix("/")?))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_of_the_broker_loses_and_repeats_nothing_once_there_is_room() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let disk = SmallDisk::at(folder.path()).await?;
    let postgres = Server::start().await?;
    let (port, behind) = (HeldPort::any()?, HeldPort::any()?);
    let proxy = Proxy::kafka(behind.address()).await?;
    let data = folder.path().join("data");
    let start = |listen: String| {
        let command = disk.enter().map(|command| pillion_command(command, &data, &listen, behind.address(), &proxy));
        async move { Program::start("pillion broker", command?).await }
    };
    let mut broker = start(port.address().to_string()).await?;
    let address = broker.first_line().to_owned();
    let connector = connector(&postgres.url(), &proxy.address().to_string(), &[])?;
    wait_for_slot(&postgres).await?;
    let writers = Writers::start(&postgres.url(), 4, std::time::Duration::from_millis(2));
    let mut reader = Reader::of(&address, 2)?;
    wait_for("events", || async { Ok((writers.count() > 100).then_some(())) }).await?;
    reader.read_for(std::time::Duration::from_millis(500)).await?;

    // Until nothing more fits.
    let ballast = disk.path(&folder.path().join("ballast"))?;
    let full = Command::new("dd").arg("if=/dev/zero").arg(format!("of={}", ballast.display())).args(["bs=4k"]).output();
    ensure!(!full.await?.status.success(), "the disk is not full");
    wait_for("the connector to notice", || async { Ok(connector.log().contains("WARN").then_some(())) }).await?;
    writers.more(200).await?;

    std::fs::remove_file(&ballast)?;
    // A partition that failed to write comes back with the broker.
    broker.kill().await?;
    let _broker = start(address).await?;
    writers.more(200).await?;
    let rows = writers.stop().await?;
    reader.expect(&rows, PATIENCE).await.with_context(|| connector.log())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn as_root_a_resynchronization_that_would_fill_the_disk_is_only_reported() -> Result<()> {
    let (folder, postgres) = (tempfile::tempdir()?, Server::start().await?);
    let disk = SmallDisk::at(folder.path()).await?;
    let advertised = HeldPort::any()?;
    let proxy = Proxy::kafka(advertised.address()).await?;
    let command =
        pillion_command(disk.enter()?, &folder.path().join("data"), "127.0.0.1:0", advertised.address(), &proxy);
    let _broker = Program::start("pillion broker", command).await?;
    // The table takes 1 MB, and its records would take over 50 MB.
    let sql = postgres.connect().await?;
    sql.batch_execute("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items SELECT generate_series(1, 25000)")
        .await?;
    let settings = ["capture=tables", "table.include.list=items", "snapshot.mode=no_data", "resync.mode=always"];
    let connector =
        Pillion::connector(&postgres.url(), &proxy.address().to_string()).arg("--auto-init").set(settings).spawn()?;
    pillion_test_kit::postgres::until_streaming(&sql, 1).await?;
    sql.batch_execute("INSERT INTO items VALUES (0)").await?;
    Pillion::new("consume pillion.public.items --read-committed --wait -n 1 -b")
        .arg(proxy.address().to_string())
        .succeed()
        .await?;
    sql.batch_execute("ALTER TABLE items ADD flag bool DEFAULT true").await?;
    connector.log_with("may not fit on the brokers' disks").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_reader_fills_the_disk_without_a_loss_and_the_printed_command_ends_that() -> Result<()> {
    const EVENTS: i64 = 300;
    let (folder, postgres) = (tempfile::tempdir()?, Server::start().await?);
    let (disk, database) = (SmallDisk::at(folder.path()).await?, postgres.connect().await?);
    let ports = [HeldPort::any()?, HeldPort::any()?];
    let [listener, console] = ports.each_ref().map(|port| port.address().to_string());
    let run = async |subscriptions: &[&str]| {
        let mut command = disk.enter()?;
        command
            .args(["run", "--auto-init", "--postgres", &postgres.url(), "--data-dir"])
            .arg(folder.path().join("data"));
        command.args([format!("--listen=PLAINTEXT://{listener}"), format!("--set=ui.listen={console}")]);
        command.args(["--set=log.retention.ms=1000", "--set=log.retention.check.interval.ms=500"]);
        for name in subscriptions {
            command.arg(format!("--set=subscription.{name}.topics=outbox.event.order"));
            command.arg(format!("--set=subscription.{name}.table={name}"));
        }
        let program = Program::start("pillion run", command).await?;
        let is_ready = || async { Ok(http::get(&console, "/readyz").await.ok().filter(|it| it.status == 200)) };
        wait_for("readiness", is_ready).await.with_context(|| program.log())?;
        anyhow::Ok(program)
    };
    let count = async |table: &str| {
        anyhow::Ok(database.query_one(&format!("SELECT count(*) FROM {table}"), &[]).await?.get::<_, i64>(0))
    };
    let send = |first: i64, last: i64| {
        format!(
            "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
             SELECT 'order', n, 'Placed', to_jsonb(repeat('x', 100000)) FROM generate_series({first}, {last}) n"
        )
    };
    let mut pillion = run(&["billing", "forgotten"]).await?;
    database.batch_execute(&send(1, 1)).await?;
    // A subscription may create its table after the process has become ready.
    wait_for("the first event", || async { Ok(count("forgotten").await.ok().filter(|events| *events == 1)) }).await?;
    pillion.terminate().await?;

    let pillion = run(&["billing"]).await?;
    for number in 2..=EVENTS {
        database.batch_execute(&send(number, number)).await?;
    }
    let find_fix = async || -> Result<Option<String>> {
        let overview = http::get(&console, "/api/overview").await?.body;
        let full = overview["problems"].as_array().into_iter().flatten().find(|it| it["code"] == "disk-full");
        Ok(full
            .and_then(|problem| Some(problem["fix"].as_str()?.split('`').nth(1)?.strip_prefix("pillion ")?.to_owned())))
    };
    let is_release = |command: &String| command.contains("forgotten");
    let command = wait_for("a full disk", || async { Ok(find_fix().await?.filter(is_release)) }).await;
    let command = command.with_context(|| pillion.log())?;
    ensure!(count("billing").await? < EVENTS, "the disk has held every event");

    Pillion::new(&command).args(["-b", &listener]).succeed().await?;
    let arrival = wait_for("all events", || async { Ok((count("billing").await? >= EVENTS).then_some(())) }).await;
    arrival.with_context(|| pillion.log())?;
    assert_eq!((count("billing").await?, count("(SELECT DISTINCT key FROM billing) keys").await?), (EVENTS, EVENTS));
    Ok(())
}
