//! Compares the SQL for event types with a simple model, over requests, deliveries, crashes and restores.
//!
//! The functions read a clock that the test sets, so a seed always plays the same history.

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
const FOUR_DAYS: i64 = 4 * 86_400;
const TABLES: [&str; 6] = ["", "_aside", "_skipped", "_types", "_workers", "_ids"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Waiting,
    /// The worker with this index has taken the event.
    Taken(usize),
    Aside,
    Ignored,
    Handled,
}

#[derive(Debug, Clone)]
struct Event {
    name: &'static str,
    key: i64,
    place: Place,
}

/// The contents of the service's database. An event's id is its index.
#[derive(Debug, Clone, Default)]
struct Model {
    events: Vec<Event>,
    requested_at: BTreeMap<&'static str, i64>,
    aside_since: BTreeMap<&'static str, i64>,
    ignored: BTreeSet<&'static str>,
    /// The start of the workers' latest period, and their last request.
    workers: Option<(i64, i64)>,
    any_type_taken_at: i64,
    /// The ids of the handled events, in order.
    effects: Vec<usize>,
}

impl Model {
    fn takes_every_type(&self) -> bool {
        self.workers.is_some_and(|(_, last)| self.any_type_taken_at >= last - 15)
    }

    fn is_sorting(&self, now: i64) -> bool {
        self.workers.is_some_and(|(_, last)| last > now - 30) && !self.takes_every_type()
    }

    fn is_unwanted(&self, name: &str, now: i64) -> bool {
        let Some((since, last)) = self.workers.filter(|_| self.is_sorting(now)) else { return false };
        self.ignored.contains(name) || self.requested_at.get(name).is_none_or(|at| since.max(*at) <= last - 60)
    }

    fn has(&self, name: &str, place: Place) -> bool {
        self.events.iter().any(|event| event.name == name && event.place == place)
    }

    fn deliver(&mut self, name: &'static str, key: i64, now: i64) {
        let place = if self.is_sorting(now) && self.ignored.contains(name) {
            Place::Ignored
        } else if self.is_unwanted(name, now)
            || self.events.iter().any(|it| (it.name, it.key, it.place) == (name, key, Place::Aside))
        {
            Place::Aside
        } else {
            Place::Waiting
        };
        self.events.push(Event { name, key, place });
        self.update_ages(now);
    }

    fn request(&mut self, names: &[&'static str], now: i64) {
        for name in names {
            self.requested_at.insert(name, now);
            self.ignored.remove(name);
        }
        let since = self.workers.filter(|(_, last)| *last > now - 30).map_or(now, |(since, _)| since);
        self.workers = Some((since, now));
        self.sort(None, now);
    }

    fn sort(&mut self, ignoring: Option<&str>, now: i64) {
        self.change(Place::Waiting, Place::Aside, |model, event| {
            model.is_unwanted(event.name, now) || ignoring == Some(event.name)
        });
        self.update_ages(now);
        let returns = |model: &Self, name: &str| {
            let is_requested =
                model.requested_at.get(name).is_some_and(|at| *at > now - 30) && !model.ignored.contains(name);
            ignoring != Some(name) && (is_requested || model.takes_every_type())
        };
        self.change(Place::Aside, Place::Waiting, |model, event| {
            let of_key = model.events.iter().filter(|other| other.key == event.key);
            let mut later = of_key.skip_while(|other| other.place != Place::Aside || !returns(model, other.name));
            returns(model, event.name) && !later.any(|other| matches!(other.place, Place::Taken(_)))
        });
        self.update_ages(now);
        if self.is_sorting(now) && self.workers.is_some_and(|(since, last)| since <= last - 60) {
            let is_old = |name: &&str| self.aside_since.get(name).is_some_and(|since| *since < now - FOUR_DAYS);
            self.ignored.extend(TYPES.into_iter().filter(|name| is_old(name) && !self.requested_at.contains_key(name)));
        }
        self.change(Place::Aside, Place::Ignored, |model, event| {
            model.ignored.contains(event.name) && (model.is_sorting(now) || ignoring == Some(event.name))
        });
        self.update_ages(now);
    }

    fn change(&mut self, from: Place, to: Place, is_chosen: impl Fn(&Self, &Event) -> bool) {
        let before = self.clone();
        for event in self.events.iter_mut().filter(|event| event.place == from && is_chosen(&before, event)) {
            event.place = to;
        }
    }

    fn update_ages(&mut self, now: i64) {
        for name in TYPES {
            if self.has(name, Place::Aside) {
                self.aside_since.entry(name).or_insert(now);
            } else {
                self.aside_since.remove(name);
            }
        }
    }

    /// The events that a worker with these types may take.
    fn ready(&self, names: &[&str]) -> Vec<usize> {
        let is_queued = |event: &Event| matches!(event.place, Place::Waiting | Place::Taken(_));
        let firsts =
            (0..KEYS).filter_map(|key| self.events.iter().position(|event| event.key == key && is_queued(event)));
        firsts.filter(|id| self.events[*id].place == Place::Waiting && names.contains(&self.events[*id].name)).collect()
    }

    fn ids(&self, is_included: fn(Place) -> bool) -> String {
        let ids = self.events.iter().enumerate().filter(|(_, event)| is_included(event.place));
        Vec::from_iter(ids.map(|(id, _)| id.to_string())).join(" ")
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
    let sql = sql.replace("clock_timestamp()", "test_now()").replace(" now()", " test_now()");
    let clock = "CREATE SEQUENCE clock; CREATE FUNCTION test_now() RETURNS timestamptz LANGUAGE sql AS 'SELECT to_timestamp(last_value) FROM clock'";
    let seeds = std::env::var("PILLION_STORIES").map_or(Ok(25), |count| count.parse())?;
    let mut places = Vec::new();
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
        places.extend(run.model.events.iter().map(|event| event.place));
        run.finish().await.with_context(|| format!("seed {seed}"))?;
    }
    ensure!(
        [Place::Aside, Place::Ignored, Place::Handled].iter().all(|place| places.contains(place)),
        "a case is untested"
    );
    Ok(())
}

impl Run {
    async fn step(&mut self, random: &mut StdRng) -> Result<&'static str> {
        self.advance(*[4, 4, 4, 4, 4, 4, 9, 14, 22].choose(random).unwrap()).await?;
        // The later types are seldom requested, so that their events are set aside and ignored.
        let names = Vec::from_iter(
            TYPES.into_iter().zip([0.9, 0.4, 0.1, 0.01]).filter(|it| random.random_bool(it.1)).map(|it| it.0),
        );
        let worker = random.random_range(0..self.workers.len());
        match random.random_range(0..100) {
            0..25 => {
                let count = random.random_range(1..4);
                self.sent.extend((0..count).map(|_| (*TYPES.choose(random).unwrap(), random.random_range(0..KEYS))));
                self.deliver().await.map(|()| "a delivery")
            }
            25..55 => self.request(&names).await.map(|()| "a request"),
            55..58 => {
                let request = format!("BEGIN; SELECT received_events_request(ARRAY{}::text[]); ROLLBACK", list(&names));
                self.pillion.batch_execute(&request).await?;
                Ok("a request that crashes")
            }
            58..80 => self.take(worker, Some(&names)).await.map(|_| "a take"),
            80..82 => self.take(worker, None).await.map(|_| "a take of any type"),
            82..86 => self.end(worker, false).await.map(|()| "a worker's crash"),
            86..90 => {
                self.pillion.batch_execute("SELECT received_events_sort()").await?;
                self.model.sort(None, self.now);
                Ok("pillion's maintenance")
            }
            90..92 => self.ignore(TYPES.choose(random).unwrap()).await.map(|()| "ignoring"),
            92..95 => self.advance(*[40, 70, FOUR_DAYS].choose(random).unwrap()).await.map(|()| "a pause"),
            95..98 => self.back_up().await.map(|()| "a backup"),
            _ => self.restore().await.map(|()| "a restore"),
        }
    }

    async fn advance(&mut self, seconds: i64) -> Result<()> {
        self.now += seconds;
        Ok(self.pillion.batch_execute(&format!("SELECT setval('clock', {})", self.now)).await?)
    }

    /// Delivers the events that the database lacks, together with one that it has.
    async fn deliver(&mut self) -> Result<()> {
        let first = self.model.events.len();
        let rows = self.sent.iter().enumerate().skip(first.saturating_sub(1));
        let rows = Vec::from_iter(rows.map(|(id, (name, key))| format!("({id}, '{name}', {key})")));
        if rows.is_empty() {
            return Ok(());
        }
        let deliver = format!(
            "SELECT received_events_deliver(0, 0, '[]', array_agg(md5(id::text)::uuid), array_agg(id::text), array_agg(name),
                array_agg(key::text), NULL, array_agg('utf8'::text), array_agg('[]'::text), NULL, array_agg('orders'::text),
                array_agg(0), array_agg(id::bigint), NULL, array_agg(key::bigint + 1))
             FROM (VALUES {}) e (id, name, key)",
            rows.join(", ")
        );
        self.pillion.batch_execute(&deliver).await?;
        self.sent[first..].iter().for_each(|&(name, key)| self.model.deliver(name, key, self.now));
        Ok(())
    }

    async fn request(&mut self, names: &[&'static str]) -> Result<()> {
        let messages =
            words(&self.pillion, &format!("SELECT received_events_request(ARRAY{}::text[])", list(names))).await?;
        self.model.request(names, self.now);
        for name in names {
            let is_reported = messages.contains(&format!("redeliver billing --ignored --type {name}"));
            ensure!(is_reported == self.model.has(name, Place::Ignored), "the messages for {name} are {messages:?}");
        }
        Ok(())
    }

    async fn ignore(&mut self, name: &'static str) -> Result<()> {
        let outcome = self.pillion.batch_execute(&format!("SELECT received_events_ignore(ARRAY['{name}'])")).await;
        let is_requested = self.model.requested_at.get(name).is_some_and(|at| *at > self.now - 15);
        ensure!(outcome.is_err() == is_requested, "ignoring {name} returned {outcome:?}");
        if !is_requested {
            self.model.ignored.insert(name);
            self.model.sort(Some(name), self.now);
        }
        Ok(())
    }

    /// Commits the worker's event, and takes another. Returns whether there was one.
    async fn take(&mut self, worker: usize, names: Option<&[&str]>) -> Result<bool> {
        self.end(worker, true).await?;
        let call = names.map_or("take()".to_owned(), |names| format!("take_types(ARRAY{}::text[])", list(names)));
        let taken =
            words(&self.workers[worker], &format!("BEGIN; SELECT id FROM received_events_{call}")).await?.parse().ok();
        let ready = self.model.ready(names.unwrap_or(&TYPES));
        ensure!(
            taken.map_or(ready.is_empty(), |id| ready.contains(&id)),
            "{taken:?} was taken, but {ready:?} are ready"
        );
        let has_missed_request = self.model.workers.is_some_and(|(_, last)| self.model.any_type_taken_at < last);
        if names.is_none() && (taken.is_some() || has_missed_request) {
            self.model.any_type_taken_at = self.now;
        }
        if let Some(id) = taken {
            let key = self.model.events[id].key;
            let is_twice =
                self.model.events.iter().any(|other| other.key == key && matches!(other.place, Place::Taken(_)));
            ensure!(!is_twice, "two events of the key {key} are being handled");
            self.model.events[id].place = Place::Taken(worker);
        }
        Ok(taken.is_some())
    }

    async fn end(&mut self, worker: usize, commits: bool) -> Result<()> {
        self.workers[worker].batch_execute(if commits { "COMMIT" } else { "ROLLBACK" }).await?;
        if let Some(id) = self.model.events.iter().position(|event| event.place == Place::Taken(worker)) {
            self.model.events[id].place = if commits { Place::Handled } else { Place::Waiting };
            self.model.effects.extend(commits.then_some(id));
        }
        Ok(())
    }

    async fn stop_workers(&mut self) -> Result<()> {
        for worker in 0..self.workers.len() {
            self.end(worker, false).await?;
        }
        Ok(())
    }

    async fn back_up(&mut self) -> Result<()> {
        self.stop_workers().await?;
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
        self.stop_workers().await?;
        let load = |suffix| {
            format!(
                "TRUNCATE received_events{suffix}; INSERT INTO received_events{suffix} OVERRIDING SYSTEM VALUE TABLE backup{suffix};"
            )
        };
        let sequences = format!(
            "SELECT setval('received_events_seq_seq', 1, false), setval('received_events_take_time', {})",
            backup.any_type_taken_at
        );
        self.pillion.batch_execute(&(TABLES.map(load).concat() + &sequences)).await?;
        self.model = backup;
        Ok(())
    }

    async fn compare(&self) -> Result<()> {
        let waiting = words(&self.pillion, "SELECT id FROM received_events ORDER BY seq").await?;
        ensure!(
            waiting == self.model.ids(|place| matches!(place, Place::Waiting | Place::Taken(_))),
            "{waiting} are waiting"
        );
        let aside = words(&self.pillion, "SELECT id FROM received_events_aside ORDER BY seq").await?;
        ensure!(aside == self.model.ids(|place| place == Place::Aside), "{aside} are set aside");
        let counts = "SELECT coalesce(sum(set_aside), 0), coalesce(sum(ignored), 0), (SELECT count(*) FROM received_events_skipped)
            FROM received_events_types";
        let [aside, ignored] = [Place::Aside, Place::Ignored]
            .map(|place| self.model.events.iter().filter(|event| event.place == place).count());
        let counts = words(&self.pillion, counts).await?;
        ensure!(counts == format!("{aside} {ignored} {ignored}"), "the counts are {counts}");
        Ok(())
    }

    /// Deploys a worker for all types. Each event must then have been handled once and in order, or have been ignored.
    async fn finish(&mut self) -> Result<()> {
        self.stop_workers().await?;
        self.advance(4).await?;
        self.request(&TYPES).await?;
        self.deliver().await?;
        while self.take(0, Some(&TYPES)).await? {}
        self.compare().await?;
        let Model { events, effects, .. } = &self.model;
        ensure!(
            self.model.ids(|place| !matches!(place, Place::Handled | Place::Ignored)).is_empty(),
            "events are left"
        );
        let mut latest = BTreeMap::new();
        for &id in effects {
            let earlier = latest.insert((events[id].name, events[id].key), id);
            ensure!(earlier < Some(id), "event {id} was handled after event {earlier:?}");
        }
        Ok(())
    }
}

fn list(names: &[&str]) -> String {
    format!("{names:?}").replace('"', "'")
}
