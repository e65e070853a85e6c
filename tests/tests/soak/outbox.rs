//! A connector in a process of its own, which outlives every kill of the broker and must publish each row once, in order.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Program, wait_for};
use pillion_test_postgres::Server;
use tokio_postgres::Client;

use crate::ledger;

const INSERT: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) \
    SELECT gen_random_uuid(), 'soak', 'key', 'Counted', to_jsonb(nextval('serial')) FROM generate_series(1, 5)";
const TOPIC: &str = "outbox.event.soak";

pub(crate) struct Outbox {
    connector: Program,
    client: Client,
    _postgres: Server,
}

impl Outbox {
    /// Returns once the connector has published, so that its id and its topics exist before the load starts.
    pub(crate) async fn start(address: &str) -> Result<Outbox> {
        crate::create_topics(address, vec![crate::topic(TOPIC, ledger::PARTITIONS, &[])]).await?;
        let postgres = Server::start().await?;
        let client = postgres.connect().await?;
        Pillion::new("outbox init --apply").args(["--postgres", &postgres.url()]).succeed().await?;
        client.batch_execute(&format!("CREATE SEQUENCE serial; {INSERT}")).await?;
        let mut outbox =
            Outbox { connector: Pillion::connector(&postgres.url(), address).spawn()?, client, _postgres: postgres };
        outbox.verify(address).await?;
        Ok(outbox)
    }

    /// Writes until it is dropped.
    pub(crate) async fn write(&self) -> Result<()> {
        loop {
            self.client.batch_execute(INSERT).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) async fn verify(&mut self, address: &str) -> Result<()> {
        let rows: i64 = self.client.query_one("SELECT count(*) FROM outbox", &[]).await?.get(0);
        let complete =
            || async { Ok(Some(ledger::read(address, TOPIC).await?).filter(|read| read.len() as i64 >= rows)) };
        let published = wait_for("the outbox's rows", complete).await.with_context(|| self.connector.log())?;
        ensure!(published.into_iter().eq(1..=rows.unsigned_abs()), "rows are repeated or out of order");
        ensure!(!self.connector.has_ended()?, "the connector has ended: {}", self.connector.log());
        Ok(())
    }
}
