//! Replica sets of earlier releases, started by this build: `make test-upgrade`.
//!
//! replica_sets/VERSION.tar.gz holds the directories of three members that were killed, their settings and their row. They have
//! users, ACLs, a quota, a consumer group, a share group and a table connector's progress, since 0.2.0 dead letters'
//! states, and since 0.3.0 the loss of a stranded node. `write_replica_set.py` writes it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Program, output, succeed, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::Value;
use tempfile::TempDir;

use super::database::{advance_slot, impersonate, read_json, shop_url};
use super::releases::includes;
use super::scene::verify;

#[tokio::test(flavor = "multi_thread")]
async fn the_replica_sets_of_earlier_releases_resume_with_everything_they_stored() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/replica_sets");
    let archives = fs::read_dir(&folder)?.collect::<std::io::Result<Vec<_>>>()?;
    ensure!(!archives.is_empty(), "no replica set is kept in {}", folder.display());
    for archive in archives {
        let mut set = Set::unpack(&archive.path()).await?;
        let outcome = resumes(&mut set).await;
        let logs: Vec<_> = set.members.iter().map(Program::log).collect();
        outcome.with_context(|| format!("{}\n{}", archive.path().display(), logs.join("\n\n")))?;
    }
    Ok(())
}

async fn resumes(set: &mut Set) -> Result<()> {
    // The second start reads what this build has recovered and written.
    for start in ["the first start", "the second start"] {
        set.start().await.context(start)?;
        is_unchanged(set).await.context(start)?;
        set.stop().await.context(start)?;
    }
    set.start().await?;
    let rest = set.run("alice", "consume orders --group readers --count 2").await?;
    ensure!(rest == "5\n6\n", "the consumer group resumed with {rest}");
    let denied = set.run("alice", "topic delete orders").await.err().context("alice deleted a topic")?;
    ensure!(denied.to_string().contains("authoriz"), "{denied}");
    let rest = set.run("admin", "consume orders --share-group workers --count 4").await?;
    ensure!(rest == "3\n4\n5\n6\n", "the share group resumed with {rest}");

    // A connector that had lost its progress would stop, or publish a snapshot again.
    set.postgres.connect_to("shop").await?.batch_execute("INSERT INTO customers VALUES (3, 'new')").await?;
    let changes = set.run("admin", "consume pillion.public.customers --read-committed --count 3").await?;
    let third: Value = serde_json::from_str(changes.lines().last().context("no change")?)?;
    ensure!(third["payload"]["op"] == "c" && third["payload"]["after"]["id"] == 3, "{}", third["payload"]);
    set.stop().await?;
    if set.files.path().join("loss.json").exists() {
        loss_is_kept(set).await?;
    }
    Ok(())
}

async fn loss_is_kept(set: &Set) -> Result<()> {
    let kept = read_json(set.files.path(), "loss.json")?;
    let [id, directory] = ["lossId", "directory"].map(|field| kept[field].as_str().unwrap_or_default());
    let dismiss = Pillion::new(&format!("dismiss {id} --json --data-dir={directory}"));
    let loss = dismiss.current_dir(&set.files).json().await?;
    ensure!(loss["code"] == "records-stranded" && loss["detail"].to_string().contains("Node 3 has"), "{loss}");
    Ok(())
}

async fn is_unchanged(set: &Set) -> Result<()> {
    let parse = |text: &str| -> Result<Value> {
        let mut lines: Value = text.lines().map(serde_json::from_str::<Value>).collect::<Result<_, _>>()?;
        // Any member may have been elected.
        if let Some(coordinator) = lines.pointer_mut("/0/0/coordinator") {
            coordinator.take();
        }
        Ok(lines)
    };
    for (command, released) in read_json(set.files.path(), "expected.json")?.as_object().context("no commands")? {
        let current = set.run("admin", command).await?;
        let released = released.as_str().context("no output")?;
        ensure!(includes(&parse(&current)?, &parse(released)?), "{command} printed {current} instead of {released}");
    }
    Ok(())
}

/// An archive's members, on new addresses.
struct Set {
    files: TempDir,
    postgres: Server,
    /// Each member's client and peer port.
    ports: Vec<(HeldPort, HeldPort)>,
    members: Vec<Program>,
}

impl Set {
    async fn unpack(archive: &Path) -> Result<Self> {
        let files = tempfile::tempdir()?;
        succeed(tool("tar").args(["--no-same-owner", "-xzf"]).arg(archive).arg("-C").arg(files.path())).await?;
        let postgres = recreate_database(files.path()).await?;
        let ports = (0..3).map(|_| Ok((HeldPort::any()?, HeldPort::any()?))).collect::<Result<_>>()?;
        Ok(Self { files, postgres, ports, members: Vec::new() })
    }

    async fn start(&mut self) -> Result<()> {
        let url = shop_url(&self.postgres);
        for (node, (client, peer)) in self.ports.iter().enumerate() {
            let member = Pillion::new(&format!(
                "run --config=member.toml --cluster {url} --postgres {url} --data-dir=node{node}"
            ))
            .arg(format!("--listener=SASL_PLAINTEXT://{}", client.address()))
            .set([format!("node.id={node}"), format!("cluster.listener={}", peer.address())]);
            self.members.push(member.envs([("PILLION_UI_LISTEN", "none")]).current_dir(&self.files).spawn()?);
        }
        wait_for("a leader and three members in sync", || async {
            let (_, printed, _) = output(&["cluster", "status", "--json", "--cluster", &url]).await?;
            let status: Value = serde_json::from_str(&printed).unwrap_or_default();
            let members = status["members"].as_array().into_iter().flatten();
            let in_sync = members.filter(|member| member["isInSync"] == true && member["isSilent"] == false);
            Ok((status["role"] == "leader" && in_sync.count() == 3).then_some(()))
        })
        .await
    }

    async fn stop(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.terminate().await?;
        }
        for node in 0..3 {
            let (is_valid, report) = verify(&self.files.path().join(format!("node{node}"))).await?;
            ensure!(is_valid, "{report}");
        }
        self.members.clear();
        Ok(())
    }

    /// Runs a command that must succeed, and returns its output.
    async fn run(&self, user: &str, line: &str) -> Result<String> {
        let login = format!("--command-config={}/{user}.properties", self.files.path().display());
        Pillion::new(line)
            .arg(login)
            .envs([("PILLION_BOOTSTRAP", self.ports[0].0.address().to_string())])
            .succeed()
            .await
    }
}

/// Starts a server with the members' system identifier, OIDs, publication, slot position and membership record.
async fn recreate_database(files: &Path) -> Result<Server> {
    let kept = read_json(files, "database.json")?;
    let postgres = impersonate(&kept).await?;
    let client = postgres.connect_to("shop").await?;
    client.batch_execute(&fs::read_to_string(files.join("schema.sql"))?).await?;
    let table: u32 = client.query_one("SELECT 'customers'::regclass::oid", &[]).await?.get(0);
    ensure!(kept["tableOid"] == table, "the table has the OID {table} instead of {}", kept["tableOid"]);

    client.batch_execute("DO $$ BEGIN WHILE txid_current() < 2000 LOOP COMMIT; END LOOP; END $$").await?;
    let (config, url) = (format!("--config={}/member.toml", files.display()), shop_url(&postgres));
    Pillion::new("cdc init --apply").args([config.as_str(), "--postgres", &url]).succeed().await?;
    advance_slot(&postgres, "pillion_tables", &kept["slotLsn"]).await?;

    let create = "CREATE TABLE pillion_replica_sets (name text PRIMARY KEY, version int8 NOT NULL,
        system_id int8 NOT NULL, timeline int8 NOT NULL, document text NOT NULL)";
    client.batch_execute(create).await?;
    let insert = "INSERT INTO pillion_replica_sets
        SELECT * FROM json_populate_record(NULL::pillion_replica_sets, $1::text::json)";
    client.execute(insert, &[&kept["row"].to_string()]).await?;
    Ok(postgres)
}
