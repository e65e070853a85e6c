//! Three `pillion run` processes as a replica set, with an outbox in the database that is also their arbiter.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_postgres::Server;
use pillion_tests::program::{self, Program};
use pillion_tests::reader::Reader;
use pillion_tests::waiting::{PATIENCE, wait_for};
use pillion_tests::writers::{self, Writers};
use serde_json::Value;
use tempfile::TempDir;

use super::console::{console, get};
use super::sidecar::output;

struct Member {
    program: Program,
    console: String,
    _data: TempDir,
}

impl Member {
    async fn start(url: &str, node_id: i64) -> Result<Self> {
        let data = tempfile::tempdir()?;
        let mut command = program::command("pillion")?;
        command.args(["run", "--auto-init", "--postgres", url, "--cluster", url, "--listen=127.0.0.1:0"]);
        command.args([
            "--set=cluster.listener=127.0.0.1:0",
            "--set=ui.listen=127.0.0.1:0",
            "--set=log.min.free.bytes=0",
        ]);
        // A busy machine must not cause elections. A killed leader is noticed by its closed port.
        command.args(["--set=cluster.session.timeout.ms=6000", "--set=replica.lag.time.max.ms=6000"]);
        command.arg(format!("--set=node.id={node_id}")).arg("--data-dir").arg(data.path());
        let program = Program::start("pillion run", command).await?;
        Ok(Self { console: console(&program).await?, program, _data: data })
    }

    async fn until_response_has(&self, path: &str, text: &str) -> Result<()> {
        wait_for(text, || async { Ok(get(&self.console, path).await?.contains(text).then_some(())) }).await
    }
}

/// Repeats `pillion cluster` until it succeeds with a result that `is_wanted`.
async fn cluster(url: &str, arguments: &[&str], is_wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    let arguments = [&["cluster"], arguments, &["--json", "--cluster", url]].concat();
    wait_for(&arguments.join(" "), || async {
        let (_, stdout, _) = output(&arguments).await?;
        Ok(serde_json::from_str(&stdout).ok().filter(&is_wanted))
    })
    .await
}

/// Waits until so many members are in sync, and returns their leader.
async fn leader_of(url: &str, in_sync: usize) -> Result<i64> {
    let is_live = |member: &&Value| member["isInSync"] == true && member["isSilent"] == false;
    let is_settled = |status: &Value| {
        status["role"] == "leader" && status["members"].as_array().unwrap().iter().filter(is_live).count() == in_sync
    };
    cluster(url, &["status"], is_settled).await?["nodeId"].as_i64().context("a status names its member")
}

async fn fail_over(postgres: &Server, members: &mut BTreeMap<i64, Member>) -> Result<()> {
    let url = &postgres.url();
    leader_of(url, 3).await?;
    for member in members.values() {
        member.until_response_has("/readyz", "HTTP/1.1 200").await?;
        member.until_response_has("/readyz?part=outbox", "HTTP/1.1 200").await?;
    }
    let addresses: Vec<_> = members.values().map(|member| member.program.first_line()).collect();
    let (mut reader, writers) =
        (Reader::of(&addresses.join(","), 1)?, Writers::start(url, 2, Duration::from_millis(5)));
    let client = postgres.connect().await?;
    let mut events_arrive = async || {
        writers.more(50).await?;
        reader.read_all(&writers::rows(&client).await?, PATIENCE).await
    };
    events_arrive().await?;

    let killed = leader_of(url, 3).await?;
    members.get_mut(&killed).context("the leader is a member")?.program.kill().await?;
    events_arrive().await?;
    let successor = leader_of(url, 2).await?;
    members[&successor].until_response_has("/metrics", "in_sync_members{replica_set=\"pillion\"} 2").await?;
    let (_, text, _) = output(&["cluster", "status", "--cluster", url]).await?;
    ensure!(members.values().all(|member| text.contains(member.program.first_line())), "{text}");

    cluster(url, &["switchover"], |outcome| outcome["done"] == "switched over").await?;
    events_arrive().await?;
    reader.expect(&writers.stop().await?, PATIENCE).await?;

    let leader = leader_of(url, 2).await?;
    let (follower, member) =
        members.iter_mut().find(|(id, _)| ![killed, leader].contains(id)).context("three nodes")?;
    for node in [killed, *follower] {
        let (code, _, stderr) = output(&["cluster", "remove", &node.to_string(), "--cluster", url]).await?;
        ensure!(code == 0, "{stderr}");
    }
    ensure!(member.program.ended().await?.code() == Some(1) && member.program.log().contains("removed"));

    let secret = "SELECT document::json->>'secret' FROM pillion_replica_sets";
    let secret: String = client.query_one(secret, &[]).await?.get(0);
    ensure!(members.values().all(|member| !member.program.log().contains(&secret)));
    members.get_mut(&leader).context("the leader is a member")?.program.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outbox_is_published_exactly_once_through_a_killed_leader_and_a_switchover() -> Result<()> {
    let (postgres, mut members) = (Server::start().await?, BTreeMap::new());
    for node_id in 1..=3 {
        members.insert(node_id, Member::start(&postgres.url(), node_id).await?);
    }
    let outcome = fail_over(&postgres, &mut members).await;
    outcome.with_context(|| {
        members.iter().map(|(id, member)| format!("node {id}:\n{}\n", member.program.log())).collect::<String>()
    })
}
