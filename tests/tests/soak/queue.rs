//! A share group that works on the ledger's events: each must be delivered, and none again once it was accepted.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_client::{Acknowledgement, ConsumerConfig, ShareConsumer};
use pillion_test_kit::Pillion;
use pillion_tests::waiting::PATIENCE;

use crate::connect;
use crate::ledger::{EVENTS, Ledger};

const GROUP: &str = "ledger.workers";

#[derive(Default)]
pub(crate) struct Queue {
    delivered: Mutex<BTreeSet<u64>>,
    accepted: Mutex<BTreeSet<u64>>,
}

impl Queue {
    /// Creates the group before the load fills the broker's memory. From then on it must always be served.
    pub(crate) async fn create(address: &str) -> Result<Queue> {
        Pillion::new("group config --set share.auto.offset.reset=earliest")
            .args([GROUP, "-b", address])
            .succeed()
            .await?;
        let mut worker = join(address).await?;
        while !worker.is_idle() {
            worker.poll(Duration::from_millis(100)).await?;
        }
        worker.close().await?;
        Ok(Queue::default())
    }

    /// Works until it is dropped.
    pub(crate) async fn work(&self, address: &str) -> Result<()> {
        let mut worker = join(address).await?;
        loop {
            self.step(&mut worker).await?;
        }
    }

    /// Works until every acknowledged event has been delivered.
    pub(crate) async fn verify(&self, address: &str, ledger: &Ledger) -> Result<()> {
        let (mut worker, events) = (join(address).await?, ledger.events());
        let missing = || events.difference(&self.delivered.lock().unwrap()).take(10).copied().collect::<Vec<_>>();
        let working = async {
            while !missing().is_empty() {
                self.step(&mut worker).await?;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(PATIENCE, working)
            .await
            .with_context(|| format!("jobs are skipped: {:?}", missing()))??;
        Ok(worker.close().await?)
    }

    async fn step(&self, worker: &mut ShareConsumer) -> Result<()> {
        let mut numbers = Vec::new();
        for job in worker.poll(Duration::from_millis(200)).await? {
            let number = std::str::from_utf8(job.record.value.as_deref().unwrap_or_default())?.parse()?;
            ensure!(
                !self.accepted.lock().unwrap().contains(&number),
                "job {number} is delivered after it was accepted"
            );
            worker.acknowledge(&job, Acknowledgement::Accept);
            numbers.push(number);
        }
        self.delivered.lock().unwrap().extend(&numbers);
        // A full volume refuses acknowledgements.
        if worker.commit().await.is_ok() {
            self.accepted.lock().unwrap().extend(numbers);
        }
        Ok(())
    }
}

async fn join(address: &str) -> Result<ShareConsumer> {
    Ok(connect(address).await?.share_consumer(GROUP, vec![EVENTS.to_owned()], ConsumerConfig::default())?)
}
