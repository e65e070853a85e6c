//! Compares the SQL for event types with a simple model, over requests, deliveries, catch-ups, crashes and restores.
//!
//! The functions read a clock that the test sets. Types take turns at random, so the model follows each take's choice.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use pillion_test_kit::Pillion;
use pillion_test_postgres::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::scene::words;

const TYPES: [&str; 4] = ["A", "B", "C", "D"];
const KEYS: i64 = 3;
const STEPS: usize = 150;
const SEVEN_DAYS: i64 = 7 * 86_400;
const TABLES: [&str; 6] = ["", "_owner", "_skipped", "_types", "_workers", "_ids"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Waiting,
    /// It waits for the end of its type's catch-up.
    Withheld,
    /// The worker with this index has taken the event.
    Taken(usize),
    Skipped,
    Handled,
}

#[derive(Debug, Clone)]
struct Event {
    name: &'static str,
    key: i64,
    place: Place,
    was_skipped: bool,
}

/// The contents of the service's database. An event's id is its index.
#[derive(Debug, Clone, Default)]
struct Model {
    events: Vec<Event>,
    has_named_types: bool,
    requested_at: BTreeMap<&'static str, i64>,
    first_skipped_at: BTreeMap<&'static str, i64>,
    given_up: BTreeSet<&'static str>,
    catching_up: BTreeSet<&'static str>,
    /// The ids of the handled events, in order.
    effects: Vec<usize>,
}

impl Place {
    fn is_in_table(self) -> bool {
        matches!(self, Self::Waiting | Self::Withheld | Self::Taken(_))
    }
}

impl Model {
    fn is_unwanted(&self, name: &str) -> bool {
        self.has_named_types && (!self.requested_at.contains_key(name) || self.given_up.contains(name))
    }

    fn deliver(&mut self, name: &'static str, key: i64, now: i64) {
        let place = if self.catching_up.contains(name) { Place::Withheld } else { Place::Waiting };
        self.events.push(Event { name, key, place, was_skipped: false });
        self.skip(None, now);
    }

    fn request(&mut self, names: &[&'static str], now: i64) {
        for name in names {
            let is_first = self.requested_at.insert(name, now).is_none();
            let is_recent = self.first_skipped_at.get(name).is_some_and(|time| *time > now - SEVEN_DAYS);
            if !self.given_up.remove(name) && is_first && is_recent {
                self.catching_up.insert(name);
            }
        }
        self.has_named_types = true;
        self.skip(None, now);
    }

    /// Skips the events in the table that are unwanted.
    fn skip(&mut self, giving_up: Option<&str>, now: i64) {
        for id in 0..self.events.len() {
            let Event { name, place, .. } = self.events[id];
            if place.is_in_table() && (self.is_unwanted(name) || giving_up == Some(name)) {
                (self.events[id].place, self.events[id].was_skipped) = (Place::Skipped, true);
                self.first_skipped_at.entry(name).or_insert(now);
            }
        }
    }

    /// The events that a worker with these types may take.
    fn ready(&self, names: &[&str]) -> Vec<usize> {
        let first = |key| self.events.iter().position(|event| event.key == key && event.place.is_in_table());
        let is_ready = |id: &usize| self.events[*id].place == Place::Waiting && names.contains(&self.events[*id].name);
        (0..KEYS).filter_map(first).filter(is_ready).collect()
    }

    fn ids(&self, is_included: impl Fn(&Event) -> bool) -> Vec<usize> {
        (0..self.events.len()).filter(|id| is_included(&self.events[*id])).collect()
    }
}

struct Run {
    model: Model,
    backup: Option<Model>,
    /// The contents of the topic.
    sent: Vec<(&'static str, i64)>,
    now: i64,
    pillion: Client,
    workers: [Client; 3],
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_for_event_types_match_a_simple_model() -> Result<()> {
    let server = Server::start().await?;
    let sql = Pillion::new("subscription init billing").succeed().await?;
    let clocks = ["clock_timestamp()", "statement_timestamp()", " now()"];
    let sql = clocks.iter().fold(sql, |sql, clock| sql.replace(clock, " test_now()")).replace("'200ms'", "'10ms'");
    let clock = "CREATE SEQUENCE clock; CREATE FUNCTION test_now() RETURNS timestamptz LANGUAGE sql AS 'SELECT to_timestamp(last_value) FROM clock'";
    let seeds = std::env::var("PILLION_STORIES").map_or(Ok(25), |count| count.parse())?;
    let mut outcomes = Vec::new();
    for seed in 0..seeds {
        let pillion = server.connect().await?;
        pillion.batch_execute(&format!("DROP SCHEMA public CASCADE; CREATE SCHEMA public; {clock}; {sql}")).await?;
        pillion.batch_execute("INSERT INTO received_events_owner (name, token) VALUES ('billing', 0)").await?;
        let workers = [server.connect().await?, server.connect().await?, server.connect().await?];
        let mut run = Run { model: Model::default(), backup: None, sent: Vec::new(), now: 1_000_000, pillion, workers };
        let mut random = StdRng::seed_from_u64(seed);
        for step in 0..STEPS {
            let action = run.step(&mut random).await.with_context(|| format!("seed {seed}, step {step}"))?;
            run.compare()
                .await
                .with_context(|| format!("seed {seed}, step {step}, after {action}: {:?}", run.model))?;
        }
        run.finish().await.with_context(|| format!("seed {seed}"))?;
        outcomes.extend(run.model.events.iter().map(|event| (event.place, event.was_skipped)));
    }
    let cases = [(Place::Skipped, true), (Place::Handled, true), (Place::Handled, false)];
    ensure!(cases.iter().all(|case| outcomes.contains(case)), "a case is untested");
    Ok(())
}

impl Run {
    async fn step(&mut self, random: &mut StdRng) -> Result<&'static str> {
        self.advance(*[4, 4, 4, 9, 22].choose(random).unwrap()).await?;
        // The later types are seldom requested, so that their events are set aside and ignored.
        let names = Vec::from_iter(
            TYPES.into_iter().zip([0.9, 0.3, 0.06, 0.02]).filter(|it| random.random_bool(it.1)).map(|it| it.0),
        );
        let worker = random.random_range(0..self.workers.len());
        match random.random_range(0..100) {
            0..25 => {
                let count = random.random_range(1..4);
                self.sent.extend((0..count).map(|_| (*TYPES.choose(random).unwrap(), random.random_range(0..KEYS))));
                self.deliver().await.map(|()| "a delivery")
            }
            25..40 => self.request(&names).await.map(|()| "a request"),
            40..42 => {
                let request = format!("BEGIN; SELECT received_events_request(ARRAY{}::text[]); ROLLBACK", list(&names));
                self.pillion.batch_execute(&request).await?;
                self.end_backoffs().await.map(|()| "a request that crashes")
            }
            42..70 => {
                let requested =
                    Vec::from_iter(self.model.requested_at.keys().copied().filter(|_| random.random_bool(0.8)));
                self.take(worker, Some(&requested)).await.map(|_| "a take")
            }
            70..73 => self.take(worker, None).await.map(|_| "a take of any type"),
            73..77 => self.end(worker, false).await.map(|()| "a worker's crash"),
            77..87 => self.catch_up(random.random_range(1..4)).await.map(|()| "a catch-up"),
            87..90 => self.tidy().await.map(|()| "pillion's maintenance"),
            90..92 => self.ignore(TYPES.choose(random).unwrap()).await.map(|()| "giving up"),
            92..95 => self.advance(*[70, SEVEN_DAYS / 2, SEVEN_DAYS].choose(random).unwrap()).await.map(|()| "a pause"),
            95..98 => self.back_up().await.map(|()| "a backup"),
            _ => self.restore().await.map(|()| "a restore"),
        }
    }

    async fn advance(&mut self, seconds: i64) -> Result<()> {
        self.now += seconds;
        Ok(self.pillion.batch_execute(&format!("SELECT setval('clock', {})", self.now)).await?)
    }

    /// Calls a function with `arguments` and a batch of the topic's events.
    async fn write(&self, function: &str, arguments: &str, ids: impl Iterator<Item = usize>) -> Result<String> {
        let rows = Vec::from_iter(ids.map(|id| format!("({id}, '{}', {})", self.sent[id].0, self.sent[id].1)));
        let call = format!(
            "SELECT received_events_{function}({arguments}, array_agg(md5(id::text)::uuid), array_agg(id::text), array_agg(name),
                array_agg(key::text), NULL, array_agg('utf8'::text), array_agg('[]'::text), NULL, array_agg('orders'::text),
                array_agg(0), array_agg(id::bigint), NULL, array_agg(key::bigint + 1))
             FROM (VALUES {}) e (id, name, key)",
            rows.join(", ")
        );
        words(&self.pillion, &call).await
    }

    /// Delivers the events that the database lacks, together with one that it has.
    async fn deliver(&mut self) -> Result<()> {
        let first = self.model.events.len();
        if !self.sent.is_empty() {
            self.write("deliver", "0, 0, '[]'", first.saturating_sub(1)..self.sent.len()).await?;
        }
        self.sent[first..].iter().for_each(|&(name, key)| self.model.deliver(name, key, self.now));
        Ok(())
    }

    /// Reads the topic from its start through some more of the events that are set aside, or ends the catch-up.
    async fn catch_up(&mut self, count: usize) -> Result<()> {
        let model = &self.model;
        let mut ids = model.ids(|event| event.place == Place::Skipped && model.catching_up.contains(event.name));
        ids.truncate(count);
        let Some(&last) = ids.last() else {
            self.pillion.batch_execute("UPDATE received_events_types SET catching_up_since = NULL").await?;
            self.model.catching_up.clear();
            return self.tidy().await;
        };
        let result = self.write("catch_up", "0, 0", 0..=last).await?;
        let is_taken = |event: &Event| matches!(event.place, Place::Taken(_));
        let handled_of = |id: &usize| model.ids(|event| is_taken(event) && event.key == model.events[*id].key);
        let stored = words(&self.pillion, "SELECT id FROM received_events").await?;
        let (stored, left): (Vec<_>, Vec<_>) =
            ids.iter().partition(|id| stored.split(' ').any(|it| it == id.to_string()));
        ensure!(
            result.starts_with(&format!("{{{},", stored.len())) && result.ends_with(",0}") == left.is_empty(),
            "it returned {result}"
        );
        ensure!(left.iter().all(|id| !handled_of(id).is_empty()), "a key of {left:?} is not busy");
        ensure!(
            stored.iter().all(|id| handled_of(id).iter().all(|taken| taken < id)),
            "one of {stored:?} precedes a running event"
        );
        stored.into_iter().for_each(|id: usize| self.model.events[id].place = Place::Waiting);
        Ok(())
    }

    /// A handler locks its key's next event, which the maintenance then leaves for later. So the handlers end first.
    async fn tidy(&mut self) -> Result<()> {
        self.commit_all().await?;
        self.pillion.batch_execute("SELECT received_events_tidy()").await?;
        let Model { events, catching_up, .. } = &mut self.model;
        let released =
            events.iter_mut().filter(|event| event.place == Place::Withheld && !catching_up.contains(event.name));
        released.for_each(|event| event.place = Place::Waiting);
        Ok(())
    }

    async fn request(&mut self, names: &[&'static str]) -> Result<()> {
        if !self.model.has_named_types {
            self.commit_all().await?;
            // Very old events would stay for another minute, which `event_types` tests.
            self.pillion.batch_execute("UPDATE received_events SET received_at = test_now()").await?;
        }
        let messages =
            words(&self.pillion, &format!("SELECT received_events_request(ARRAY{}::text[])", list(names))).await?;
        self.model.request(names, self.now);
        for name in names {
            let has_skipped = !self.model.ids(|event| event.name == *name && event.place == Place::Skipped).is_empty();
            let is_reported = messages.contains(&format!("redeliver billing --ignored --type {name}"));
            ensure!(is_reported == (has_skipped && !self.model.catching_up.contains(name)), "{name}: {messages:?}");
        }
        for (name, time) in self.model.requested_at.iter().filter(|(name, _)| !names.contains(name)) {
            let (is_reported, is_given_up) =
                (messages.contains(&format!("ignore billing --type {name}")), self.model.given_up.contains(name));
            ensure!(
                if is_given_up { !is_reported } else { is_reported || *time >= self.now - 15 },
                "{name}: {messages:?}"
            );
        }
        Ok(())
    }

    async fn ignore(&mut self, name: &'static str) -> Result<()> {
        self.commit_all().await?;
        let outcome = self.pillion.batch_execute(&format!("SELECT received_events_ignore(ARRAY['{name}'])")).await;
        let is_requested = self.model.requested_at.get(name).is_some_and(|at| *at > self.now - 15);
        ensure!(outcome.is_err() == is_requested, "giving up {name} returned {outcome:?}");
        if !is_requested {
            self.model.given_up.insert(name);
            self.model.catching_up.remove(name);
            self.model.skip(Some(name), self.now);
        }
        Ok(())
    }

    /// Commits the worker's event, and takes another. Returns whether there was one.
    async fn take(&mut self, worker: usize, names: Option<&[&str]>) -> Result<bool> {
        self.end(worker, true).await?;
        let call = names.map_or("take()".to_owned(), |names| format!("take_types(ARRAY{}::text[])", list(names)));
        let outcome = words(&self.workers[worker], &format!("BEGIN; SELECT id FROM received_events_{call}")).await;
        if names.is_none() && self.model.has_named_types {
            ensure!(outcome.is_err(), "a call for every type has returned {outcome:?}");
            return Ok(false);
        }
        let (taken, ready) = (outcome?.parse().ok(), self.model.ready(names.unwrap_or(&TYPES)));
        ensure!(
            taken.map_or(ready.is_empty(), |id| ready.contains(&id)),
            "{taken:?} was taken, but {ready:?} are ready"
        );
        taken.into_iter().for_each(|id| self.model.events[id].place = Place::Taken(worker));
        Ok(taken.is_some())
    }

    async fn end(&mut self, worker: usize, commits: bool) -> Result<()> {
        self.workers[worker].batch_execute(if commits { "COMMIT" } else { "ROLLBACK" }).await?;
        if let Some(id) = self.model.events.iter().position(|event| event.place == Place::Taken(worker)) {
            self.model.events[id].place = if commits { Place::Handled } else { Place::Waiting };
            self.model.effects.extend(commits.then_some(id));
        }
        if commits { Ok(()) } else { self.end_backoffs().await }
    }

    /// A rollback counts as a failure, and the model has no delays.
    async fn end_backoffs(&mut self) -> Result<()> {
        self.pillion.batch_execute("SELECT received_events_fail_rollbacks(received_events_ready_types())").await?;
        self.advance(300).await
    }

    async fn commit_all(&mut self) -> Result<()> {
        for worker in 0..self.workers.len() {
            self.end(worker, true).await?;
        }
        Ok(())
    }

    async fn back_up(&mut self) -> Result<()> {
        self.commit_all().await?;
        let copy = |suffix| {
            format!(
                "DROP TABLE IF EXISTS backup{suffix}; CREATE TABLE backup{suffix} AS TABLE received_events{suffix};"
            )
        };
        self.pillion.batch_execute(&TABLES.map(copy).concat()).await?;
        self.backup = Some(self.model.clone());
        Ok(())
    }

    /// The numbers of the events start again, as after logical replication.
    async fn restore(&mut self) -> Result<()> {
        let Some(backup) = self.backup.clone() else { return Ok(()) };
        self.commit_all().await?;
        let load = |suffix| {
            format!(
                "TRUNCATE received_events{suffix}; INSERT INTO received_events{suffix} OVERRIDING SYSTEM VALUE TABLE backup{suffix};"
            )
        };
        self.pillion
            .batch_execute(&(TABLES.map(load).concat() + "SELECT setval('received_events_seq_seq', 1, false)"))
            .await?;
        self.model = backup;
        Ok(())
    }

    async fn compare(&self) -> Result<()> {
        let waiting = words(&self.pillion, "SELECT id FROM received_events ORDER BY seq").await?;
        let expected = Vec::from_iter(self.model.ids(|event| event.place.is_in_table()).iter().map(usize::to_string));
        ensure!(waiting == expected.join(" "), "{waiting} are waiting");
        let counts = "SELECT coalesce(sum(skipped), 0), (SELECT count(*) FROM received_events_skipped) FROM received_events_types";
        let (counts, skipped) =
            (words(&self.pillion, counts).await?, self.model.ids(|event| event.place == Place::Skipped).len());
        ensure!(counts == format!("{skipped} {skipped}"), "the counts are {counts}");
        Ok(())
    }

    /// Deploys a worker for all types. Each event must then have been handled once and in order, or have been ignored.
    async fn finish(&mut self) -> Result<()> {
        self.commit_all().await?;
        self.advance(4).await?;
        self.request(&TYPES).await?;
        self.deliver().await?;
        for _ in 0..2 {
            self.catch_up(usize::MAX).await?;
        }
        while self.take(0, Some(&TYPES)).await? {}
        self.compare().await?;
        ensure!(self.model.ids(|event| event.place.is_in_table()).is_empty(), "events are left");

        // Only an event that was set aside may follow a later one of its key, and that one has another type.
        let Model { events, effects, .. } = &self.model;
        for (place, &id) in effects.iter().enumerate() {
            let event = &events[id];
            let overtakes = |other: &&usize| {
                **other > id
                    && events[**other].key == event.key
                    && (!event.was_skipped || events[**other].name == event.name)
            };
            let overtaking = effects[..place].iter().find(overtakes);
            ensure!(overtaking.is_none(), "event {id} was handled after event {overtaking:?}");
        }
        Ok(())
    }
}

fn list(names: &[&str]) -> String {
    format!("{names:?}").replace('"', "'")
}
