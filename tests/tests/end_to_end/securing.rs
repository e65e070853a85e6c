//! The steps of "Secure a running broker" in docs/security.md, while an outbox is written and its topic is read.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{PATIENCE, Pillion, Running, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use pillion_tests::reader::{Reader, TOPIC};
use pillion_tests::writers::{self, Writers};
use serde_json::Value;
use tempfile::TempDir;

const PASSWORD: &str = "billing-secret";

struct Node {
    open: HeldPort,
    secured: HeldPort,
    peer: HeldPort,
    variables: Vec<(String, String)>,
    running: Option<Running>,
}

/// One node, or a replica set. A node's id is its index, and the name of its directory in `home`.
struct Deployment {
    home: TempDir,
    postgres: Server,
    nodes: Vec<Node>,
}

impl Deployment {
    async fn start(size: usize) -> Result<Self> {
        let node = |_| {
            Ok(Node {
                open: HeldPort::any()?,
                secured: HeldPort::any()?,
                peer: HeldPort::any()?,
                variables: Vec::new(),
                running: None,
            })
        };
        let nodes = (0..size).map(node).collect::<Result<_>>()?;
        let mut this = Self { home: tempfile::tempdir()?, postgres: Server::start().await?, nodes };
        for id in 0..size {
            let (node, url) = (&this.nodes[id], this.postgres.url());
            let mut settings = format!(
                "node.id = {id}\nlisteners = 'PLAINTEXT://{}'\npostgres.url = '{url}'\nauto.init = true\nui.listen = '127.0.0.1:0'\n\
                 log.min.free.bytes = 0\n",
                node.open.address()
            );
            if size > 1 {
                // A busy machine should not cause elections.
                settings += &format!(
                    "cluster = {{ postgres = '{url}', listener = '{}', session.timeout.ms = 8000 }}",
                    node.peer.address()
                );
            }
            std::fs::create_dir(this.home.path().join(id.to_string()))?;
            this.write(id, "pillion.toml", &settings)?;
            this.restart(id).await?;
        }
        Ok(this)
    }

    fn write(&self, id: usize, name: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.home.path().join(format!("{id}/{name}")), text)?)
    }

    /// Gives each node the `PILLION_*` assignments in a text.
    fn set_variables(&mut self, text: &str) {
        for node in &mut self.nodes {
            let mut text = text.replace('\'', "");
            for host in ["0.0.0.0", "broker.internal"] {
                text = text.replace(&format!("{host}:9092"), &node.open.address().to_string());
                text = text.replace(&format!("{host}:9094"), &node.secured.address().to_string());
            }
            let assignments = text.lines().filter_map(|line| line.trim().split_once('='));
            let settings = assignments.filter(|(name, _)| name.starts_with("PILLION_"));
            node.variables.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
    }

    /// Sets the variables of the page's first or second block.
    fn follow_page(&mut self, block: usize) -> Result<()> {
        let section = include_str!("../../../docs/security.md").split("## Secure a running broker").nth(1);
        let text = section.and_then(|text| text.split("```ini").nth(block)?.split("```").next());
        self.set_variables(text.context("the page lacks the variables")?);
        Ok(())
    }

    fn on_node(&self, id: usize, line: &str) -> Pillion {
        self.command(line).current_dir(self.home.path().join(id.to_string())).envs(self.nodes[id].variables.clone())
    }

    fn command(&self, line: &str) -> Pillion {
        Pillion::new(line).current_dir(&self.home).envs([("XDG_CONFIG_HOME", self.home.path())])
    }

    /// A command with the credentials of `admin`, for one node.
    fn secured(&self, id: usize, line: &str) -> Pillion {
        self.command(&format!("{line} --profile secure --retry -b {}", self.nodes[id].secured.address()))
    }

    async fn restart(&mut self, id: usize) -> Result<()> {
        if let Some(mut running) = self.nodes[id].running.take() {
            running.terminate().await?;
        }
        let run = self.on_node(id, "run");
        self.nodes[id].running.insert(run.start().await?).until_ready().await?;
        self.leader().await.map(drop)
    }

    /// Waits until the running nodes are in sync.
    async fn leader(&self) -> Result<usize> {
        if self.nodes.len() == 1 {
            return Ok(0);
        }
        let running = self.nodes.iter().filter(|node| node.running.is_some()).count();
        wait_for("the members to be in sync", || async {
            let status = self.command(&format!("cluster status --json --cluster {}", self.postgres.url())).json().await;
            let status = status.unwrap_or(Value::Null);
            let members = status["members"].as_array().into_iter().flatten();
            let is_complete = members.filter(|member| member["isInSync"] == true).count() == running;
            Ok(status["leader"].as_u64().filter(|_| is_complete).map(|id| id as usize))
        })
        .await
    }

    /// The followers, and then the leader.
    async fn restart_order(&self) -> Result<Vec<usize>> {
        let (leader, size) = (self.leader().await?, self.nodes.len());
        Ok((1..=size).map(|offset| (leader + offset) % size).collect())
    }

    /// Waits until the user `billing` reads new events through a node.
    async fn billing_reads(&self, id: usize, writers: &Writers) -> Result<()> {
        writers.more(5).await?;
        let line = format!("consume {TOPIC} --from start --read-committed --count {}", writers.count());
        let login = [("PILLION_SASL_USERNAME", "billing"), ("PILLION_SASL_PASSWORD", PASSWORD)];
        self.secured(id, &line).envs(login).succeed().await.map(drop)
    }

    async fn secure(&mut self) -> Result<()> {
        let addresses: Vec<_> = self.nodes.iter().map(|node| node.open.address().to_string()).collect();
        let (mut reader, database) = (Reader::of(&addresses.join(","), 1)?, self.postgres.connect().await?);
        let writers = Writers::start(&self.postgres.url(), 1, Duration::from_millis(50));

        let printed = self.command("security init secure").succeed().await?;
        self.set_variables(&printed);
        self.command("profile set secure --command-config secure/client.properties").succeed().await?;
        self.follow_page(1)?;
        for id in self.restart_order().await? {
            self.restart(id).await?;
            // The leader may not have the users file yet.
            wait_for("the login of admin", || async { Ok(self.secured(id, "topic list").succeed().await.ok()) })
                .await?;
            writers.more(5).await?;
            reader.read_all(&writers::rows(&database).await?, PATIENCE).await?;
        }

        let leader = self.leader().await?;
        self.secured(leader, "user create billing --password-stdin").input(PASSWORD).succeed().await?;
        self.secured(leader, "acl grant billing --consume outbox.event.* --group billing").succeed().await?;
        self.billing_reads(leader, &writers).await?;
        // The first ACL has not locked the anonymous client out, and it has missed nothing.
        let breaches = reader.read_all(&writers::rows(&database).await?, PATIENCE).await?;
        ensure!(breaches.is_empty(), "{breaches:?}");
        drop(reader);

        self.follow_page(2)?;
        for id in self.restart_order().await? {
            self.restart(id).await?;
            self.billing_reads(self.leader().await?, &writers).await?;
        }
        for (id, node) in self.nodes.iter().enumerate() {
            self.command(&format!("topic list -b {}", node.open.address())).fail().await?;
            for login in ["", "--command-config ../secure/client.properties"] {
                self.on_node(id, format!("user list {login}").trim_end()).succeed().await?;
            }
            let settings = self.on_node(id, "config");
            ensure!(!settings.succeed().await?.contains("ANONYMOUS"));
        }
        writers.stop().await.map(drop)
    }

    fn logs(&self) -> String {
        self.nodes.iter().filter_map(|node| Some(node.running.as_ref()?.log())).collect::<Vec<_>>().join("\n\n")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_is_secured_without_losing_a_client() -> Result<()> {
    let mut deployment = Deployment::start(1).await?;
    deployment.secure().await.with_context(|| deployment.logs())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_set_is_secured_member_by_member_without_losing_a_client() -> Result<()> {
    let mut deployment = Deployment::start(3).await?;
    deployment.secure().await.with_context(|| deployment.logs())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_a_followers_users_file_takes_effect() -> Result<()> {
    let mut set = Deployment::start(2).await?;
    let follower = set.restart_order().await?[0];
    let printed = set.command("security init secure").succeed().await?;
    set.set_variables(&printed);
    set.command("profile set secure --command-config secure/client.properties").succeed().await?;
    set.follow_page(1)?;
    set.restart(follower).await?;
    wait_for("the login of admin", || async { Ok(set.secured(follower, "topic list").succeed().await.ok()) }).await?;

    std::fs::write(set.home.path().join("secure/users.txt"), "admin=rotated\nnew=password\n")?;
    set.nodes[follower].running.as_ref().context("it runs")?.signal(rustix::process::Signal::HUP)?;
    let users = || async {
        let listed = set.secured(follower, "user list -X sasl.password=rotated").succeed().await;
        Ok(listed.ok().filter(|users| users.contains("new")))
    };
    wait_for("the new user", users).await.map(drop).with_context(|| set.logs())
}
