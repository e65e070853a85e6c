//! The application: it draws rows and keeps transactions open or prepared.
//!
//! A key belongs to one unfinished transaction at a time, as if the application locked its aggregate. Therefore the order
//! of a key's rows is the same by commit and by sequence number.

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use crate::model::{DEAD_LETTERS, Record, Row};
use crate::setup::{Generated, Payload, Publication, Setup, pick};
use crate::tables::Target;

pub(crate) const KEYS: usize = 12;
/// Each holds two keys, which leaves some for other writes.
pub(crate) const UNFINISHED_MAX: usize = 4;

/// A transaction that is open or prepared.
pub(crate) struct Transaction {
    /// Its name in the journal, and its global id once it is prepared.
    pub(crate) name: String,
    /// The session, until the transaction is prepared.
    pub(crate) session: Option<Client>,
    pub(crate) keys: Vec<usize>,
    /// The tables that existed when it began.
    pub(crate) targets: Vec<Target>,
    pub(crate) rows: Vec<Row>,
}

/// INSERT statements and the rows that they write.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) sql: String,
    pub(crate) rows: Vec<Row>,
    /// Row numbers and tables, for the journal.
    pub(crate) summary: String,
}

/// Draws rows. Their numbers, from 1, are the last digits of their ids.
pub(crate) struct RowSource {
    setup: Setup,
    count: u64,
}

impl RowSource {
    pub(crate) fn new(setup: &Setup) -> RowSource {
        RowSource { setup: setup.clone(), count: 0 }
    }

    /// One to three statements, usually of a few rows and sometimes of hundreds.
    pub(crate) fn batch(&mut self, random: &mut StdRng, targets: &[Target], keys: &[usize]) -> Batch {
        let mut batch = Batch::default();
        for _ in 0..random.random_range(1..=3) {
            let count = if random.random_bool(0.02) { 400 } else { random.random_range(1..=4) };
            let keys: Vec<usize> = (0..count).map(|_| pick(random, keys)).collect();
            let target = pick(random, targets);
            self.insert(&mut batch, &target, &keys, Some(random));
        }
        batch
    }

    /// One row for each key that is neither filtered nor a dead letter.
    pub(crate) fn ordinary(&mut self, target: &Target, keys: &[usize]) -> Batch {
        let mut batch = Batch::default();
        self.insert(&mut batch, target, keys, None);
        batch
    }

    fn insert(&mut self, batch: &mut Batch, target: &Target, keys: &[usize], mut random: Option<&mut StdRng>) {
        let Target { table, shard, lane } = target;
        let origin = format!("{table}, shard {shard}, lane {lane}");
        batch.summary += &format!(" {}-{} into {origin};", self.count + 1, self.count + keys.len() as u64);
        let mut tuples = Vec::new();
        for &key in keys {
            let (values, record, is_internal) = self.row(key, random.as_deref_mut());
            tuples.push(format!("({values}, {shard}, {lane})"));
            let is_filtered = is_internal && self.setup.publication == Publication::Filtered;
            batch.rows.push(Row { record, is_filtered, origin: origin.clone() });
        }
        let key = if self.setup.generated == Generated::Key { "account" } else { "aggregateid" };
        batch.sql += &format!(
            "INSERT INTO {table} (id, aggregatetype, {key}, type, payload, urgent, created_at, shard, lane) VALUES {};",
            tuples.join(", ")
        );
    }

    /// The SQL values of a row, its record, and whether its type is the one that a row filter excludes.
    fn row(&mut self, key: usize, mut random: Option<&mut StdRng>) -> (String, Record, bool) {
        let mut chance = |probability| random.as_mut().is_some_and(|random| random.random_bool(probability));
        self.count += 1;
        let (number, setup) = (self.count, &self.setup);
        let id = format!("00000000-0000-0000-0000-{number:012}");
        let mut aggregate = ["order", "invoice"][key % 2];
        let mut topic = format!("outbox.event.{aggregate}");
        let key = format!("{} {key}", setup.encoding.sample());
        let (is_internal, is_urgent) = (chance(0.15), chance(0.5));
        let kind = if is_internal { "Internal" } else { "Changed" };
        let mut text = setup.encoding.sample().to_owned();
        if chance(0.02) {
            // This compresses badly enough to be stored out of line.
            text.extend((1..600_u64).map(|index| format!("{:016x}", index.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
        }
        let (mut payload, mut value) = payload(setup.payload, number, &text);
        if chance(0.03) {
            (payload, value) = ("NULL".to_owned(), None);
        }
        if setup.dead_letters && chance(0.06) {
            topic = DEAD_LETTERS.to_owned();
            match setup.encoding.undecodable_byte().filter(|_| setup.payload != Payload::Bytea) {
                Some(byte) => {
                    let cast = if setup.payload == Payload::Jsonb { "::jsonb" } else { "" };
                    payload = format!(r"convert_from('\x22{byte}22', '{}'){cast}", setup.encoding.name());
                }
                None => aggregate = "not a topic name",
            }
        }
        let age = if chance(0.6) { "2 days" } else { "0" };
        let values =
            format!("'{id}', '{aggregate}', '{key}', '{kind}', {payload}, {is_urgent}, now() - interval '{age}'");
        let headers = [Some(kind.to_owned()), Some(is_urgent.to_string())];
        (values, Record { topic, id, key: key.into_bytes(), value, headers }, is_internal)
    }
}

/// A payload as an SQL literal and as a record's value.
fn payload(payload: Payload, number: u64, text: &str) -> (String, Option<Vec<u8>>) {
    // This is how jsonb prints the object.
    let json = format!(r#"{{"n": {number}, "text": "{text}\n\\"}}"#);
    match payload {
        Payload::Jsonb | Payload::Text => (format!("'{json}'"), Some(json.into_bytes())),
        Payload::Bytea => {
            let bytes = [b"\x00\xff", json.as_bytes()].concat();
            let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            (format!(r"'\x{}'", digits.concat()), Some(bytes))
        }
    }
}
