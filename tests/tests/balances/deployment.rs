//! The pillion processes between the two databases.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Program, http, wait_for};
use pillion_test_postgres::HeldPort;
use pillion_tests::cluster::{Cluster, Kind};
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::databases::{Databases, until_none};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// One `pillion run` does everything.
    OneProcess,
    /// `pillion run` publishes, and two `pillion cdc` run the same subscription through PgBouncer.
    TwoDeliverers,
    /// Three `pillion run`, whose arbiter is the sender's database.
    ReplicaSet,
    /// One `pillion cdc` publishes to Apache Kafka and delivers from it.
    Kafka,
}

pub(crate) struct Deployment {
    layout: Layout,
    nodes: Vec<Node>,
    kafka: Option<Cluster>,
    bootstrap: String,
    _listeners: Vec<HeldPort>,
    data: TempDir,
}

pub(crate) struct Node {
    command: Pillion,
    program: Program,
    pub(crate) console: HeldPort,
    earlier_log: String,
}

impl Deployment {
    /// Creates the tables and starts the processes.
    pub(crate) async fn start(layout: Layout, databases: &Databases, random: &mut StdRng) -> Result<Self> {
        let connector = [
            format!("postgres.url={}", databases.sender.url()),
            format!("topic.creation.default.partitions={}", random.random_range(2..5)),
            "schedule.table=public.scheduled_events".to_owned(),
            "schedule.poll.interval.ms=20".to_owned(),
        ];
        let subscription = [
            format!("subscription.balances.postgres.url={}", databases.receiver_url()),
            format!("subscription.balances.max.pending={}", if random.random() { 100 } else { 10_000 }),
            "subscription.balances.topics=outbox.event.account".to_owned(),
        ];
        chosen(Pillion::new("outbox init --scheduled --apply")).set(&connector).succeed().await?;
        chosen(Pillion::new("subscription init balances --apply")).set(&subscription).succeed().await?;
        databases.sender.connect().await?.batch_execute(include_str!("sender.sql")).await?;
        databases.receiver.connect().await?.batch_execute(include_str!("receiver.sql")).await?;

        // Each possible member has a client listener at its id, and a peer listener three places later.
        let listeners = (0..6).map(|_| HeldPort::any()).collect::<Result<Vec<_>, _>>()?;
        let address = |index: usize| listeners[index].address().to_string();
        let data = tempfile::tempdir()?;
        let kafka = if layout == Layout::Kafka { Some(start_kafka().await?) } else { None };
        let bootstrap = kafka.as_ref().map_or_else(|| address(0), Cluster::address);
        let cdc = Pillion::new("cdc --bootstrap").arg(&bootstrap).set(&subscription);
        let run = |id: usize| {
            Pillion::server("run").listen(address(id)).data(data.path().join(id.to_string())).set(&connector)
        };
        let member = |id: usize| {
            let identity = [format!("node.id={id}"), format!("cluster.listener={}", address(id + 3))];
            // A busy machine should not cause elections. A killed leader is noticed by its closed port.
            let timeouts = ["cluster.session.timeout.ms=6000", "replica.lag.time.max.ms=6000"];
            run(id).args(["--cluster", &databases.sender.url()]).set(&subscription).set(identity).set(timeouts)
        };
        let commands = match layout {
            Layout::OneProcess => vec![run(0).set(&subscription)],
            Layout::TwoDeliverers => vec![run(0), cdc.clone(), cdc],
            Layout::ReplicaSet => (0..3).map(member).collect(),
            Layout::Kafka => vec![cdc.set(&connector)],
        };
        let nodes = commands.into_iter().map(Node::start).collect::<Result<_>>()?;
        Ok(Self { layout, nodes, kafka, bootstrap, _listeners: listeners, data })
    }

    /// Kills and restarts a process that runs the subscription. A leader stays down until its successor delivers.
    pub(crate) async fn kill_deliverer(&mut self, databases: &Databases, random: &mut StdRng) -> Result<()> {
        let index = match self.layout {
            Layout::OneProcess | Layout::Kafka => 0,
            Layout::TwoDeliverers => random.random_range(1..3),
            Layout::ReplicaSet => self.leader().await?,
        };
        self.nodes[index].kill().await?;
        if self.layout == Layout::ReplicaSet {
            databases.until_caught_up().await?;
        }
        self.nodes[index].restart()
    }

    pub(crate) async fn kill_broker(&mut self) -> Result<()> {
        if let Some(kafka) = &mut self.kafka {
            kafka.kill().await?;
            return kafka.restart().await;
        }
        self.nodes[0].kill().await?;
        self.nodes[0].restart()
    }

    /// Suspends each of two deliverers until the other has delivered, so that it resumes with stale positions.
    pub(crate) async fn freeze_deliverers(&self, databases: &Databases) -> Result<()> {
        for node in &self.nodes[1..] {
            node.program.signal(Signal::STOP)?;
            databases.until_caught_up().await?;
            node.program.signal(Signal::CONT)?;
        }
        Ok(())
    }

    /// Publishes the whole outbox again. `outbox republish` needs the broker without its connector, so in a replica set
    /// the sender writes its rows again instead.
    pub(crate) async fn republish(&mut self, databases: &Databases) -> Result<()> {
        if self.layout == Layout::ReplicaSet {
            let resend =
                "WITH old AS (DELETE FROM outbox RETURNING *) INSERT INTO outbox OVERRIDING SYSTEM VALUE TABLE old";
            return Ok(databases.sender.connect().await?.batch_execute(resend).await?);
        }
        self.nodes[0].kill().await?;
        until_none(&databases.sender, "pg_replication_slots WHERE active").await?;
        let broker = chosen(Pillion::server("broker")).listen(&self.bootstrap).data(self.data.path().join("0"));
        let broker = if self.kafka.is_none() { Some(broker.start().await?) } else { None };
        let command = chosen(Pillion::new("outbox republish --from 2020-01-01T00:00:00Z"));
        let command = command.args(["--postgres", &databases.sender.url(), "--bootstrap", &self.bootstrap]);
        let printed = command.succeed().await?;
        ensure!(printed.contains("outbox.event.account: "), "nothing was republished: {printed}");
        if let Some(mut broker) = broker {
            broker.terminate().await?;
        }
        self.nodes[0].restart()
    }

    pub(crate) fn ensure_running(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Node::ensure_running)
    }

    pub(crate) fn logs(&self) -> String {
        let log = |(id, node): (usize, &Node)| format!("--- node {id}\n{}\n", node.log());
        self.nodes.iter().enumerate().map(log).collect()
    }

    /// Waits until all members are in sync, and returns their leader.
    async fn leader(&self) -> Result<usize> {
        wait_for("three members in sync", || async {
            for (id, node) in self.nodes.iter().enumerate() {
                let response = http::get(&node.console.address().to_string(), "/api/replica-set").await;
                let Ok(response) = response else { break };
                let set = &response.body["replicaSet"];
                let is_in_sync = |member: &&Value| member["isInSync"] == true && member["isSilent"] == false;
                let in_sync = set["members"].as_array().into_iter().flatten().filter(is_in_sync).count();
                if set["role"] == "leader" && in_sync == 3 {
                    return Ok(Some(id));
                }
            }
            Ok(None)
        })
        .await
    }
}

impl Node {
    pub(crate) fn start(command: Pillion) -> Result<Self> {
        let console = HeldPort::any()?;
        let command = chosen(command).set([format!("ui.listen={}", console.address())]);
        Ok(Self { program: command.spawn()?, command, console, earlier_log: String::new() })
    }

    pub(crate) fn ensure_running(&mut self) -> Result<()> {
        ensure!(!self.program.has_ended()?, "pillion exited by itself");
        Ok(())
    }

    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.ensure_running()?;
        self.program.kill().await
    }

    pub(crate) async fn terminate(&mut self) -> Result<()> {
        self.ensure_running()?;
        self.program.terminate().await
    }

    /// Waits until the current process logs a line with these words, and returns that line.
    pub(crate) async fn line_with(&self, words: &str) -> Result<String> {
        wait_for(words, || async {
            Ok(self.program.long_log().lines().find(|line| line.contains(words)).map(str::to_owned))
        })
        .await
    }

    pub(crate) fn log(&self) -> String {
        self.earlier_log.clone() + &self.program.long_log()
    }

    pub(crate) fn restart(&mut self) -> Result<()> {
        self.restart_with(&[])
    }

    /// The flags apply only to this start.
    pub(crate) fn restart_with(&mut self, flags: &[&str]) -> Result<()> {
        self.earlier_log += &format!("{}\n(killed)\n", self.program.long_log());
        self.program = self.command.clone().args(flags).spawn()?;
        Ok(())
    }
}

async fn start_kafka() -> Result<Cluster> {
    let kind = Kind::from_environment()?.into_iter().find(|kind| kind.name() == "kafka");
    Cluster::start(&kind.context("set KAFKA_HOME or KAFKA_CLASSPATH")?).await
}

/// Uses the binary that `PILLION` names, if it is set.
pub(crate) fn chosen(command: Pillion) -> Pillion {
    match crate::variable("PILLION") {
        Some(binary) => command.binary(binary),
        None => command,
    }
}
