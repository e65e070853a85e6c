//! The semantic conventions' metrics of whoever sends messages, where somebody asks for metrics by OTLP.
//!
//! Exactly once, rows are counted by the unit they are committed in, whose outcome stands for each of them: no record is
//! asked for its own acknowledgement for the sake of a number. At least once, each record has one anyway, and is counted
//! when it comes. Invariant: what was handed to the producer is counted once, whatever becomes of it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};
use pillion_trace_context::conventions::{self, operation_type};
use pillion_trace_context::telemetry;

use crate::config::{ConnectorConfig, Delivery};
use crate::connector::relay;
use crate::publish::PublishError;

#[cfg(test)]
mod tests;

/// What is said of rows whose outcome is not known: the session ended before, and they come again.
const GIVEN_UP: &str = "given_up";

/// The instruments, and the unit being filled.
pub(super) struct Sending {
    instruments: Instruments,
    delivery: Delivery,
    unit: SentUnit,
}

#[derive(Clone)]
struct Instruments {
    messages: Counter<u64>,
    duration: Histogram<f64>,
    /// What every attribute set begins with.
    common: Arc<[KeyValue]>,
}

/// The rows of a unit, by topic. Dropped without a word they count as given up.
pub(super) struct SentUnit {
    instruments: Instruments,
    rows: HashMap<Arc<str>, u64>,
    /// When the first of them was handed over.
    since: Instant,
}

/// A row that is counted by its own acknowledgement. Dropped without a word it counts as given up.
pub(super) struct SentRow {
    instruments: Instruments,
    topic: Arc<str>,
    since: Instant,
    is_told: bool,
}

impl Sending {
    /// `None` where no metrics are exported.
    pub(super) fn new(config: &ConnectorConfig) -> Option<Sending> {
        telemetry::meter().map(|meter| Sending::by(meter, config.delivery, &config.bootstrap_servers))
    }

    fn by(meter: &Meter, delivery: Delivery, bootstrap_servers: &[String]) -> Sending {
        let instruments = Instruments::new(meter, bootstrap_servers);
        Sending { unit: SentUnit::new(instruments.clone()), instruments, delivery }
    }

    /// A row is about to be handed to the producer. Answers what counts it, where its acknowledgement is to.
    pub(super) fn row(&mut self, topic: &Arc<str>) -> Option<SentRow> {
        match self.delivery {
            Delivery::AtLeastOnce => {
                let (instruments, topic) = (self.instruments.clone(), Arc::clone(topic));
                Some(SentRow { instruments, topic, since: Instant::now(), is_told: false })
            }
            Delivery::ExactlyOnce => {
                self.unit.add(topic);
                None
            }
        }
    }

    /// The rows since the last commit, which another one begins behind.
    pub(super) fn take(&mut self) -> Option<SentUnit> {
        if self.unit.rows.is_empty() {
            return None;
        }
        Some(std::mem::replace(&mut self.unit, SentUnit::new(self.instruments.clone())))
    }
}

impl SentUnit {
    fn new(instruments: Instruments) -> SentUnit {
        SentUnit { instruments, rows: HashMap::new(), since: Instant::now() }
    }

    fn add(&mut self, topic: &Arc<str>) {
        if self.rows.is_empty() {
            self.since = Instant::now();
        }
        match self.rows.get_mut(&**topic) {
            Some(rows) => *rows += 1,
            None => drop(self.rows.insert(Arc::clone(topic), 1)),
        }
    }

    /// Counts them with what became of their commit.
    pub(super) fn told(mut self, outcome: Result<(), &PublishError>) {
        self.tell(outcome.err().map(PublishError::kind));
    }

    fn tell(&mut self, error: Option<&'static str>) {
        for (topic, rows) in self.rows.drain() {
            self.instruments.tell(&topic, rows, self.since, error);
        }
    }
}

impl Drop for SentUnit {
    fn drop(&mut self) {
        self.tell(Some(GIVEN_UP));
    }
}

impl SentRow {
    /// Counts it with what became of it.
    pub(super) fn told(mut self, outcome: Result<(), &PublishError>) {
        self.tell(outcome.err().map(PublishError::kind));
    }

    fn tell(&mut self, error: Option<&'static str>) {
        if !std::mem::replace(&mut self.is_told, true) {
            self.instruments.tell(&self.topic, 1, self.since, error);
        }
    }
}

impl Drop for SentRow {
    fn drop(&mut self) {
        self.tell(Some(GIVEN_UP));
    }
}

impl Instruments {
    fn new(meter: &Meter, bootstrap_servers: &[String]) -> Instruments {
        let mut common = vec![
            KeyValue::new(conventions::MESSAGING_SYSTEM, conventions::KAFKA),
            KeyValue::new(conventions::MESSAGING_OPERATION_NAME, "relay"),
            KeyValue::new(conventions::MESSAGING_OPERATION_TYPE, operation_type::SEND),
        ];
        common.extend(relay::cluster(bootstrap_servers));
        Instruments {
            common: common.into(),
            messages: meter
                .u64_counter(conventions::MESSAGING_CLIENT_SENT_MESSAGES)
                .with_unit("{message}")
                .with_description("Number of records sent to the broker.")
                .build(),
            duration: meter
                .f64_histogram(conventions::MESSAGING_CLIENT_OPERATION_DURATION)
                .with_unit("s")
                .with_description(
                    "Time from passing the first record to the producer until the commit is acknowledged.",
                )
                .with_boundaries(conventions::DURATION_BOUNDARIES.to_vec())
                .build(),
        }
    }

    fn tell(&self, topic: &Arc<str>, rows: u64, since: Instant, error: Option<&'static str>) {
        let mut attributes = Vec::with_capacity(self.common.len() + 2);
        attributes.extend_from_slice(&self.common);
        attributes.push(KeyValue::new(conventions::MESSAGING_DESTINATION_NAME, Arc::clone(topic)));
        attributes.extend(error.map(|error| KeyValue::new(conventions::ERROR_TYPE, error)));
        self.messages.add(rows, &attributes);
        self.duration.record(since.elapsed().as_secs_f64(), &attributes);
    }
}
