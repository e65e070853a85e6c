//! One seed: faults under load, and then the check.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use pillion_test_kit::wait_for;
use pillion_test_postgres::Server;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::databases::{Databases, count, until_none};
use crate::deployment::{Deployment, Layout};
use crate::history::History;
use crate::planted;
use crate::workload::{Clients, Role};

const SENDERS: [Role; 4] = [Role::Depositor, Role::Depositor, Role::Scheduler, Role::Scheduler];
const WORKERS: [Role; 4] = [Role::Worker; 4];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    KillDeliverer,
    KillBroker,
    KillWorkers,
    PoisonKeys,
    KillSender,
    KillReceiver,
    FreezeDeliverers,
    LoseReplies,
    FailOver,
    Republish,
}

/// Injects the faults in the seed's order, and returns a summary of a run without anomalies.
pub(crate) async fn run(layout: Layout, mut faults: Vec<Fault>, seed: u64) -> Result<String> {
    let mut random = StdRng::seed_from_u64(seed);
    faults.shuffle(&mut random);
    let databases = Databases::start(layout == Layout::TwoDeliverers).await?;
    let deployment = Deployment::start(layout, &databases, &mut random).await?;
    let senders = Clients::start(&databases.sender.url(), &SENDERS, &mut random);
    let workers = Clients::start(&databases.receiver_url(), &WORKERS, &mut random);
    let mut scenario = Scenario { senders, workers, deployment, databases, random, steps: Vec::new() };
    let played = scenario.play(&faults).await;
    // A client's error or an exit explains a stall better than the timeout does.
    let clients = scenario.senders.kill().await.and(scenario.workers.kill().await);
    let outcome = clients.and(scenario.deployment.ensure_running()).and(played);
    outcome.with_context(|| format!("{}\n{}", scenario.steps.join(", "), scenario.deployment.logs()))
}

struct Scenario {
    senders: Clients,
    workers: Clients,
    deployment: Deployment,
    databases: Databases,
    random: StdRng,
    steps: Vec<String>,
}

impl Scenario {
    async fn play(&mut self, faults: &[Fault]) -> Result<String> {
        let started = Instant::now();
        self.databases.until_caught_up().await?;
        for &fault in faults {
            // Some faults strike during the recovery from the previous one. Republishing could repair a loss,
            // so the events before it are checked first.
            if fault == Fault::Republish {
                self.check().await?;
                self.senders = Clients::start(&self.databases.sender.url(), &SENDERS, &mut self.random);
            } else if self.random.random_ratio(2, 3) {
                self.databases.until_caught_up().await?;
            }
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..600))).await;
            self.steps.push(format!("{fault:?} at {:.1?}", started.elapsed()));
            self.inject(fault).await?;
        }
        self.databases.until_caught_up().await?;
        let cases = self.until_every_case_occurred().await?;
        let history = self.check().await?;
        planted::ensure_all_are_found(&history)?;
        Ok(format!("{} faults, {} effects, {cases}", faults.len(), history.effects.len()))
    }

    async fn inject(&mut self, fault: Fault) -> Result<()> {
        let Self { senders, workers, deployment, databases, random, .. } = self;
        match fault {
            Fault::KillDeliverer => deployment.kill_deliverer(databases, random).await,
            Fault::KillBroker => deployment.kill_broker().await,
            Fault::KillWorkers => {
                workers.kill().await?;
                *workers = Clients::start(&databases.receiver_url(), &WORKERS, random);
                Ok(())
            }
            Fault::PoisonKeys => {
                // The senders would fill a small table with the poisoned keys' events, and then every key has to wait.
                senders.kill().await?;
                databases.poison_keys().await?;
                *senders = Clients::start(&databases.sender.url(), &SENDERS, random);
                Ok(())
            }
            Fault::KillSender => crash(&mut databases.sender, random).await,
            Fault::KillReceiver => crash(&mut databases.receiver, random).await,
            Fault::FreezeDeliverers => deployment.freeze_deliverers(databases).await,
            Fault::LoseReplies => databases.lose_replies().await,
            Fault::FailOver => databases.fail_over().await,
            Fault::Republish => deployment.republish(databases).await,
        }
    }

    /// Keeps the load running until each side has won a race and a failed event was retried, and returns the counts.
    async fn until_every_case_occurred(&self) -> Result<String> {
        let Databases { sender, receiver, .. } = &self.databases;
        let mut counts = Vec::new();
        for (what, server, rows) in [
            ("retried failures", receiver, "effects WHERE attempts > 0"),
            ("cancelled timers", sender, "sent WHERE cancelled"),
            ("moved timers", sender, "sent WHERE due IS NOT NULL AND amount > 0 AND NOT cancelled"),
            ("changes after the release", sender, "sent WHERE too_late"),
        ] {
            let found = wait_for(what, || async { Ok(Some(count(server, rows).await?).filter(|found| *found > 0)) });
            counts.push(format!("{} {what}", found.await?));
        }
        Ok(counts.join(", "))
    }

    /// Stops the senders, waits for the outstanding events, and fails on any anomaly.
    async fn check(&mut self) -> Result<History> {
        self.senders.kill().await?;
        until_none(&self.databases.sender, "pg_stat_activity WHERE application_name = 'service'").await?;
        until_none(&self.databases.sender, "scheduled_events").await?;
        self.databases.until_caught_up().await?;
        until_none(&self.databases.receiver, "received_events").await?;
        let history = History::read(&self.databases.sender, &self.databases.receiver, "outbox").await?;
        history.check()?;
        Ok(history)
    }
}

/// SIGKILL reaches only the postmaster, while an immediate shutdown also ends the backends in mid-statement.
async fn crash(server: &mut Server, random: &mut StdRng) -> Result<()> {
    if random.random() {
        server.kill()?;
    } else {
        server.stop_immediately().await?;
    }
    server.restart().await
}
