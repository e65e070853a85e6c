//! Single nodes of earlier releases with their databases, started by this build: `make test-upgrade`.
//!
//! nodes/VERSION.tar.gz holds the directory of a node that was killed, its settings, its backups, a restored directory, and
//! the SQL that recreates its database. It has an outbox with scheduled events, a polled outbox, enough captured tables for
//! progress record version 3, a working and a failed subscription, and a group of the consumer protocol. Since 0.3.0, the
//! node was restored once, and has a recovery horizon, an accepted gap and a loss. Since 0.4.0, it has
//! conditional commits and the group of a stopped service. Since 0.5.0, it has an event that is set aside, a discarded
//! event, its claim in `pillion.notes`, and its restore in `__pillion-undone`. Since 0.6.0, it has a
//! postponed event, a paused type, a discard with its reason and its history, and a recurring event. `write_node.py` writes it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Running, succeed, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::Value;
use tempfile::TempDir;

use super::database::{advance_slot, impersonate, read_json, shop_url};
use super::releases::includes;
use super::scene::{read, verify};

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_earlier_releases_resume_with_everything_they_stored() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/nodes");
    let archives = fs::read_dir(&folder)?.collect::<std::io::Result<Vec<_>>>()?;
    ensure!(!archives.is_empty(), "no node is kept in {}", folder.display());
    for archive in archives {
        resumes(&archive.path()).await.with_context(|| archive.path().display().to_string())?;
    }
    Ok(())
}

async fn resumes(archive: &Path) -> Result<()> {
    let node = Node::unpack(archive).await?;
    node.failure_is_recorded().await?;
    if node.has_had_accidents() {
        node.history_has_a_parent().await?;
        Node::unpack(archive).await?.recovers_a_lost_slot().await.context("the recovery")?;
    }
    let mut restored = node.start("restored").await?;
    restored.log_with("restored from a backup").await?;
    let events = read(&restored, "outbox.event.order", "%s\\n").await?;
    ensure!(events == ["1", "2", "3", "4"], "the restored directory has {events:?}");
    restored.terminate().await?;

    // The WAL does not carry this change of a row, so only the stored fingerprint reveals it.
    node.execute("ALTER TABLE t279 ALTER body TYPE bigint USING 7").await?;
    let mut broker = node.start("data").await?;
    node.continues(&broker).await.with_context(|| broker.log())?;
    broker.terminate().await?;
    let (is_valid, report) = verify(broker.data()).await?;
    ensure!(is_valid, "{report}");
    Ok(())
}

/// An archive's files and its database.
struct Node {
    files: TempDir,
    postgres: Server,
}

impl Node {
    async fn unpack(archive: &Path) -> Result<Self> {
        let files = tempfile::tempdir()?;
        succeed(tool("tar").args(["--no-same-owner", "-xzf"]).arg(archive).arg("-C").arg(files.path())).await?;
        let kept = read_json(files.path(), "database.json")?;
        let postgres = impersonate(&kept).await?;
        let mut psql = tool(postgres.binaries().join("psql"));
        psql.args(["-X", "-v", "ON_ERROR_STOP=1", "-f", "schema.sql", "-f", "rows.sql", &shop_url(&postgres)]);
        succeed(psql.current_dir(&files)).await?;

        let client = postgres.connect_to("shop").await?;
        let skip = format!("DO $$ BEGIN WHILE txid_current() < {} LOOP COMMIT; END LOOP; END $$", kept["transaction"]);
        client.batch_execute(&skip).await?;
        let slots = kept["slots"].as_object().context("no slots")?;
        for slot in slots.keys() {
            client.execute("SELECT pg_create_logical_replication_slot($1::text::name, 'pgoutput')", &[slot]).await?;
        }
        for (slot, position) in slots {
            advance_slot(&postgres, slot, position).await?;
        }
        let [released, current] = [kept["port"].to_string(), postgres.port().to_string()].map(|it| format!(":{it}/"));
        for path in ["node.toml", "data/failures.json"].map(|name| files.path().join(name)) {
            fs::write(&path, fs::read_to_string(&path)?.replace(&released, &current))?;
        }
        // This is the upgrade step for a file of release 0.4.0.
        let settings = files.path().join("node.toml");
        let text = fs::read_to_string(&settings)?;
        // A release before that one printed its offsets without the committed view.
        let has_view = text.contains("defaults = ") || text.contains("transaction.visibility = ");
        let view = if has_view { "" } else { "transaction.visibility = 'all'\n" };
        fs::write(&settings, view.to_owned() + &text.replace("defaults = \"0.4\"\n", ""))?;
        Ok(Self { files, postgres })
    }

    fn configured(&self, command: Pillion) -> Pillion {
        command.arg("--config=node.toml").current_dir(&self.files)
    }

    async fn start(&self, directory: &str) -> Result<Running> {
        self.configured(Pillion::server("run")).data(self.files.path().join(directory)).start().await
    }

    /// No broker runs, so only `failures.json` has the age of the failure.
    async fn failure_is_recorded(&self) -> Result<()> {
        self.configured(Pillion::new("subscription init oversized --apply")).succeed().await?;
        let (status, closed) = (self.configured(Pillion::new("subscription status oversized")), HeldPort::any()?);
        let (_, printed, _) = status.envs([("PILLION_BOOTSTRAP", closed.address().to_string())]).output().await?;
        ensure!(printed.contains("has 2000 bytes") && printed.contains("(recorded "), "{printed}");
        Ok(())
    }

    fn has_had_accidents(&self) -> bool {
        self.files.path().join("losses.json").exists()
    }

    async fn history_has_a_parent(&self) -> Result<()> {
        let listed = self.configured(Pillion::new("backup list --json")).json().await?;
        let backups = listed.as_array().context("no backups")?;
        let is_superseded =
            |history: &Value| backups.iter().any(|it| it["history"] == *history && it["isSuperseded"] == true);
        ensure!(backups.iter().any(|backup| is_superseded(&backup["parent"])), "{listed}");
        Ok(())
    }

    /// Only the stored horizon knows the database's former address.
    async fn recovers_a_lost_slot(&self) -> Result<()> {
        self.execute("SELECT pg_drop_replication_slot('outbox')").await?;
        self.execute("INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'f', 'Missed', '6')").await?;
        let broker = self.configured(Pillion::server("broker")).data(self.files.path().join("data")).start().await?;
        let recovery = self.configured(broker.cli("recover --connector outbox --yes --json")).json().await?;
        let former = format!("was at 127.0.0.1:{}/shop", read_json(self.files.path(), "database.json")?["port"]);
        ensure!(recovery[0]["gap"]["doubts"].to_string().contains(&former), "{recovery}");
        let events = read(&broker, "outbox.event.order", "%s\\n").await?;
        ensure!(events == ["1", "2", "3", "4", "6"], "{events:?}");
        Ok(())
    }

    /// The gap and the loss are listed under their former ids, and can be dismissed.
    async fn losses_are_listed(&self, broker: &Running) -> Result<()> {
        for loss in read_json(self.files.path(), "losses.json")?.as_array().context("no losses")? {
            wait_for("the stored loss", || async {
                let overview = broker.get("/api/overview").await?.body;
                Ok(overview["problems"].as_array().into_iter().flatten().any(|it| includes(it, loss)).then_some(()))
            })
            .await?;
            let dismiss = broker.cli("dismiss").arg(loss["lossId"].as_str().context("no id")?);
            dismiss.args(["--console", broker.console().await?]).succeed().await?;
        }
        Ok(())
    }

    async fn is_unchanged(&self, broker: &Running) -> Result<()> {
        let parse = |text: &str| text.lines().map(serde_json::from_str::<Value>).collect::<Result<Value, _>>();
        for (command, released) in read_json(self.files.path(), "expected.json")?.as_object().context("no commands")? {
            let (current, released) = (broker.cli(command).succeed().await?, released.as_str().context("no output")?);
            ensure!(
                includes(&parse(&current)?, &parse(released)?),
                "{command} printed {current} instead of {released}"
            );
        }
        Ok(())
    }

    async fn continues(&self, broker: &Running) -> Result<()> {
        self.is_unchanged(broker).await?;
        if self.has_had_accidents() {
            self.losses_are_listed(broker).await?;
        }
        if self.files.path().join("data/watched-0").exists() {
            stopped_service_is_reported(broker).await?;
        }
        if self.files.path().join("data/typed-0").exists() {
            self.unhandled_events_return(broker).await.context("the unhandled events")?;
        }
        if self.files.path().join("data/delayed-0").exists() {
            self.outcomes_are_kept().await.context("the handlers' outcomes")?;
            let runs = values_until(broker, "outbox.event.calendar", "scheduled_for").await?;
            ensure!(runs.len() == 1, "the missed runs of the recurring event became {runs:?}");
        }
        if self.files.path().join("data/__pillion-undone-0").exists() {
            restore_is_remembered(broker).await.context("the undone events")?;
        }
        self.tables_continue(broker).await.context("captured tables")?;
        self.subscription_continues(broker).await.context("the subscription")?;
        self.execute("INSERT INTO polled (payload) VALUES ('3')").await?;
        let polled = values_until(broker, "outbox.event.poll", "3").await?;
        ensure!(polled == ["1", "2", "3"], "{polled:?}");
        let next = broker.cli("consume outbox.event.order --group readers --group-protocol consumer --count 1");
        let next = next.succeed().await?;
        ensure!(next == "4\n", "the consumer group resumed with {next}");

        // A backup that had lost its note would begin a second history, and `verify` would ask for a choice.
        self.configured(Pillion::new("backup now")).succeed().await?;
        self.configured(Pillion::new("backup verify --all")).succeed().await.map(drop)
    }

    /// The event that was set aside returns for its handler, and the discarded one is found by its fingerprint.
    async fn unhandled_events_return(&self, broker: &Running) -> Result<()> {
        self.execute("SELECT typed_heartbeat('{Known,Unknown}')").await?;
        self.configured(broker.cli("subscription redeliver typed --discarded --yes")).succeed().await?;
        let client = self.postgres.connect_to("shop").await?;
        let both = "SELECT string_agg(key, ' ' ORDER BY key) FROM typed HAVING count(*) >= 2";
        let keys: String = wait_for("the catch-up", || async { Ok(client.query_opt(both, &[]).await?) }).await?.get(0);
        ensure!(keys == "aside discarded", "{keys}");
        Ok(())
    }

    /// The discard has its reason and its failure, and the delayed events wait until an operator ends their delays.
    async fn outcomes_are_kept(&self) -> Result<()> {
        let discards = self.configured(Pillion::new("subscription discarded delayed --json")).json().await?;
        ensure!(discards["discardedEvents"][0]["reason"] == "withdrawn", "{discards}");
        let client = self.postgres.connect_to("shop").await?;
        let failures: i32 =
            client.query_one("SELECT failures FROM delayed_history WHERE was_discarded", &[]).await?.get(0);
        ensure!(failures == 1, "the discarded event has {failures} failures");

        let take = "SELECT key FROM delayed_take()";
        ensure!(client.query(take, &[]).await?.is_empty(), "a delayed event was taken");
        self.configured(Pillion::new("subscription retry delayed --postponed")).succeed().await?;
        let mut keys: Vec<String> = Vec::new();
        for _ in 0..2 {
            keys.push(client.query_one(take, &[]).await?.get(0));
        }
        keys.sort();
        ensure!(keys == ["paused", "postponed"], "{keys:?}");
        Ok(())
    }

    /// The altered table is published again, and the others are not.
    async fn tables_continue(&self, broker: &Running) -> Result<()> {
        let resynchronized = values_until(broker, "pillion.public.t279", r#""body":7"#).await?;
        ensure!(resynchronized.len() == 2 && resynchronized[0].contains(r#""body":1"#), "{resynchronized:?}");
        self.execute("INSERT INTO t0 VALUES (2, 2); INSERT INTO t278 VALUES (2, 2)").await?;
        for topic in ["pillion.public.t0", "pillion.public.t278"] {
            let changes = values_until(broker, topic, r#""body":2"#).await?;
            ensure!(changes.len() == 2, "{topic}: {changes:?}");
        }
        Ok(())
    }

    /// A repeat of the handled event is skipped, the waiting event is released, and the others keep their state.
    async fn subscription_continues(&self, broker: &Running) -> Result<()> {
        let repeat = "produce outbox.event.order -k a -H id=00000000-0000-0000-0000-000000000001 -H type=Handled";
        broker.cli(repeat).input("1\n").succeed().await?;
        self.execute("UPDATE scheduled_events SET deliver_at = now()").await?;
        let client = self.postgres.connect_to("shop").await?;
        let list = "SELECT string_agg(concat_ws(' ', seq, key, payload, attempts, error), ', ' ORDER BY seq)
            FROM received_events HAVING bool_or(key = 'e')";
        let events = wait_for("the scheduled event", || async { Ok(client.query_opt(list, &[]).await?) }).await?;
        let events: String = events.get(0);
        ensure!(events == "2 b 2 1 no such customer, 3 c 3 0, 4 d 4 0, 5 e 5 0", "{events}");
        Ok(())
    }

    async fn execute(&self, statements: &str) -> Result<()> {
        Ok(self.postgres.connect_to("shop").await?.batch_execute(statements).await?)
    }
}

/// The entry of the node's restore is whole. Each subscription parses it before it delivers anything, which
/// [`Node::subscription_continues`] then needs.
async fn restore_is_remembered(broker: &Running) -> Result<()> {
    let entries = read(broker, "__pillion-undone", "%s\\n").await?;
    let [entry] = &entries[..] else { anyhow::bail!("expected one entry: {entries:?}") };
    let ends = serde_json::json!({ "outbox.event.first": [2], "outbox.event.poll": [3] });
    let restore = &serde_json::from_str::<Value>(entry)?["finding"]["restore"];
    ensure!(restore["ends"] == ends && restore["holdsEvents"] == false, "{entry}");
    Ok(())
}

/// A group without members is reported only if the catalogue says that it belongs to a service.
async fn stopped_service_is_reported(broker: &Running) -> Result<()> {
    let is_its_problem = |it: &Value| it["code"] == "group-stalled" && it.to_string().contains("stopped-service");
    wait_for("the problem of the stopped service", || async {
        let overview = broker.get("/api/overview").await?.body;
        Ok(overview["problems"].as_array().into_iter().flatten().any(is_its_problem).then_some(()))
    })
    .await
}

/// Waits until a topic's last value contains `text`, and returns all values.
async fn values_until(broker: &Running, topic: &str, text: &str) -> Result<Vec<String>> {
    wait_for("the new record", || async {
        Ok(Some(read(broker, topic, "%s\\n").await?).filter(|all| all.last().is_some_and(|last| last.contains(text))))
    })
    .await
}
