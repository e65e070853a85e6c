//! The brokers that a connector publishes to. The first node leads every partition.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use pillion_test_kit::Pillion;
use pillion_test_kit::polling::poll;
use pillion_test_postgres::HeldPort;

use super::{Durability, KAFKA_PAUSE_SETTING, Kafka, START_WAIT_MAX, Server, kafka};
use crate::children::{OwnFolder, Paused};
use crate::connection::Connection;
use crate::proxy::{Protocol, Proxy};

/// Running nodes, which are killed when this is dropped.
pub(crate) struct Cluster {
    nodes: Vec<Server>,
    /// Only Kafka has one. A listener of the first node advertises it, so its clients cannot bypass it.
    pub(crate) proxy: Option<Proxy>,
    /// The node ids of a new partition, or none if the broker chooses.
    assignment: Vec<i32>,
    _folder: OwnFolder,
}

impl Cluster {
    /// Starts `size` pillions. `command` gives the command line of each node id.
    pub(crate) fn pillion(directory: &Path, size: i32, command: impl Fn(i32) -> Pillion) -> Result<Self> {
        let (folder, mut nodes) = (OwnFolder::data(directory, "pillion")?, Vec::new());
        for id in 1..=size {
            let (port, data) = (HeldPort::any()?, folder.path().join(id.to_string()));
            let command = command(id).listen(port.address()).data(&data).current_dir(folder.path()).command()?;
            nodes.push(Server::start("pillion", command.into_std(), port.address(), &data.with_extension("log"))?);
        }
        Ok(Self { nodes, proxy: None, assignment: Vec::new(), _folder: folder })
    }

    /// Starts `size` Kafka brokers that do not sync. Only the first is a controller, so a pause causes no election.
    pub(crate) fn kafka(directory: &Path, size: i32, installation: &Kafka) -> Result<Self> {
        let (folder, mut nodes) = (OwnFolder::data(directory, &format!("kafka{size}"))?, Vec::new());
        let ports = [HeldPort::any()?, HeldPort::any()?];
        let [controller, proxied] = ports.each_ref().map(HeldPort::address);
        let proxy = Proxy::start(proxied, Protocol::Kafka)?;
        for id in 1..=size {
            let (port, node_id) = (HeldPort::any()?, id.to_string());
            let (address, home) = (port.address(), folder.path().join(&node_id));
            let plain = format!("PLAINTEXT://{address}");
            let listeners = format!("{plain},CONTROLLER://{controller},PROXIED://{proxied}");
            let advertised = format!("{plain},PROXIED://{}", proxy.address);
            let mut settings = vec![
                KAFKA_PAUSE_SETTING,
                ("replica.lag.time.max.ms", KAFKA_PAUSE_SETTING.1),
                ("node.id", &node_id),
                ("min.insync.replicas", if size > 1 { "2" } else { "1" }),
                ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT"),
            ];
            settings.extend(match id {
                1 => [("listeners", listeners.as_str()), ("advertised.listeners", &advertised)],
                _ => [("listeners", plain.as_str()), ("process.roles", "broker")],
            });
            fs::create_dir(&home)?;
            let command = kafka::command(installation, &home, [address, controller], Durability::Written, &settings)?;
            nodes.push(Server::start("kafka", command, address, &home.join("kafka.log"))?);
        }
        Ok(Self { nodes, proxy: Some(proxy), assignment: (1..=size).collect(), _folder: folder })
    }

    pub(crate) fn leader(&self) -> &Server {
        &self.nodes[0]
    }

    /// Creates a topic unless it exists, and waits until every node is in sync.
    pub(crate) fn ensure_topic(&self, topic: &str, partitions: i32) -> Result<()> {
        let mut connection = Connection::open(self.leader().address())?;
        if connection.partitions(topic).is_err() {
            connection.create_topic_on(&self.assignment, topic, partitions, &[])?;
        }
        poll("every replica to be in sync", Duration::from_millis(10), START_WAIT_MAX, || {
            Ok(connection.in_sync_replicas(topic)?.iter().all(|count| *count == self.nodes.len()).then_some(()))
        })
    }

    /// Takes all CPU time from the nodes until the result is dropped.
    pub(crate) fn pause(&self) -> Result<Vec<Paused>> {
        self.nodes.iter().map(|node| Paused::new(node.process())).collect()
    }

    pub(crate) fn end_of_log(&self) -> String {
        self.leader().child.end_of_log()
    }
}
