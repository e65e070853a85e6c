//! The web console's memory, guards and logs.

mod guards;
mod logs;
mod memory;
mod progress;

use anyhow::{Result, ensure};
use pillion_client::{Client, ClientConfig, NewTopic};
use pillion_test_kit::{PATIENCE, Pillion, Running, http};
use serde_json::Value;

/// A broker with a console, and a client of it.
struct Broker {
    pillion: Running,
    console: String,
    client: Client,
}

fn broker_with(settings: &[&str]) -> Pillion {
    Pillion::server("broker").set(["log.durability=async", "offsets.topic.num.partitions=1"]).set(settings)
}

async fn connect(broker: &str) -> Result<Client> {
    Ok(Client::connect(ClientConfig { bootstrap_servers: vec![broker.to_owned()], ..ClientConfig::default() }).await?)
}

impl Broker {
    async fn start(settings: &[&str]) -> Result<Self> {
        let pillion = broker_with(settings).start().await?;
        Ok(Self { console: pillion.console().await?.to_owned(), client: connect(pillion.address()).await?, pillion })
    }

    async fn create(&self, names: &[impl AsRef<str>], partitions: i32) -> Result<()> {
        let topics = names.iter().map(|name| NewTopic { partitions, ..NewTopic::new(name.as_ref()) }).collect();
        for outcome in self.client.admin().create_topics(topics, PATIENCE).await? {
            outcome.result?;
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<(u16, String)> {
        request(&self.console, "localhost", path, None).await
    }

    async fn json(&self, path: &str) -> Result<Value> {
        let (status, body) = self.get(path).await?;
        ensure!(status == 200, "{path}: {status} {body}");
        Ok(serde_json::from_str(&body)?)
    }
}

/// The status and the body of a GET, or of a POST of `body`.
async fn request(address: &str, host: &str, path: &str, body: Option<&str>) -> Result<(u16, String)> {
    let (host, method) = (format!("host: {host}"), if body.is_some() { "POST" } else { "GET" });
    let headers: Vec<&str> = body.map(|_| "x-pillion-console: 1").into_iter().chain([host.as_str()]).collect();
    let response = http::send(address, method, path, &headers, body.unwrap_or_default()).await?;
    Ok((response.status, response.text))
}
