//! Accidents of a generated project with two services on one server. Pillion's role is not a superuser.

mod closed;
mod consumers;
mod database_owner;
mod decisions;
mod development;
mod erasure;
mod folder;
mod isolation;
mod memory;
mod mistakes;
mod ownership;
mod planned_work;
mod postgres_19;
mod probes;
mod readers;
mod recovery;
mod refusals;
mod removal;
mod retention;
mod setup;
mod slot_copies;
mod staging;
mod subscriptions;
mod timers;
mod undone;
mod unpublished;
mod updates;
mod week;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use pillion_tests::proxy::Proxy;
use tempfile::TempDir;
use tokio_postgres::Client;

use crate::scene::{EVENTS, consume, files, lines, start, until};

const SERVICES: [&str; 2] = ["orders", "payments"];
/// One slot for each service, and one spare.
const THREE_SLOTS: &str = "max_replication_slots=3";
const TEN_SLOTS: &str = "max_replication_slots=10";
const DEAD_LETTERS: &str = "on.error = 'dead-letter'";
const INSERT: &str = "INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload)";

struct Project {
    postgres: Server,
    /// The server's stable address.
    proxy: Proxy,
    /// Whether pillion uses each service's role and `relay` for the WAL, instead of `relay` for everything.
    has_two_logins: bool,
    folder: TempDir,
    _ports: [HeldPort; 2],
}

impl Project {
    /// `settings` take precedence over the generated file, whose backup line is uncommented.
    async fn new(slots: &str, settings: &str) -> Result<Self> {
        let project = Self::generate(new_server(slots).await?, settings).await?;
        project.setup().succeed().await?;
        Ok(project)
    }

    /// A project as the production page sets it up: each service owns its database, and nobody uses a superuser.
    async fn hosted(settings: &str) -> Result<Self> {
        let project = Self::with_owners(settings).await?;
        project.command("setup --apply").succeed().await?;
        Ok(project)
    }

    /// The same, before the setup.
    async fn with_owners(settings: &str) -> Result<Self> {
        let project = Self { has_two_logins: true, ..Self::generate(new_server(TEN_SLOTS).await?, settings).await? };
        project.execute("CREATE ROLE relay LOGIN REPLICATION").await?;
        for name in SERVICES {
            let owner = format!(
                "CREATE ROLE {name} LOGIN; ALTER DATABASE {name} OWNER TO {name}; REVOKE CONNECT ON DATABASE {name} FROM PUBLIC"
            );
            project.execute(&owner).await?;
        }
        Ok(project)
    }

    /// The files of a project whose databases have not been set up.
    async fn generate(postgres: Server, settings: &str) -> Result<Self> {
        let ports = [HeldPort::any()?, HeldPort::any()?];
        let [broker, console] = ports.each_ref().map(HeldPort::address);
        let proxy = Proxy::raw(address(&postgres)).await?;
        let project = Self { postgres, proxy, has_two_logins: false, folder: tempfile::tempdir()?, _ports: ports };
        Pillion::new("init").args(SERVICES).current_dir(&project.folder).succeed().await?;
        project.edit("pillion.toml", "# backup =", "backup =")?;
        let machine = format!("listeners = '{broker}'\nui.listen = '{console}'\nlog.min.free.bytes = 0\n{settings}");
        fs::write(project.path("machine.toml"), machine)?;
        Ok(project)
    }

    /// A project whose commands need no `--config`.
    async fn in_one_file(settings: &str) -> Result<Self> {
        let project = Self::new(TEN_SLOTS, settings).await?;
        let machine = fs::read_to_string(project.path("machine.toml"))?;
        project.edit("pillion.toml", "\noutbox.retention.ms =", &format!("\n{machine}\noutbox.retention.ms ="))?;
        Ok(project)
    }

    fn delete_section(&self, name: &str) -> Result<()> {
        let text = fs::read_to_string(self.path("pillion.toml"))?;
        let section = text.split("\n\n").find(|it| it.starts_with(&format!("[{name}]"))).context("no such section")?;
        self.edit("pillion.toml", section, "")
    }

    /// The tables, functions, publications and slots in the database of orders, separated by spaces.
    async fn objects(&self) -> Result<String> {
        let query = "SELECT concat(string_agg(name, ' ' ORDER BY name)) FROM (
            SELECT relid::regclass::text FROM pg_stat_user_tables UNION SELECT proname FROM pg_proc WHERE oid >= 16384
            UNION SELECT pubname FROM pg_publication UNION SELECT slot_name FROM pg_replication_slots WHERE database = 'orders'
        ) objects (name)";
        Ok(self.orders().await?.query_one(query, &[]).await?.get(0))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn edit(&self, file: &str, from: &str, to: &str) -> Result<()> {
        Ok(fs::write(self.path(file), fs::read_to_string(self.path(file))?.replace(from, to))?)
    }

    fn command_as(&self, role: &str, line: &str) -> Pillion {
        self.in_folder(role, &format!("{line} --config pillion.toml --config machine.toml"))
    }

    fn in_folder(&self, role: &str, line: &str) -> Pillion {
        let url = |name: &str| format!("postgresql://{role}@{}/{name}", self.proxy.address());
        Pillion::new(line)
            .envs(SERVICES.map(|name| (format!("{}_DATABASE_URL", name.to_uppercase()), url(name))))
            .envs([("BACKUP_URL", "store"), ("PILLION_LOG", "info")])
            .current_dir(&self.folder)
    }

    fn command(&self, line: &str) -> Pillion {
        let command = self.command_as("relay", line);
        if !self.has_two_logins {
            return command;
        }
        let address = self.proxy.address();
        let own = |name: &str| {
            (format!("{}_DATABASE_URL", name.to_uppercase()), format!("postgresql://{name}@{address}/{name}"))
        };
        command
            .envs(SERVICES.map(own))
            .envs([("PILLION_POSTGRES_REPLICATION_URL", format!("postgresql://relay@{address}"))])
    }

    fn setup(&self) -> Pillion {
        self.command_as("postgres", "setup --role relay --apply")
    }

    async fn run(&self) -> Result<Running> {
        self.command("run").start().await
    }

    /// Starts pillion, and backs up after events 1 to 3.
    async fn run_with_history(&self) -> Result<Running> {
        let running = start(self.command("run")).await?;
        self.send(1..=3).await?;
        self.assert_delivered(&running, 3).await?;
        self.command("backup now").succeed().await?;
        Ok(running)
    }

    async fn connect_as(&self, role: &str, database: &str) -> Result<Client> {
        let url = format!("postgresql://{role}@{}/{database}", self.proxy.address());
        let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    async fn orders(&self) -> Result<Client> {
        self.postgres.connect_to("orders").await
    }

    async fn payments(&self) -> Result<Client> {
        self.postgres.connect_to("payments").await
    }

    async fn execute(&self, statements: &str) -> Result<()> {
        Ok(self.orders().await?.batch_execute(statements).await?)
    }

    async fn send(&self, numbers: RangeInclusive<u32>) -> Result<()> {
        let (first, last) = numbers.into_inner();
        self.execute(&format!(
            "{INSERT} SELECT 'order', 'k', 'Placed', to_jsonb(n) FROM generate_series({first}, {last}) n"
        ))
        .await
    }

    /// The payloads that the payments service has received, one on each line.
    async fn received(&self) -> Result<String> {
        let query = r"SELECT concat(string_agg(payload || E'\n', '' ORDER BY seq)) FROM pillion.received_events";
        Ok(self.postgres.connect_to("payments").await?.query_one(query, &[]).await?.get(0))
    }

    async fn until_received(&self, running: &Running, number: u32) -> Result<String> {
        let has_number = |text: &String| text.lines().any(|line| line == number.to_string());
        wait_for("the event", || async { Ok(Some(self.received().await?).filter(has_number)) })
            .await
            .with_context(|| running.log())
    }

    /// Requires exactly the events from 1 to `last`, in order, in the topic and in the receiver's table.
    async fn assert_delivered(&self, running: &Running, last: u32) -> Result<()> {
        assert_eq!(self.until_received(running, last).await?, lines(1..=last), "{}", running.log());
        assert_eq!(consume(running, EVENTS).await?, lines(1..=last), "{}", running.log());
        Ok(())
    }

    /// Waits until the slot of orders no longer has the events so far.
    async fn until_confirmed(&self) -> Result<()> {
        let orders = self.orders().await?;
        let lsn: String = orders.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
        let slot = "pg_replication_slots WHERE slot_name = 'pillion_orders'";
        until(&orders, &format!("SELECT confirmed_flush_lsn >= '{lsn}' FROM {slot}")).await
    }

    /// The progress records of the connector of orders as JSON, without the escapes of their headers.
    async fn progress_records(&self, running: &Running) -> Result<String> {
        let query = "SELECT system_identifier FROM pg_control_system()";
        let system: i64 = self.orders().await?.query_one(query, &[]).await?.get(0);
        let consume = running.cli("consume --read-committed --exit-at-end --json");
        let (_, records, _) = consume.arg(format!("__pillion-progress-{system}-pillion_orders")).output().await?;
        Ok(records.replace('\\', ""))
    }

    async fn stop(&self, mut running: Running) -> Result<()> {
        running.terminate().await?;
        self.until_slots_are_free().await
    }

    async fn until_slots_are_free(&self) -> Result<()> {
        let query = "SELECT count(*) = 0 FROM pg_replication_slots WHERE active AND slot_name ~ '^pillion'";
        until(&self.orders().await?, query).await
    }

    async fn drop_slots(&self) -> Result<()> {
        self.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots").await
    }

    /// Kills pillion, and lets its heartbeat's timeout pass.
    async fn crash(&self, mut running: Running) -> Result<()> {
        running.kill().await?;
        if self.path("store/heartbeat").exists() {
            self.edit("store/heartbeat", r#""timeoutMs":60000"#, r#""timeoutMs":1"#)?;
        }
        self.until_slots_are_free().await
    }

    async fn lose_volume(&self, running: Running) -> Result<()> {
        self.crash(running).await?;
        Ok(fs::remove_dir_all(self.path("pillion-data"))?)
    }

    /// A promoted copy of the server as it is now.
    async fn copy_server(&self) -> Result<Server> {
        let copy = self.postgres.standby("copy", &[]).await?;
        // Like any standby that has run for a while, the copy replays a commit.
        self.execute("COMMENT ON DATABASE postgres IS 'copied'").await?;
        copy.catch_up_with(&self.postgres).await?;
        copy.promote().await?;
        Ok(copy)
    }

    /// Puts another server at the same address, and returns the former one.
    fn replace_server(&mut self, server: Server) -> Server {
        self.proxy.redirect(address(&server));
        self.proxy.cut();
        std::mem::replace(&mut self.postgres, server)
    }

    /// The destination's histories and its heartbeat.
    fn destination(&self) -> Result<(Vec<PathBuf>, String)> {
        Ok((files(&self.path("store")), fs::read_to_string(self.path("store/heartbeat"))?))
    }
}

async fn new_server(slots: &str) -> Result<Server> {
    with_databases(Server::start_with(&[slots, "fsync=off"]).await?).await
}

async fn with_databases(server: Server) -> Result<Server> {
    for name in SERVICES {
        server.connect().await?.batch_execute(&format!("CREATE DATABASE {name}")).await?;
    }
    Ok(server)
}

fn address(server: &Server) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, server.port()).into()
}

/// Waits until the list of problems, as JSON, satisfies a condition.
async fn until_problems(running: &Running, condition: impl Fn(&str) -> bool) -> Result<String> {
    let list = || async { anyhow::Ok(running.get("/api/overview").await?.body["problems"].to_string()) };
    match wait_for("the problems", || async { Ok(Some(list().await?).filter(|it| condition(it))) }).await {
        Err(error) => Err(error.context(list().await?).context(running.log())),
        listed => listed,
    }
}

async fn until_healthy(running: &Running) -> Result<()> {
    running.until_ready().await?;
    until_problems(running, |list| list == "[]").await.map(drop)
}

/// Waits until the broker with this data directory has stored that the group belongs to a service.
async fn until_counted_as_service(data: &Path, group: &str) -> Result<()> {
    let is_stored = || async {
        let contents = files(&data.join("__pillion_catalogue-0")).into_iter().flat_map(fs::read);
        Ok(String::from_utf8_lossy(&Vec::from_iter(contents).concat()).find(&format!("service-group/{group}")))
    };
    wait_for("the group to count as a service's", is_stored).await.map(drop)
}

/// The arguments of the first command in a message that starts with `words`.
fn printed_command(message: &str, words: &str) -> Result<String> {
    let mut commands = message.split('`').filter_map(|part| part.strip_prefix("pillion "));
    Ok(commands.find(|command| command.starts_with(words)).with_context(|| message.to_owned())?.to_owned())
}
