//! Runs deliveries, takes, batches, delays, rollbacks, killed sessions, deletions, redeliveries and a catch-up at the same time.
//!
//! The oracle: a key is never handled twice at once, no key is stranded, and the effects are complete and in order. Short
//! pauses in the SQL widen its races, and the two narrowest are staged first.
//! The second test removes each guard in turn, and expects the oracle to notice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use pillion_client::ProducerConfig;
use pillion_test_kit::wait_for;
use rand::seq::IndexedRandom;
use tokio::time::sleep;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::scene::{Scene, record, words};

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", REDELIVERED_KEY];
/// This key's events all have the type `Placed`, and none is deleted.
const REDELIVERED_KEY: &str = "r";
/// `Late` is first requested after this many events.
const EARLY_EVENTS: u32 = 500;
const EVENTS: u32 = 1500;
/// Each pause follows this text of the SQL.
const PAUSES: [&str; 3] = [
    "    taken := \"public\".\"received_events_claim\"(open_types, bookmarks, 1, NULL);\n",
    "        PERFORM pg_notify('received_events', '');\n",
    "\"public\".\"received_events_attach\"(ARRAY[previous]));\n",
];
/// The text of each guard, and its replacement.
const GUARDS: [(&str, &str); 12] = [
    ("SET ready_at = clock_timestamp(),\n", "SET ready_at = ready_at,\n"),
    ("THEN OLD.earlier_from END", "THEN NULL::bigint END"),
    ("previous IS NULL OR previous NOT IN", "previous IS NULL OR false AND previous NOT IN"),
    (
        "UPDATE \"public\".\"received_events\" SET attempts = attempts WHERE ctid = ANY (ARRAY(TABLE locked)) RETURNING seq",
        "SELECT seq FROM received_events WHERE ctid = ANY (ARRAY(TABLE locked))",
    ),
    ("companion AND \"public\".\"received_events_previous\"(e.lane, e.earlier_from, e.seq) IS NULL", "companion"),
    ("successors WHERE is_reachable", "successors"),
    ("= ANY (withheld)", "= ANY (NULL::text[])"),
    ("SET ready_at = NULL, earlier_from = NULL\n", "SET attempts = attempts\n"),
    ("least(lowest_seq, (SELECT min(seq) FROM unnest(seqs) seq))", "lowest_seq"),
    ("CONTINUE WHEN previous IS NOT NULL AND", "CONTINUE WHEN false AND"),
    (" AND xmin = successor.xmin", ""),
    ("SET earlier_from = added.seq WHERE", "SET earlier_from = earlier_from WHERE"),
];

struct Run {
    scene: Scene,
    /// The key and the type of each sent event, whose number is its index.
    sent: Mutex<Vec<(&'static str, &'static str)>>,
    /// The number of the first event that was sent after `Late` had been requested.
    first_after_request: AtomicU32,
    deleted: Mutex<BTreeSet<u32>>,
    redelivered: AtomicU32,
    /// The keys whose handlers are running.
    busy: Mutex<BTreeSet<String>>,
    is_sending: AtomicBool,
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_is_handled_completely_and_in_order_under_every_kind_of_interference() -> Result<()> {
    for _ in 0..std::env::var("PILLION_STORIES").map_or(Ok(1), |count| count.parse())? {
        Run::start(None).await?.play().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oracle_notices_the_removal_of_each_guard() -> Result<()> {
    'guards: for guard in GUARDS {
        for round in 0..20 {
            if let Err(error) = Run::start(Some(guard)).await?.play().await {
                ensure!(error.to_string().starts_with("oracle: "), "{guard:?}: {error:#}");
                println!("{guard:?}, round {round}: {error}");
                continue 'guards;
            }
        }
        bail!("nothing fails without {guard:?}");
    }
    Ok(())
}

async fn pause(max_ms: u64) {
    sleep(Duration::from_micros(rand::random_range(0..max_ms * 1000))).await;
}

impl Run {
    async fn start(removed_guard: Option<(&str, &str)>) -> Result<Self> {
        let scene = Scene::start().await?;
        let mut sql = scene.command("init billing").succeed().await?;
        let pauses = PAUSES.map(|text| (text, format!("{text}PERFORM pg_sleep(random() * 0.004);\n")));
        for (text, replacement) in pauses.iter().map(|(text, paused)| (*text, &**paused)).chain(removed_guard) {
            ensure!(sql.matches(text).count() == 1, "the SQL does not have {text:?} once");
            sql = sql.replace(text, replacement);
        }
        scene.database.batch_execute(&format!("{sql}; CREATE TABLE effects (place serial, number integer)")).await?;
        scene.request("Placed,Paid").await?;
        Ok(Self {
            scene,
            sent: Mutex::default(),
            first_after_request: AtomicU32::new(u32::MAX),
            deleted: Mutex::default(),
            redelivered: AtomicU32::new(0),
            busy: Mutex::default(),
            is_sending: AtomicBool::new(true),
        })
    }

    async fn play(&self) -> Result<()> {
        self.stage_narrow_races().await?;
        // A small table makes the catch-up write many times.
        let _running = self.scene.subscribe(&["max.pending=40"])?;
        let programs = [
            (&["Placed", "Paid", "Late"][..], "READ COMMITTED", "1"),
            (&["Placed", "Paid", "Late"], "REPEATABLE READ", "1"),
            (&["Placed", "Paid", "Late"], "REPEATABLE READ", "1"),
            (&["Placed", "Late"], "READ COMMITTED", "5, 5"),
            (&["Paid"], "READ COMMITTED", "5, 5"),
            (&["Placed", "Paid", "Late"], "READ COMMITTED", "1"),
            (&["Placed", "Paid", "Late"], "READ COMMITTED", "batch_sizes => '{6,1,3}'"),
        ];
        let workers = try_join_all(programs.map(|(types, isolation, sizes)| self.work(types, isolation, sizes)));
        let story = async {
            tokio::try_join!(self.send(), self.redeliver(), self.delete_by_hand())?;
            let left = "SELECT count(*) FROM received_events UNION ALL SELECT sum(skipped) FROM received_events_types
                UNION ALL SELECT next_offset FROM received_events_offsets";
            self.scene.until(left, &format!("0 0 {EVENTS}")).await
        };
        tokio::select! {
            ended = story => ended?,
            ended = workers => return ended.map(drop),
            ended = self.maintain() => return ended,
        }
        self.check_effects().await
    }

    /// Plays pillion's part in two races of a catch-up, and then empties the tables.
    async fn stage_narrow_races(&self) -> Result<()> {
        let Scene { database, postgres, .. } = &self.scene;
        let (worker, pillion) = (postgres.connect().await?, postgres.connect().await?);
        let write = |function: &str, id: u32, event_type: &str, lane: u32| {
            format!(
                "SELECT received_events_{function}, ARRAY[md5('{id}')::uuid], '{{{id}}}', '{{{event_type}}}', NULL, NULL, '{{utf8}}',
                    '{{[]}}', NULL, '{{orders}}', '{{0}}', '{{{id}}}', NULL, '{{{lane}}}');"
            )
        };
        let deliver = |id, event_type, lane| write("deliver(0, 0, '[]'", id, event_type, lane);
        let catch_up = |id, lane| write("catch_up(0, 0", id, "Staged", lane);
        database.batch_execute("INSERT INTO received_events_owner (name, token) VALUES ('billing', 0)").await?;

        // Event 3 arrives during the handler of event 2, and event 1 then comes before both.
        database.batch_execute(&(deliver(1, "Staged", 1) + &deliver(2, "Placed", 1))).await?;
        worker.batch_execute("BEGIN; SELECT received_events_take_types('{Placed}')").await?;
        database.batch_execute(&deliver(3, "Placed", 1)).await?;
        worker.batch_execute("ROLLBACK").await?;
        database
            .batch_execute(&[deliver(4, "Paid", 2), deliver(5, "Staged", 2), deliver(6, "Paid", 2)].concat())
            .await?;
        self.scene.request("Staged").await?;
        database.batch_execute(&catch_up(1, 1)).await?;
        check_invariant(database).await?;

        // Event 4 is taken while event 5 is being inserted before event 6.
        worker.batch_execute("BEGIN; SELECT FROM received_events WHERE seq = 4 FOR UPDATE").await?;
        pillion.batch_execute(&format!("BEGIN; {}", catch_up(5, 2))).await?;
        let take = async { Ok(worker.batch_execute("DELETE FROM received_events WHERE seq = 4; COMMIT").await?) };
        let commit = async {
            self.scene.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "1").await?;
            anyhow::Ok(pillion.batch_execute("COMMIT").await?)
        };
        tokio::try_join!(take, commit)?;
        check_invariant(database).await?;

        let clear = "TRUNCATE received_events, received_events_owner, received_events_ids; DELETE FROM received_events_types WHERE name = 'Staged'";
        Ok(database.batch_execute(clear).await?)
    }

    async fn send(&self) -> Result<()> {
        let producer = self.scene.client().await?.producer(ProducerConfig::default());
        let database = self.scene.postgres.connect().await?;
        for number in 0..EVENTS {
            if number == EARLY_EVENTS {
                let is_delivered = format!("SELECT next_offset = {number} FROM received_events_offsets");
                wait_for("the early events", || async {
                    Ok((words(&database, &is_delivered).await? == "t").then_some(()))
                })
                .await?;
                database.batch_execute("SELECT received_events_request('{Placed,Paid,Late}')").await?;
                self.first_after_request.store(number, SeqCst);
            }
            let key = *KEYS.choose(&mut rand::rng()).unwrap();
            // Few new events wait for the catch-up, so that most keys stay busy during it.
            let late_share = if number < EARLY_EVENTS { 0.6 } else { 0.01 };
            let event_type = match key {
                REDELIVERED_KEY => "Placed",
                _ if rand::random_bool(late_share) => "Late",
                _ => *["Placed", "Paid"].choose(&mut rand::rng()).unwrap(),
            };
            self.sent.lock().unwrap().push((key, event_type));
            producer.send(record(&format!("{key}#{number}:{event_type}"))).await?.await?;
            pause(if number < EARLY_EVENTS { 1 } else { 4 }).await;
        }
        self.is_sending.store(false, SeqCst);
        Ok(())
    }

    /// `sizes` are the further arguments of each take.
    async fn work(&self, types: &[&str], isolation: &str, sizes: &str) -> Result<()> {
        let mut worker = self.scene.postgres.connect().await?;
        loop {
            worker.batch_execute(&format!("BEGIN ISOLATION LEVEL {isolation}; SELECT 1")).await?;
            pause(if isolation == "READ COMMITTED" { 1 } else { 6 }).await;
            let take = format!("SELECT seq, key, type, id::integer FROM received_events_take_types($1, {sizes})");
            let rows = match worker.query(&take, &[&types]).await {
                Err(error) if is_conflict(&error) => {
                    worker.batch_execute("ROLLBACK").await?;
                    continue;
                }
                rows => rows?,
            };
            let keys = BTreeSet::from_iter(rows.iter().map(|row| row.get::<_, String>(1)));
            ensure!(rows.iter().all(|row| types.contains(&row.get(2))), "oracle: a worker has got another's type");
            ensure!(
                keys.iter().all(|key| self.busy.lock().unwrap().insert(key.clone())),
                "oracle: a key of {keys:?} is handled twice at once"
            );
            for row in &rows {
                worker.execute("INSERT INTO effects (number) VALUES ($1)", &[&row.get::<_, i32>(3)]).await?;
            }
            pause(if rand::random_bool(0.1) { 40 } else { 4 }).await;
            self.busy.lock().unwrap().retain(|key| !keys.contains(key));

            match (rows.first(), rand::random_range(0..100)) {
                (Some(row), 0..4) => {
                    let fail = format!("ROLLBACK; SELECT received_events_fail({}, 'declined')", row.get::<_, i64>(0));
                    worker.batch_execute(&fail).await?;
                }
                (Some(_), 4..6) => worker.batch_execute("ROLLBACK").await?,
                (Some(_), 6..8) => {
                    ensure!(worker.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await.is_err());
                    worker = self.scene.postgres.connect().await?;
                }
                (Some(_), choice @ 8..11) => {
                    let outcome = ["failed", "postponed", "paused"][choice - 8];
                    let seqs = Vec::from_iter(rows.iter().map(|row| row.get::<_, i64>(0)));
                    worker.batch_execute("ROLLBACK").await?;
                    let report = "SELECT received_events_report($1, NULL, $2, 'declined', 0)";
                    match worker.execute(report, &[&seqs, &outcome]).await {
                        Err(error) if is_conflict(&error) => {}
                        reported => reported.map(drop)?,
                    }
                }
                _ => worker.batch_execute("COMMIT").await?,
            }
        }
    }

    /// Does pillion's upkeep more often than pillion, ends the backoffs, and checks the queue's invariant.
    async fn maintain(&self) -> Result<()> {
        let database = self.scene.postgres.connect().await?;
        let end_backoffs = "UPDATE received_events SET retry_at = now() WHERE seq IN (
            SELECT seq FROM received_events WHERE attempts > 0 AND retry_at > now() FOR UPDATE SKIP LOCKED)";
        loop {
            database.batch_execute("SELECT received_events_tidy()").await?;
            database.batch_execute(end_backoffs).await?;
            for _ in 0..rand::random_range(1..10) {
                check_invariant(&database).await?;
                pause(10).await;
            }
        }
    }

    /// It prefers the events that have arrived while their keys were in use.
    async fn delete_by_hand(&self) -> Result<()> {
        let operator = self.scene.postgres.connect().await?;
        let delete = format!(
            "DELETE FROM received_events WHERE seq = (SELECT seq FROM received_events WHERE key <> '{REDELIVERED_KEY}'
                ORDER BY earlier_from IS NULL, random() LIMIT 1) RETURNING id::integer"
        );
        while self.is_sending.load(SeqCst) {
            match operator.query_opt(&delete, &[]).await {
                Err(error) if is_conflict(&error) => {}
                row => self.deleted.lock().unwrap().extend(row?.map(|row| row.get::<_, i32>(0) as u32)),
            }
            pause(60).await;
        }
        Ok(())
    }

    async fn redeliver(&self) -> Result<()> {
        for _ in 0..2 {
            sleep(Duration::from_millis(1500)).await;
            let command = self.scene.command(&format!("redeliver billing --key {REDELIVERED_KEY} --yes --json"));
            let (_, output, errors) = command.output().await?;
            let result: serde_json::Value = serde_json::from_str(&output).with_context(|| errors.clone())?;
            self.redelivered.fetch_add(result["redelivered"].as_u64().unwrap_or(0) as u32, SeqCst);
        }
        Ok(())
    }

    async fn check_effects(&self) -> Result<()> {
        let effects = effects(&self.scene.database).await?;
        let (sent, deleted) = (self.sent.lock().unwrap(), self.deleted.lock().unwrap());
        let mut counts = BTreeMap::<u32, u32>::new();
        effects.iter().for_each(|number| *counts.entry(*number).or_default() += 1);
        let lost = (0..EVENTS).find(|number| counts.contains_key(number) == deleted.contains(number));
        ensure!(lost.is_none(), "oracle: event {lost:?} is lost, or was handled although it had been deleted");
        let repeats = (effects.len() - counts.len()) as u32;
        ensure!(repeats == self.redelivered.load(SeqCst), "oracle: {repeats} events were repeated");

        for key in KEYS {
            let handled = Vec::from_iter(effects.iter().copied().filter(|number| sent[*number as usize].0 == key));
            if key == REDELIVERED_KEY {
                let all = Vec::from_iter((0..EVENTS).filter(|number| sent[*number as usize].0 == key));
                let places = Vec::from_iter(handled.iter().map(|number| all.binary_search(number).unwrap()));
                let is_in_order = places.windows(2).all(|pair| pair[1] == pair[0] + 1 || pair[1] == 0);
                ensure!(is_in_order && handled.last() == all.last(), "oracle: the redelivered key has {places:?}");
                continue;
            }
            // Only an event that was set aside may follow a later one, and that one has another type.
            let is_late = |number: &&u32| sent[**number as usize].1 == "Late";
            let was_stored = |number: &&u32| !is_late(number) || **number >= self.first_after_request.load(SeqCst);
            let is_in_order =
                handled.iter().filter(is_late).is_sorted() && handled.iter().filter(was_stored).is_sorted();
            ensure!(is_in_order, "oracle: key {key} has {handled:?}");
        }
        Ok(())
    }
}

/// Each key's first event is ready. A later one is ready only if its search for earlier events would find the first.
async fn check_invariant(database: &Client) -> Result<()> {
    let violations = "SELECT seq FROM (SELECT *, min(seq) OVER (PARTITION BY lane) AS first FROM received_events) e
        WHERE CASE WHEN seq = first THEN ready_at IS NULL ELSE ready_at IS NOT NULL AND (earlier_from <= first) IS NOT TRUE END";
    let seqs = words(database, violations).await?;
    ensure!(seqs.is_empty(), "oracle: the events {seqs} are stranded, or are ready before their turn");
    Ok(())
}

async fn effects(database: &Client) -> Result<Vec<u32>> {
    let rows = database.query("SELECT number FROM effects ORDER BY place", &[]).await?;
    Ok(rows.iter().map(|row| row.get::<_, i32>(0) as u32).collect())
}

fn is_conflict(error: &tokio_postgres::Error) -> bool {
    error
        .code()
        .is_some_and(|code| [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED].contains(code))
}
