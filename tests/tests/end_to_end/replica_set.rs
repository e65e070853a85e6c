//! Three `pillion run` processes as a replica set, with an outbox in the database that is also their arbiter.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{PATIENCE, Pillion, Program, Running, output, wait_for};
use pillion_test_postgres::{HeldPort, Server, start_upgradable};
use pillion_tests::proxy::Proxy;
use pillion_tests::reader::Reader;
use pillion_tests::writers::{self, Writers};
use serde_json::Value;
use tempfile::TempDir;

/// The parts of a member that outlast its process.
struct Node {
    data: TempDir,
    listener: HeldPort,
    peer_listener: HeldPort,
    running: Option<Running>,
}

/// The nodes' ids are their indexes.
struct Set {
    postgres: Server,
    /// The database of the members that start from now on.
    url: String,
    nodes: Vec<Node>,
    /// The logs of the processes that have ended.
    logs: String,
}

impl Set {
    async fn new() -> Result<Self> {
        Self::on(Server::start().await?)
    }

    fn on(postgres: Server) -> Result<Self> {
        let node = |_| {
            let (listener, peer_listener) = (HeldPort::any()?, HeldPort::any()?);
            Ok(Node { data: tempfile::tempdir()?, listener, peer_listener, running: None })
        };
        Ok(Self { url: postgres.url(), postgres, nodes: (0..3).map(node).collect::<Result<_>>()?, logs: String::new() })
    }

    async fn start_with(&mut self, id: usize, flags: &[String]) -> Result<()> {
        let node = &mut self.nodes[id];
        let run = Pillion::server(&format!("run --auto-init --postgres {} --set=node.id={id}", self.url));
        node.running = Some(run.listen(node.listener.address()).data(&node.data).args(flags).start().await?);
        Ok(())
    }

    async fn start(&mut self, id: usize) -> Result<()> {
        self.start_member(id, &[]).await
    }

    async fn start_member(&mut self, id: usize, more_flags: &[String]) -> Result<()> {
        let flags = [
            format!("--cluster={}", self.url),
            format!("--set=cluster.listener={}", self.nodes[id].peer_listener.address()),
            // A busy machine should not cause elections. A killed leader is noticed by its closed port.
            "--set=cluster.session.timeout.ms=6000".to_owned(),
            "--set=replica.lag.time.max.ms=6000".to_owned(),
        ];
        self.start_with(id, &[&flags, more_flags].concat()).await
    }

    /// Ends a node's process by `ending`.
    async fn end<T>(&mut self, id: usize, ending: impl AsyncFnOnce(&mut Program) -> Result<T>) -> Result<T> {
        let mut program = self.nodes[id].running.take().context("the node is not running")?;
        let outcome = ending(&mut program).await;
        self.logs.push_str(&format!("node {id}, ended:\n{}\n", program.log()));
        outcome
    }

    fn node(&self, id: usize) -> Result<&Running> {
        self.nodes[id].running.as_ref().context("the node is not running")
    }

    async fn until_response_has(&self, id: usize, path: &str, text: &str) -> Result<()> {
        wait_for(text, || async { Ok(self.node(id)?.get(path).await?.text.contains(text).then_some(())) }).await
    }

    /// Waits until exactly the running nodes are in sync, and returns their leader.
    async fn leader(&self) -> Result<usize> {
        let running: Vec<_> = (0..3).filter(|id| self.nodes[*id].running.is_some()).collect();
        wait_for(&format!("nodes {running:?} to be in sync"), || async {
            for &id in &running {
                let body = self.node(id)?.get("/api/replica-set").await?.body;
                let members = body["replicaSet"]["members"].as_array().into_iter().flatten();
                let in_sync: Vec<_> = members.filter(|member| member["isInSync"] == true).collect();
                let is_running =
                    |(member, id): (&&Value, &usize)| member["nodeId"] == *id && member["isSilent"] == false;
                let is_settled = in_sync.len() == running.len() && in_sync.iter().zip(&running).all(is_running);
                if body["replicaSet"]["role"] == "leader" && is_settled {
                    return Ok(Some(id));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Repeats `pillion cluster` until its output has `expected`, and returns that output.
    async fn command(&self, arguments: &str, expected: &str) -> Result<String> {
        let line = format!("cluster {arguments} --cluster {}", self.postgres.url());
        let last = std::sync::Mutex::new(String::new());
        let printed = wait_for(expected, || async {
            let (_, stdout, stderr) = Pillion::new(&line).output().await?;
            let printed = stdout + &stderr;
            last.lock().unwrap().clone_from(&printed);
            Ok(printed.contains(expected).then_some(printed))
        });
        printed.await.with_context(|| format!("{line} printed: {}", last.lock().unwrap()))
    }

    /// Adds the logs to a failure, and checks that none has the members' secret.
    async fn finish(mut self, outcome: Result<()>) -> Result<()> {
        for (id, node) in self.nodes.iter().enumerate() {
            self.logs.extend(node.running.iter().map(|program| format!("node {id}:\n{}\n", program.log())));
        }
        outcome.context(self.logs.clone())?;
        let query = "SELECT document::json->>'secret' FROM pillion_replica_sets";
        let secret: String = self.postgres.connect().await?.query_one(query, &[]).await?.get(0);
        ensure!(!self.logs.contains(&secret), "a log has the secret");
        Ok(())
    }
}

async fn fail_over(set: &mut Set) -> Result<()> {
    set.start_with(0, &[]).await?;
    set.node(0)?.until_ready().await?;
    let addresses: Vec<_> = set.nodes.iter().map(|node| node.listener.address().to_string()).collect();
    let (mut reader, client) = (Reader::of(&addresses.join(","), 1)?, set.postgres.connect().await?);
    let writers = Writers::start(&set.postgres.url(), 2, Duration::from_millis(20));
    let mut events_arrive = async || {
        writers.more(20).await?;
        reader.read_all(&writers::rows(&client).await?, PATIENCE).await
    };
    events_arrive().await?;

    // The single node becomes the first member.
    set.end(0, Program::terminate).await?;
    set.start(0).await?;
    set.leader().await?;
    for id in [1, 2] {
        set.start(id).await?;
        set.node(id)?.until_ready().await?;
        let is_ready = || async { Ok((set.node(id)?.get("/readyz?part=outbox").await?.status == 200).then_some(())) };
        wait_for("the outbox", is_ready).await?;
    }
    events_arrive().await?;

    let killed = set.leader().await?;
    set.end(killed, Program::kill).await?;
    events_arrive().await?;
    let successor = set.leader().await?;
    set.until_response_has(successor, "/metrics", "in_sync_members{replica_set=\"pillion\"} 2").await?;
    set.start(killed).await?;

    // A rolling restart, with the leader first, so that there are at least two handovers.
    for id in [successor, killed, 3 - successor - killed] {
        set.leader().await?;
        set.end(id, Program::terminate).await?;
        set.start(id).await?;
        events_arrive().await?;
    }

    set.leader().await?;
    set.command("switchover", "switched over to").await?;
    events_arrive().await?;
    let rows = writers.stop().await?;
    reader.expect(&rows, PATIENCE).await?;
    // The last leader has the whole history too.
    Reader::of(&addresses.join(","), 1)?.expect(&rows, PATIENCE).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outbox_is_published_exactly_once_through_a_killed_leader_and_a_rolling_restart() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = fail_over(&mut set).await;
    set.finish(outcome).await
}

async fn upgrade(set: &mut Set) -> Result<()> {
    let address = |server: &Server| ([127, 0, 0, 1], server.port()).into();
    let mut proxies = Vec::new();
    for id in 0..3 {
        proxies.push(Proxy::raw(address(&set.postgres)).await?);
        set.url = format!("postgresql://postgres@{}/postgres", proxies[id].address());
        set.start_member(id, &["--set=on.gap=recover".into()]).await?;
        set.node(id)?.until_ready().await?;
    }
    let point = |id: usize, server: &Server| {
        proxies[id].redirect(address(server));
        proxies[id].cut();
    };
    let write = async |server: &Server, prefix| {
        let writers = Writers::of_keys(prefix, &server.url(), 2, Duration::from_millis(5));
        writers.more(10).await?;
        writers.stop().await?;
        writers::rows(&server.connect().await?).await
    };
    let leader = set.leader().await?;
    let addresses = Vec::from_iter(set.nodes.iter().map(|node| node.listener.address().to_string())).join(",");
    let mut reader = Reader::of(&addresses, 1)?;
    until_streaming(&set.postgres.connect().await?, 1).await?;
    reader.read_all(&write(&set.postgres, "before").await?, PATIENCE).await?;
    // A recovery needs a stored horizon, which any open transaction at the connector's start delays.
    let query = "SELECT system_identifier FROM pg_control_system()";
    let system: i64 = set.postgres.connect().await?.query_one(query, &[]).await?.get(0);
    let anchor = set.node(leader)?.cli("consume --read-committed --header anchor --count 1 -f %o --timeout 60s");
    anchor.arg(format!("__pillion-progress-{system}-pillion")).succeed().await?;

    // A majority finds a clone, which must not become the arbiter.
    let clone = set.postgres.restore_dump().await?;
    (0..3).filter(|id| *id != leader).for_each(|id| point(id, &clone));
    let sql = clone.connect().await?;
    let noticed = "SELECT FROM pillion_replica_sets WHERE json_array_length(document::json->'notices') = 2";
    wait_for("the notices", || async { Ok(sql.query_opt(noticed, &[]).await?) }).await?;
    for id in (0..3).filter(|id| *id != leader) {
        set.until_response_has(id, "/api/replica-set", "another PostgreSQL server").await?;
    }

    proxies[leader].set_open(false);
    proxies[leader].cut();
    until_streaming(&set.postgres.connect().await?, 0).await?;
    write(&set.postgres, "gap").await?;
    set.postgres = set.postgres.upgrade().await?;
    ensure!(sql.query_opt(noticed, &[]).await?.is_some(), "the set has moved to the clone");
    (0..3).for_each(|id| point(id, &set.postgres));
    proxies[leader].set_open(true);
    reader.read_all(&write(&set.postgres, "after").await?, PATIENCE).await?;
    // Another member would refuse to finish the recovery, because its proxy gives the database another address.
    set.node(leader)?.log_with("the outbox has been recovered").await?;
    for id in 0..3 {
        set.until_response_has(id, "/api/replica-set", r#""arbiterProblem":null"#).await?;
    }
    set.end(set.leader().await?, Program::kill).await?;
    reader.expect(&write(&set.postgres, "elected").await?, PATIENCE).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_set_ignores_a_clone_and_follows_pg_upgrade_without_a_repair() -> Result<()> {
    let mut set = Set::on(start_upgradable(&[]).await?)?;
    let outcome = upgrade(&mut set).await;
    set.finish(outcome).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_members_loss_is_a_problem_of_the_others_until_it_is_dismissed() -> Result<()> {
    let mut set = Set::new().await?;
    for id in 0..2 {
        set.start(id).await?;
    }
    set.leader().await?;
    std::fs::write(set.nodes[1].data.path().join("pillion-loss-0000abcd"), "")?;
    set.until_response_has(0, "/api/overview", r#"{"kind":"member","name":"1"}"#).await?;
    assert_eq!(set.node(0)?.get("/problemz").await?.status, 503);
    set.node(1)?.cli("dismiss 0000abcd --console").arg(set.node(1)?.console().await?).succeed().await?;
    for id in 0..2 {
        set.until_response_has(id, "/problemz", "ok").await?;
    }
    set.finish(Ok(())).await
}

async fn prune(set: &mut Set) -> Result<()> {
    for id in 0..3 {
        set.start_member(id, &["--set=outbox.retention.ms=1000".into(), "--set=on.error=dead-letter".into()]).await?;
    }
    let sql = set.postgres.connect().await?;
    for round in 1..=2_i64 {
        let leader = set.leader().await?;
        set.node(leader)?.until_ready().await?;
        until_streaming(&sql, 1).await?;
        Rows::of("bad name").insert(&sql).await?;
        Rows::of("order").insert(&sql).await?;
        let is_pruned = format!("SELECT FROM outbox HAVING count(*) = {round} AND every(aggregatetype = 'bad name')");
        wait_for("the pruning", || async { Ok(sql.query_opt(&is_pruned, &[]).await?) }).await?;
        let events = set.node(leader)?.cli("consume outbox.event.order --read-committed -e").succeed().await?;
        ensure!(events.lines().count() as i64 == round, "{events}");
        set.end(leader, Program::kill).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_leader_prunes_the_outbox_and_keeps_the_rows_of_open_letters() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = prune(&mut set).await;
    set.finish(outcome).await
}

async fn operate(set: &mut Set) -> Result<()> {
    set.command("status", "has no replica set named pillion").await?;
    for id in 0..3 {
        set.start(id).await?;
    }
    let follower = (set.leader().await? + 1) % 3;
    let status = set.command("status", "PEER ADDRESS").await?;
    ensure!(set.nodes.iter().all(|node| status.contains(&node.listener.address().to_string())), "{status}");
    set.command("status --json", r#""minInSyncReplicas":2"#).await?;

    set.command(&format!("remove {follower}"), &format!("removed node {follower}")).await?;
    let exit = set.end(follower, Program::ended).await?;
    ensure!(exit.code() == Some(1) && set.logs.contains(&format!("pillion cluster add {follower}")));
    set.command(&format!("add {follower} --json"), r#""done":"invited""#).await?;
    set.nodes[follower].data = tempfile::tempdir()?;
    set.start(follower).await?;

    // The table is lost while a member is down, and the members wait for a restore that does not come.
    let stale = (set.leader().await? + 1) % 3;
    set.end(stale, Program::terminate).await?;
    let leader = set.leader().await?;
    set.command("repair", "no repair is needed").await?;
    set.postgres.connect().await?.batch_execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public").await?;
    set.until_response_has(leader, "/api/replica-set", "wait for a restore").await?;
    // Once the command has created the table, the members may repair the row first.
    set.command("repair", "repair").await?;
    set.until_response_has(leader, "/api/replica-set", r#""arbiterProblem":null"#).await?;

    // Every in-sync member is lost.
    set.leader().await?;
    for id in (0..3).filter(|id| *id != stale) {
        set.end(id, Program::kill).await?;
    }
    set.start(stale).await?;
    set.command(&format!("elect {stale} --unclean"), &format!("elected node {stale}")).await?;
    set.command("status", "Unclean election").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_replaces_a_member_repairs_the_row_and_forces_an_election() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = operate(&mut set).await;
    set.finish(outcome).await
}

async fn restore(set: &mut Set) -> Result<()> {
    let (_, stdout, stderr) = output(&["doctor", "--json", "--cluster", &set.postgres.url()]).await?;
    ensure!(stdout.contains(r#""ready":true"#) && stdout.contains("has no row"), "{stdout}{stderr}");
    set.start(0).await?;
    set.leader().await?;
    let client = set.postgres.connect().await?;
    client.batch_execute("CREATE TEMP TABLE dump AS TABLE pillion_replica_sets").await?;
    for (step, expected) in [
        ("DROP TABLE pillion_replica_sets", "wait for a restore to create"),
        ("CREATE TABLE pillion_replica_sets (LIKE dump)", "wait for a restore to finish"),
        (
            "INSERT INTO pillion_replica_sets TABLE dump; ALTER TABLE pillion_replica_sets ADD PRIMARY KEY (name)",
            r#""arbiterProblem":null"#,
        ),
    ] {
        client.batch_execute(step).await?;
        set.until_response_has(0, "/api/replica-set", expected).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_checks_the_database_and_a_member_waits_for_each_step_of_its_restore() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = restore(&mut set).await;
    set.finish(outcome).await
}

async fn link_to_leader(set: &mut Set) -> Result<()> {
    for (id, host) in [(0, "localhost"), (1, "127.0.0.1")] {
        let settings = [
            &format!("advertised.listeners=PLAINTEXT://{host}:{}", set.nodes[id].listener.address().port()),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "ui.login=false",
        ];
        set.start_member(id, &settings.map(|setting| format!("--set={setting}"))).await?;
        set.leader().await?;
    }
    set.until_response_has(1, "/api/messages?topic=orders", r#""leaderHost":"localhost""#).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_followers_console_names_the_leaders_host() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = link_to_leader(&mut set).await;
    set.finish(outcome).await
}

async fn capture_many_tables(set: &mut Set) -> Result<()> {
    let client = set.postgres.connect().await?;
    let tables: Vec<_> = (0..400).map(|n| format!("CREATE TABLE t{n} (id serial PRIMARY KEY)")).collect();
    client.batch_execute(&tables.join(";")).await?;
    let flags = ["--capture=tables", r"--table=public\.t\d+", "--set=snapshot.mode=no_data"].map(str::to_owned);
    for id in 0..3 {
        set.start_member(id, &flags).await?;
        set.leader().await?;
    }
    let first_leader = set.leader().await?;
    let leader = set.node(first_leader)?;
    leader.until_ready().await?;
    for count in 1..=3 {
        client.batch_execute("INSERT INTO t0 DEFAULT VALUES").await?;
        leader.cli(&format!("consume pillion.public.t0 --read-committed --wait --count {count}")).succeed().await?;
    }
    let topics = leader.cli("topic list --internal").succeed().await?;
    let progress =
        topics.split_whitespace().find(|word| word.starts_with("__pillion-progress-")).context("no topic")?;
    let sizes = leader.cli(r"consume --read-committed -e --format=%S\n").arg(progress).succeed().await?;
    let sizes: Vec<usize> = sizes.lines().map(str::parse).collect::<Result<_, _>>()?;
    ensure!(sizes.iter().any(|size| *size > 16 << 10) && sizes.last() < Some(&1024), "{sizes:?}");

    set.end(first_leader, Program::kill).await?;
    client.batch_execute("INSERT INTO t0 DEFAULT VALUES").await?;
    let successor = set.node(set.leader().await?)?;
    let keys = successor.cli(r"consume pillion.public.t0 --count 4 --format=%k\n").succeed().await?;
    let ids: String = keys.lines().filter_map(|key| key.rsplit(':').next()?.strip_suffix("}}")).collect();
    ensure!(ids == "1234", "{keys}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_from_the_progress_deltas_of_its_predecessor() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = capture_many_tables(&mut set).await;
    set.finish(outcome).await
}

async fn damage_the_only_copy(set: &mut Set) -> Result<()> {
    let flags = ["--set=cluster.size=2".to_owned(), "--set=log.journal.bytes=0".to_owned()];
    for id in 0..2 {
        set.start_member(id, &flags).await?;
        set.leader().await?;
    }
    set.end(1, Program::terminate).await?;
    set.leader().await?;
    for _ in 0..2 {
        set.node(0)?.cli("produce orders").input("acknowledged\n").succeed().await?;
    }
    set.end(0, Program::kill).await?;
    let segment = set.nodes[0].data.path().join("orders-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment)?;
    bytes[70] ^= 1;
    std::fs::write(segment, bytes)?;
    for id in 0..2 {
        set.start_member(id, &flags).await?;
    }
    set.until_response_has(0, "/api/overview", "records-discarded").await
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_only_copy_of_acknowledged_records_is_a_problem() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = damage_the_only_copy(&mut set).await;
    set.finish(outcome).await
}

async fn found_a_second_set(set: &mut Set) -> Result<()> {
    set.start(0).await?;
    set.leader().await?;
    set.end(0, Program::terminate).await?;
    set.postgres.connect().await?.batch_execute("DELETE FROM pillion_replica_sets").await?;
    set.start(1).await?;
    set.leader().await?;
    let line = format!("broker --set=node.id=0 --set=cluster.listener=127.0.0.1:0 --cluster={}", set.postgres.url());
    let refusal = Pillion::server(&line).listen("127.0.0.1:0").data(&set.nodes[0].data).fail().await?;
    ensure!(refusal.contains("belongs to cluster"), "{refusal}");
    set.until_response_has(1, "/api/overview", "records-stranded").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_set_beside_a_member_with_data_is_a_problem() -> Result<()> {
    let mut set = Set::new().await?;
    let outcome = found_a_second_set(&mut set).await;
    set.finish(outcome).await
}
