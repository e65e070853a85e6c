//! One deployment's year in minutes: two services exchange events through one `pillion run`, with the file that
//! `pillion init` writes. Nobody repairs anything, except by the printed commands in [`attended`].
//!
//! A seed orders the [`events`] and chooses the service that each one strikes. `EVENTS=DropSlot,Upgrade` plays exactly
//! those. `JOBS` seeds run at a time. [`checks`] has the conditions for passing.

mod attended;
mod checks;
mod events;
mod outbox;
mod releases;
mod retention;
mod service;
mod staging;
mod switch;

use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use pillion_test_kit::Pillion;
use pillion_test_postgres::HeldPort;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use crate::databases::until_caught_up;
use crate::deployment::{Node, chosen};
use crate::workload::pause;
use events::Event;
use retention::Suspension;
use service::Service;

/// These settings follow the generated file, and shorten its times. There are more partitions than busy keys, so some become
/// empty.
const SETTINGS: &str = "backup.interval.ms = 5000
    log.roll.ms = 10000
    log.retention.check.interval.ms = 1000
    topic.creation.default.partitions = 12
    ";
/// The keys that get a deposit at the start, and seldom again.
const RARE_KEYS: u32 = 50;
const LOG_LINES_SHOWN: usize = 25;

struct Year {
    /// An event strikes the first one.
    services: [Service; 2],
    pillion: Node,
    /// The number of recoveries that had begun when events last flowed.
    recoveries: usize,
    suspension: Suspension,
    /// The numbers of the [`releases`] so far, and of the times that they have sent events.
    release: u32,
    release_events: i64,
    seed: u64,
    random: StdRng,
    listener: HeldPort,
    folder: TempDir,
}

#[test]
#[ignore = "downloads psycopg: make test-year"]
fn every_event_takes_effect_once_and_in_order_without_a_repair() -> Result<()> {
    let jobs = crate::variable("JOBS").map_or(Ok(1), |jobs| jobs.parse()).context("JOBS must be a number")?;
    let (seeds, failures) = (Mutex::new(crate::seeds()?), Mutex::new(Vec::new()));
    // Servers end with the thread that started them, so each job has a thread of its own.
    std::thread::scope(|scope| {
        for _ in 0..usize::max(jobs, 1) {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
                    // The worker thread keeps the clients and proxies running while an event blocks this one.
                    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
                    if let Err(error) = runtime.unwrap().block_on(run(seed)) {
                        failures.lock().unwrap().push(format!("SEEDS={seed} failed: {error:#}"));
                    }
                }
            });
        }
    });
    let failures = failures.into_inner()?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

async fn run(seed: u64) -> Result<()> {
    let mut year = Year::start(seed).await?;
    let played = year.play().await;
    // A client's error or an exit explains a stall better than the timeout does.
    let outcomes =
        [year.services[0].stop().await, year.services[1].stop().await, year.pillion.ensure_running(), played];
    let causes = Vec::from_iter(outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
    if causes.is_empty() {
        println!("seed {seed} passed");
        return Ok(());
    }
    let (causes, log) = (causes.join("; "), year.pillion.log());
    let (_, path) = tempfile::NamedTempFile::with_prefix(format!("pillion-year-{seed}-"))?.keep()?;
    std::fs::write(&path, &log)?;
    let tail = Vec::from_iter(log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN)));
    println!("seed {seed} failed: {causes}\nThe log, {}, ends with:\n{}", path.display(), tail.join("\n"));
    bail!(causes)
}

impl Year {
    async fn start(seed: u64) -> Result<Self> {
        let (mut random, listener, folder) = (StdRng::seed_from_u64(seed), HeldPort::any()?, tempfile::tempdir()?);
        // One service's rows are pruned before their records expire, and the other's afterwards.
        let mut services = [Service::create("orders", 50_000).await?, Service::create("billing", 80_000).await?];
        let address = listener.address();
        chosen(Pillion::new("init orders billing")).current_dir(&folder).succeed().await?;
        let file = folder.path().join("pillion.toml");
        std::fs::write(&file, std::fs::read_to_string(&file)?.replace("# backup =", "backup ="))?;
        write_settings(&folder, &listener, &services)?;
        command(&folder, "setup --apply").succeed().await?;
        for service in &mut services {
            service.start(&mut random).await?;
            deposit_to_rare_keys(service).await?;
        }
        let run = configured(&folder, Pillion::server("run")).listen(address).data("data");
        let pillion = Node::start(run)?;
        Ok(Self {
            services,
            pillion,
            recoveries: 0,
            suspension: Suspension::default(),
            release: 0,
            release_events: 0,
            seed,
            random,
            listener,
            folder,
        })
    }

    async fn play(&mut self) -> Result<()> {
        let (events, started) = (Event::draw(&mut self.random)?, Instant::now());
        self.until_caught_up().await?;
        self.until_anchored().await?;
        for event in events {
            if self.random.random() {
                self.services.reverse();
            }
            releases::deploy_next(self).await?;
            pause(self.random.random_range(0..3000)).await;
            let step = format!("{event:?} in {}", self.services[0].name);
            println!("seed {}, {:.1?}: {step}", self.seed, started.elapsed());
            if event.is_outage() {
                retention::begin_outage(self).await.with_context(|| format!("before {step}"))?;
            }
            event.occur(self).await.with_context(|| format!("during {step}"))?;
            let caught_up =
                if event.is_outage() { retention::end_outage(self).await } else { self.until_caught_up().await };
            caught_up.with_context(|| format!("after {step}"))?;
        }
        releases::deploy_all_handlers(self).await?;
        let effects = checks::histories(self).await?;
        println!("seed {}, {:.1?}: {effects} effects are correct", self.seed, started.elapsed());
        checks::problems(self).await?;
        self.pillion.terminate().await?;
        chosen(Pillion::new("log verify data")).current_dir(&self.folder).succeed().await?;
        self.pillion.restart()
    }

    /// Waits until events flow in both directions, and notes the topics' records before they expire.
    async fn until_caught_up(&mut self) -> Result<()> {
        let [one, other] = self.services.each_ref().map(|service| &service.database);
        tokio::try_join!(until_caught_up(one, other), until_caught_up(other, one))?;
        self.recoveries = self.count_recoveries();
        checks::read_topics(self).await.map(drop)
    }

    /// Returns once every event so far has taken effect, and no further one is sent.
    async fn stop_senders(&mut self) -> Result<()> {
        let [one, other] = &mut self.services;
        tokio::try_join!(one.stop_senders(), other.stop_senders())?;
        self.until_caught_up().await
    }

    fn start_senders(&mut self) {
        self.services.iter_mut().for_each(|service| service.start_senders(&mut self.random));
    }

    /// A connector can recover only after it has stored its first horizon, which takes a few seconds under load.
    async fn until_anchored(&self) -> Result<()> {
        for Service { name, database, .. } in &self.services {
            let query = "SELECT system_identifier FROM pg_control_system()";
            let system: i64 = database.connect().await?.query_one(query, &[]).await?.get(0);
            let consume = self.client("consume --read-committed --header anchor --count 1 -f %o");
            consume.arg(format!("__pillion-progress-{system}-pillion_{name}")).succeed().await?;
        }
        Ok(())
    }

    /// The number of times that pillion has asked a person to confirm a list of undone events.
    fn count_questions(&self) -> usize {
        self.pillion.log().matches("only because their rows are missing").count()
    }

    fn count_recoveries(&self) -> usize {
        self.pillion.log().matches("recovering from the outbox table").count()
    }

    fn client(&self, line: &str) -> Pillion {
        chosen(Pillion::new(line)).args(["--timeout", "60s", "--bootstrap", &self.listener.address().to_string()])
    }
}

/// Gives records to the partitions that the senders leave quiet, so that retention can empty them.
async fn deposit_to_rare_keys(service: &Service) -> Result<()> {
    service.execute(&format!("SELECT deposit('rare' || n, n) FROM generate_series(1, {RARE_KEYS}) n")).await
}

fn write_settings(folder: &TempDir, listener: &HeldPort, services: &[Service; 2]) -> Result<()> {
    let sections = [0, 1].map(|at| services[at].sections(&services[1 - at])).concat();
    let address = listener.address();
    let retention_ms = retention::TOPIC_RETENTION.as_millis();
    let settings = format!(
        "listeners = 'PLAINTEXT://{address}'\nlog.dirs = 'data'\nlog.retention.ms = {retention_ms}\n{SETTINGS}{sections}"
    );
    Ok(std::fs::write(folder.path().join("year.toml"), settings)?)
}

fn command(folder: &TempDir, line: &str) -> Pillion {
    configured(folder, chosen(Pillion::new(line)))
}

fn configured(folder: &TempDir, command: Pillion) -> Pillion {
    command.args(["--config=pillion.toml", "--config=year.toml"]).envs([("BACKUP_URL", "backups")]).current_dir(folder)
}
