//! Decodes the Avro records of captured tables with their connector's schema registry, during one request.
//!
//! Only a connector's own topics are decoded. Elsewhere an id may be another registry's, and a producer could choose it
//! to read the schema of a table that it may not see.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_cdc::Connector;
use pillion_cdc::registry::{fetch_schema, writes_avro_to};
use tokio::runtime::Handle;

use super::avro::Schema;
use crate::watched::Watched;

/// The time that one request may wait for registries.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The least memory that is charged for a schema, or for the failure to get it.
const ENTRY_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Decoder {
    connectors: Vec<Arc<Connector>>,
    /// The connector of the current topic.
    selected: Option<usize>,
    schemas: HashMap<(usize, u32), Result<Schema, String>>,
    /// The size of the schemas' texts.
    bytes: usize,
    bytes_max: usize,
    waited: Duration,
}

impl Decoder {
    pub(super) fn new(connectors: Vec<Arc<Connector>>, memory: usize) -> Self {
        Self { connectors, bytes_max: (memory / 32).min(1 << 20), ..Self::default() }
    }

    /// A decoder for one topic, with the connectors of this process.
    pub(super) fn of_topic(watched: &Watched, topic: &str, memory: usize) -> Self {
        let mut decoder = Self::new(watched.connectors().into_iter().map(|one| one.handle).collect(), memory);
        decoder.select(topic);
        decoder
    }

    pub(super) fn select(&mut self, topic: &str) {
        self.selected = self.connectors.iter().position(|config| writes_avro_to(config, topic));
    }

    /// A field as JSON, or the reason why it cannot be decoded; `None` if it does not look like Avro. It blocks.
    pub(super) fn decode(&mut self, field: &[u8]) -> Option<Result<String, String>> {
        let (id, datum) = field.strip_prefix(&[0])?.split_first_chunk()?;
        let id = u32::from_be_bytes(*id);
        let Some(connector) = self.selected else {
            // A big-endian integer also starts with zeros.
            let is_likely = (1..1 << 24).contains(&id) && field.len() != 8;
            return is_likely.then(|| Err("no configured connector writes Avro to this topic".to_owned()));
        };
        if !self.schemas.contains_key(&(connector, id)) {
            if self.bytes > self.bytes_max {
                (self.schemas, self.bytes) = (HashMap::new(), 0);
            }
            let schema = self.fetch(connector, id);
            self.schemas.insert((connector, id), schema);
        }
        let mismatch = || format!("the record is too large, or does not match schema {id}");
        let schema = self.schemas[&(connector, id)].as_ref().map_err(String::clone);
        Some(schema.and_then(|schema| schema.to_json(datum, self.bytes_max).ok_or_else(mismatch)))
    }

    fn fetch(&mut self, connector: usize, id: u32) -> Result<Schema, String> {
        self.bytes += ENTRY_BYTES;
        let timeout = WAIT_MAX.checked_sub(self.waited).ok_or("the schema registry did not respond in time")?;
        let start = Instant::now();
        let text = Handle::current().block_on(fetch_schema(&self.connectors[connector], id, timeout, self.bytes_max));
        self.waited += start.elapsed();
        let text = text?;
        self.bytes += text.len();
        Schema::parse(&text).ok_or_else(|| format!("schema {id} is not a self-contained Avro schema"))
    }
}
