//! The two services' databases, and the stable address in front of the receiving one.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use pillion_test_kit::wait_for;
use pillion_test_postgres::{PgBouncer, Server};
use pillion_tests::proxy::Proxy;
use uuid::Uuid;

use crate::workload::KEYS;

/// Killing a process loses nothing from the page cache, so syncing would only make the test slower.
pub(crate) const SETTINGS: [&str; 1] = ["fsync=off"];

pub(crate) struct Databases {
    pub(crate) sender: Server,
    pub(crate) receiver: Server,
    gateway: Gateway,
}

enum Gateway {
    Proxy(Proxy),
    Pooler(PgBouncer),
}

impl Databases {
    pub(crate) async fn start(is_pooled: bool) -> Result<Self> {
        let (sender, receiver) = (Server::start_with(&SETTINGS).await?, Server::start_with(&SETTINGS).await?);
        let gateway = if is_pooled {
            Gateway::Pooler(PgBouncer::start(&receiver).await?)
        } else {
            Gateway::Proxy(Proxy::raw(address(&receiver)).await?)
        };
        Ok(Self { sender, receiver, gateway })
    }

    /// The URL that pillion and the workers use. It stays the same across failovers.
    pub(crate) fn receiver_url(&self) -> String {
        match &self.gateway {
            Gateway::Proxy(proxy) => format!("postgresql://postgres@{}/postgres", proxy.address()),
            Gateway::Pooler(pooler) => pooler.url(),
        }
    }

    pub(crate) async fn until_caught_up(&self) -> Result<()> {
        until_caught_up(&self.sender, &self.receiver).await
    }

    /// Makes the handlers of more keys die than there are workers, until a later event of another key has taken effect.
    pub(crate) async fn poison_keys(&self) -> Result<()> {
        self.until_caught_up().await?;
        let (sender, receiver) = (self.sender.connect().await?, self.receiver.connect().await?);
        let poison = "CREATE FUNCTION die() RETURNS trigger LANGUAGE plpgsql AS
                $$ BEGIN PERFORM pg_sleep(0.05), pg_terminate_backend(pg_backend_pid()), pg_sleep(60); END $$;
            CREATE TRIGGER die BEFORE INSERT ON effects FOR EACH ROW WHEN (NEW.key < '6') EXECUTE FUNCTION die()";
        receiver.batch_execute(poison).await?;
        sender.batch_execute("SELECT deposit(key::text, 1) FROM generate_series(0, 5) key").await?;
        let waiting = "SELECT count(DISTINCT key) FROM received_events WHERE key < '6' AND type = 'Deposit'";
        until(&self.receiver, &format!("({waiting}) = 6")).await?;
        let id: Uuid = sender.query_one("SELECT deposit('7', 1)", &[]).await?.get(0);
        until_some(&self.receiver, &format!("effects WHERE id = '{id}'")).await?;
        Ok(receiver.batch_execute("DROP FUNCTION die CASCADE").await?)
    }

    /// Lets the receiver execute statements, but closes the connections instead of passing on its replies.
    pub(crate) async fn lose_replies(&self) -> Result<()> {
        let Gateway::Proxy(proxy) = &self.gateway else { bail!("PgBouncer cannot withhold replies") };
        proxy.hold_answers(true);
        tokio::time::sleep(Duration::from_millis(200)).await;
        proxy.cut();
        proxy.hold_answers(false);
        Ok(())
    }

    /// Replaces the receiver with an asynchronous standby that lacks its latest commits.
    pub(crate) async fn fail_over(&mut self) -> Result<()> {
        let mut standby = self.receiver.standby("standby", &[]).await?;
        standby.stop().await?;
        self.until_caught_up().await?;
        let committed = count(&self.receiver, "effects").await?;
        self.receiver.stop_immediately().await?;
        standby.restart().await?;
        standby.promote().await?;
        ensure!(count(&standby, "effects").await? < committed, "the failover lost no commit");
        match &self.gateway {
            Gateway::Proxy(proxy) => proxy.redirect(address(&standby)),
            Gateway::Pooler(pooler) => pooler.redirect_to(&standby).await?,
        }
        self.receiver = standby;
        Ok(())
    }
}

/// Sends a deposit to every key and waits for their effects, which follow those of all earlier records.
pub(crate) async fn until_caught_up(sender: &Server, receiver: &Server) -> Result<()> {
    let (sender, receiver) = (sender.connect().await?, receiver.connect().await?);
    let mut ids: Vec<Uuid> = Vec::new();
    for key in 0..KEYS {
        ids.push(sender.query_one("SELECT deposit($1, 1)", &[&key.to_string()]).await?.get(0));
    }
    let handled = receiver.prepare("SELECT DISTINCT id FROM effects WHERE id = ANY ($1)").await?;
    wait_for("a new deposit to each key to take effect", || async {
        Ok((receiver.query(&handled, &[&ids]).await?.len() == ids.len()).then_some(()))
    })
    .await
}

/// Counts `rows`, which is a table with an optional `WHERE` clause.
pub(crate) async fn count(server: &Server, rows: &str) -> Result<i64> {
    Ok(server.connect().await?.query_one(&format!("SELECT count(*) FROM {rows}"), &[]).await?.get(0))
}

pub(crate) async fn until_none(server: &Server, rows: &str) -> Result<()> {
    until(server, &format!("NOT EXISTS (SELECT FROM {rows})")).await
}

pub(crate) async fn until_some(server: &Server, rows: &str) -> Result<()> {
    until(server, &format!("EXISTS (SELECT FROM {rows})")).await
}

async fn until(server: &Server, condition: &str) -> Result<()> {
    let client = server.connect().await?;
    let query = client.prepare(&format!("SELECT WHERE {condition}")).await?;
    wait_for(condition, || async { Ok(client.query_opt(&query, &[]).await?.map(drop)) }).await
}

pub(crate) fn address(server: &Server) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, server.port()).into()
}
