//! Runs one plan beside a concurrent writer, and waits until the copy equals the tables.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use pillion_test_kit::{PATIENCE, Pillion, Program, http, logged_address, wait_for};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::copy::{PARTITIONS, Row, TableCopy};
use super::plan::{CATALOG_CHECK, Format, Plan, Publication, Secret, Step};
use super::{Servers, tables};

const LOG_LINES_SHOWN: usize = 60;
const DIFFERENCES_SHOWN: usize = 3;
/// The tables that a connector with the pattern must capture.
const CAPTURABLE: &str = "SELECT relname::text FROM pg_class c
    WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
      AND relpersistence = 'p' AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)";

struct Run<'a> {
    servers: &'a Servers,
    plan: &'a Plan,
    /// The name of the database and the slot, and the topic prefix.
    name: String,
    client: Client,
    connector: Option<Program>,
    /// The log of the connectors that have ended.
    log: String,
    /// The steps so far, with their times.
    steps: String,
}

pub(super) async fn run(servers: Arc<Servers>, plan: Plan) -> Result<()> {
    let name = format!("seed_{}", plan.seed);
    let admin = servers.postgres.connect().await?;
    // The default strategy would make every other seed's slot read the template from the WAL.
    admin.batch_execute(&format!("CREATE DATABASE {name} TEMPLATE template0 STRATEGY file_copy")).await?;
    let client = servers.postgres.connect_to(&name).await?;
    let (log, steps) = Default::default();
    let mut run = Run { servers: &servers, plan: &plan, name, client, connector: None, log, steps };
    let result = run.check().await;
    run.kill().await?;
    let lines: Vec<&str> = run.log.lines().collect();
    let log = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
    let result =
        result.map_err(|error| anyhow::anyhow!("{error:#}\n{:?}\n{}The log ends:\n{log}", plan.setup, run.steps));
    result.and(run.clean_up(&admin).await)
}

impl<'a> Run<'a> {
    async fn check(&mut self) -> Result<()> {
        self.client.batch_execute(&tables::create()).await?;
        let publication = self.plan.setup.publication;
        if publication != Publication::AutoInit {
            let option = format!("publish_via_partition_root = {}", publication == Publication::AllTablesViaRoot);
            self.execute(&format!("CREATE PUBLICATION pillion_tables FOR ALL TABLES WITH ({option})")).await?;
        }
        let (stop, stopped) = oneshot::channel::<()>();
        let writer = self.servers.postgres.connect_to(&self.name).await?;
        let writer = tokio::spawn(write_concurrently(writer, self.plan.seed, stopped));
        self.start(Secret::Published)?;
        self.until_first_record().await?;
        for step in &self.plan.steps {
            let seconds = SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64() % 3600.0;
            self.steps += &format!("  {:02}:{:06.3} {step:?}\n", (seconds / 60.0).floor(), seconds % 60.0);
            self.take(step).await?;
            self.ensure_is_running()?;
        }
        drop(stop);
        writer.await?.context("the concurrent writer")?;
        let copy = self.until_equal().await?;
        self.expire_records(&copy).await?;
        let copy = self.until_equal().await?;
        ensure!(!tables::ALL.iter().any(|table| copy.has_leftovers(table)), "old keys have outlived their topic");
        Ok(())
    }

    /// Deletes the topics with old keys, as their report advises. The others lose their records before a migration that
    /// removes no row.
    async fn expire_records(&mut self, copy: &TableCopy<'_>) -> Result<()> {
        self.steps += "  the records expire\n";
        self.take(&Step::Terminate).await?;
        for table in tables::ALL {
            let command = if copy.has_leftovers(table) { "topic delete" } else { "topic records delete --before end" };
            let topic = format!("{}.public.{table}", self.name);
            self.servers.broker.cli(command).args(["--timeout=60", &topic]).succeed().await?;
            self.execute(&format!("ALTER TABLE {table} ADD tier text DEFAULT 'free'")).await?;
        }
        self.start(self.plan.secret)
    }

    async fn take(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Sql(sql) => self.execute(sql).await?,
            Step::Pause(time) => tokio::time::sleep(*time).await,
            Step::Terminate => {
                // It handles signals by the time that it listens.
                self.console().await?;
                self.connector.as_mut().context("the connector is down")?.terminate().await?;
                self.kill().await?;
            }
            Step::Kill => self.kill().await?,
            Step::Start(secret) => self.start(*secret)?,
            Step::DeleteTopic(table) => {
                // A wrong delete would vanish with the topic.
                let mut copy = self.copy()?;
                copy.follow(table)?;
                copy.read().await?;
                let topic = format!("{}.public.{table}", self.name);
                self.servers.broker.cli("topic delete --if-exists --timeout=60").arg(topic).succeed().await?;
            }
        }
        Ok(())
    }

    /// Runs a transaction, and repeats it if it loses a deadlock with the writer or the connector.
    async fn execute(&self, sql: &str) -> Result<()> {
        wait_for("a transaction without a deadlock", || async {
            match self.client.batch_execute(sql).await {
                Err(error) if error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED) => Ok(None),
                result => Ok(Some(result?)),
            }
        })
        .await
    }

    fn start(&mut self, secret: Secret) -> Result<()> {
        let (Self { name, servers, .. }, setup) = (&*self, self.plan.setup);
        let url = format!("postgresql://postgres@127.0.0.1:{}/{name}", servers.postgres.port());
        let list = if setup.has_pattern { r"public\..*".to_owned() } else { tables::ALL.join(",") };
        let command = Pillion::connector(&url, servers.broker.address()).args(["--capture=tables", "--auto-init"]);
        let command = command.envs([("PILLION_LOG_FORMAT", "human")]).set([
            format!("table.include.list={list}"),
            format!("slot.name={name}"),
            format!("topic.prefix={name}"),
            format!("topic.creation.default.partitions={PARTITIONS}"),
            // The last step lets records expire.
            "topic.creation.default.cleanup.policy=delete".to_owned(),
            format!("incremental.snapshot.chunk.size={}", setup.chunk_rows),
        ]);
        let command = command.set(match setup.format {
            Format::Readable => &["preset=readable"][..],
            Format::WithSchemas => &[],
            Format::Flattened => &["preset=readable", "flatten=true"],
        });
        let option = match secret {
            Secret::Published => None,
            Secret::Excluded => Some("exclude.list"),
            Secret::Masked => Some("mask.with.3.chars"),
            Secret::Truncated => Some("truncate.to.3.chars"),
        };
        let command = command.set(option.map(|option| format!(r"column.{option}=.*\.secret")));
        self.connector = Some(servers.binary.iter().fold(command.halting(), Pillion::binary).spawn()?);
        Ok(())
    }

    async fn kill(&mut self) -> Result<()> {
        if let Some(mut connector) = self.connector.take() {
            if !connector.has_ended()? {
                connector.kill().await?;
            }
            connector.ended().await?;
            self.log += &(connector.log() + "\n-- the process ended\n");
        }
        Ok(())
    }

    fn ensure_is_running(&mut self) -> Result<()> {
        ensure!(self.connector.as_mut().map(Program::has_ended).transpose()? != Some(true), "the connector exited");
        Ok(())
    }

    async fn console(&self) -> Result<String> {
        logged_address(self.connector.as_ref().context("the connector is down")?, "console on ").await
    }

    fn copy(&self) -> Result<TableCopy<'a>> {
        TableCopy::new(self.plan, self.servers.broker.address(), format!("{}.public.", self.name))
    }

    /// A first start may refuse what later ones accept, so the steps wait until progress is stored.
    async fn until_first_record(&mut self) -> Result<()> {
        let (mut copy, begun) = (self.copy()?, Instant::now());
        while begun.elapsed() < PATIENCE * 2 {
            self.ensure_is_running()?;
            tables::ALL.iter().try_for_each(|table| copy.follow(table))?;
            if copy.read().await? > 0 {
                return Ok(());
            }
        }
        bail!("nothing was published")
    }

    /// The copy must stay equal over a check of the catalog, because the connector could yet spoil it.
    async fn until_equal(&mut self) -> Result<TableCopy<'a>> {
        let (mut copy, tables) = (self.copy()?, self.expected().await?);
        let end: String = self.client.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
        let (begun, mut last_record, mut last_problem) = (Instant::now(), Instant::now(), Instant::now());
        loop {
            self.ensure_is_running()?;
            tables.iter().try_for_each(|(table, _)| copy.follow(table))?;
            if copy.read().await? > 0 {
                last_record = Instant::now();
            }
            let differences = tables.iter().map(|(table, rows)| copy.differences(table, rows));
            let mut problems: Vec<_> = differences.flat_map(|all| all.into_iter().take(DIFFERENCES_SHOWN)).collect();
            if problems.is_empty() && last_problem.max(last_record).elapsed() > CATALOG_CHECK {
                problems = self.unfinished(&copy, &tables, &end).await?;
                if problems.is_empty() {
                    ensure!(copy.read().await? == 0, "records arrived after the connector had finished");
                    return Ok(copy);
                }
            } else if !problems.is_empty() {
                last_problem = Instant::now();
            }
            let is_late = last_record.elapsed() > PATIENCE || begun.elapsed() > PATIENCE * 5;
            ensure!(!is_late, "the copy does not settle:\n{}", problems.join("\n"));
        }
    }

    /// Returns what the connector still has to do, or reports about these tables.
    async fn unfinished(&self, copy: &TableCopy<'_>, tables: &[(String, Vec<Row>)], end: &str) -> Result<Vec<String>> {
        let status = http::get(&self.console().await?, "/api/captured-tables").await?.text;
        let status: Value = serde_json::from_str(&status)?;
        let listed = status["tables"].as_array().context("the console lists no tables")?.iter().filter(|listed| {
            let is_busy = ["pending", "running", "blocked"].iter().any(|state| listed["snapshot"]["state"] == *state);
            let expected = tables.iter().find(|(table, _)| listed["table"] == format!("public.{table}"));
            expected.is_some_and(|(table, _)| match copy.has_leftovers(table) {
                true => is_busy || !listed["stale"].to_string().contains("keys in an earlier encoding"),
                false => is_busy || !listed["stale"].is_null(),
            })
        });
        let lags = "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND confirmed_flush_lsn < $2::text::pg_lsn";
        let lag = self.client.query_opt(lags, &[&self.name, &end]).await?.map(|_| "the slot lags".to_owned());
        Ok(listed.map(Value::to_string).chain(lag).collect())
    }

    /// Returns the captured tables with their rows, as the connector's last options publish them.
    async fn expected(&self) -> Result<Vec<(String, Vec<Row>)>> {
        let row = match self.plan.secret {
            Secret::Published => "to_jsonb(t)",
            Secret::Excluded => "to_jsonb(t) - 'secret'",
            Secret::Masked => "to_jsonb(t) || jsonb_build_object('secret', '***')",
            Secret::Truncated => "to_jsonb(t) || jsonb_build_object('secret', left(secret, 3))",
        };
        let mut expected = Vec::new();
        for table in self.client.query(CAPTURABLE, &[]).await? {
            let table: String = table.get(0);
            if self.plan.setup.has_pattern || tables::ALL.contains(&table.as_str()) {
                let rows = format!("SELECT coalesce(jsonb_agg({row}), '[]')::text FROM {table} t");
                expected.push((table, serde_json::from_str(self.client.query_one(&rows, &[]).await?.get(0))?));
            }
        }
        ensure!(expected.len() >= tables::ALL.len(), "the steps have lost a table");
        Ok(expected)
    }

    /// Frees the slot, the disk space and the partitions for later seeds.
    async fn clean_up(self, admin: &Client) -> Result<()> {
        let Self { servers, name, client, .. } = self;
        drop(client);
        let drop_database = format!("DROP DATABASE {name} WITH (FORCE)");
        wait_for("the slot's release", || async { Ok(admin.batch_execute(&drop_database).await.ok()) }).await?;
        let listed = servers.broker.cli("topic list --timeout=60").succeed().await?;
        let topics: Vec<_> = listed.split_whitespace().filter(|word| word.starts_with(&format!("{name}."))).collect();
        if !topics.is_empty() {
            servers.broker.cli("topic delete --timeout=60").args(topics).succeed().await?;
        }
        Ok(())
    }
}

/// Writes during snapshots and migrations, until the sender of `stopped` is dropped.
async fn write_concurrently(client: Client, seed: u64, mut stopped: oneshot::Receiver<()>) -> Result<()> {
    // A migration may leave a table without its name or its replica identity for a while.
    const EXPECTED: [SqlState; 3] =
        [SqlState::UNDEFINED_TABLE, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, SqlState::T_R_DEADLOCK_DETECTED];
    let mut random = StdRng::seed_from_u64(!seed);
    while tokio::time::timeout(Duration::from_millis(random.random_range(0..300)), &mut stopped).await.is_err() {
        let table = tables::ALL.choose(&mut random).unwrap();
        let sql = tables::write(&mut random, table, 0, false);
        // Some transactions stay open while a snapshot reads.
        let (delay, end) =
            *[(0.0, "COMMIT"), (0.0, "COMMIT"), (0.1, "COMMIT"), (0.0, "ROLLBACK")].choose(&mut random).unwrap();
        if let Err(error) = client.batch_execute(&format!("BEGIN; {sql}; SELECT pg_sleep({delay}); {end}")).await {
            if !error.code().is_some_and(|code| EXPECTED.contains(code)) {
                return Err(error).context(sql);
            }
            client.batch_execute("ROLLBACK").await?;
        }
    }
    Ok(())
}
