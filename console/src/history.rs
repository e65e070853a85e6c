//! The last hour in few numbers, so that a page has curves as soon as it is opened.
//!
//! Invariant: a bounded number of samples, each of a bounded size; one is taken every ten seconds, for less than a scrape.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_broker::{BrokerObserver, GroupSnapshot, SnapshotLimits};
use pillion_cdc::SourceName;
use pillion_trace_context::clock::now_ms;
use serde::{Serialize, Serializer};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::problems::SUBSCRIPTION_PREFIX;
use crate::process;
use crate::watched::Watched;

/// Between two samples.
const EVERY: Duration = Duration::from_secs(10);
/// Samples kept: an hour.
const SAMPLES_MAX: usize = 360;
/// Groups whose lag is kept, the first by name.
const GROUPS_MAX: usize = 50;
/// The memory of a group's lag, apart from its name.
const GROUP_BYTES: usize = 40;
/// A snapshot of the broker's totals.
pub(crate) const TOTALS: SnapshotLimits = SnapshotLimits { topics: 0, groups: 0 };

/// One moment. Counters begin with the process; whoever draws makes rates of them.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sample {
    /// When, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    pub(crate) appended_records: u64,
    /// See [`produced_records`].
    pub(crate) produced_records: u64,
    pub(crate) appended_bytes: u64,
    pub(crate) fetched_bytes: u64,
    pub(crate) log_bytes: u64,
    pub(crate) connections: u64,
    pub(crate) resident_bytes: u64,
    pub(crate) cpu_seconds: f64,
    /// The lag of all groups except those of subscriptions.
    pub(crate) consumer_lag: u64,
    /// Records each group is behind.
    #[serde(serialize_with = "as_map")]
    pub(crate) group_lag: Box<[(Box<str>, u64)]>,
    /// How each connector is doing.
    #[serde(serialize_with = "as_map")]
    pub(crate) connectors: Box<[(Box<str>, ConnectorSample)]>,
}

fn as_map<S: Serializer, T: Serialize>(entries: &[(Box<str>, T)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().map(|(name, value)| (name, value)))
}

/// A group with its lag summed over its topics.
#[derive(Debug, Serialize)]
pub(crate) struct GroupLag {
    name: String,
    state: &'static str,
    members: usize,
    lag: u64,
}

/// The first groups by name, up to a number and a size. It may block.
pub(crate) fn first_groups(broker: &BrokerObserver, count: usize, mut bytes: usize) -> Vec<GroupLag> {
    let mut groups = Vec::new();
    broker.visit_groups(&|_| true, 0, &mut |group, _| {
        let lag = group.lag();
        let GroupSnapshot { name, state, members, .. } = group;
        let Some(left) = bytes.checked_sub(GROUP_BYTES + name.len()) else { return ControlFlow::Break(()) };
        bytes = left;
        groups.push(GroupLag { name, state, members, lag });
        if groups.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    groups
}

/// The lag of all groups except those of subscriptions. It may block.
fn consumer_lag(broker: &BrokerObserver) -> u64 {
    let mut lag = 0;
    broker.visit_groups(&|name| !name.starts_with(SUBSCRIPTION_PREFIX), 0, &mut |group, _| {
        lag += group.lag();
        ControlFlow::Continue(())
    });
    lag
}

/// The records appended to the existing topics, except internal topics and the connectors' progress topics. It may block.
pub(crate) fn produced_records(broker: &BrokerObserver) -> u64 {
    let mut records = 0;
    broker.visit_topics(&|name| !SourceName::is_progress_topic(name), 0, &mut |topic| {
        records += if topic.is_internal { 0 } else { topic.appended_records };
        ControlFlow::Continue(())
    });
    records
}

/// A connector at one moment. A figure that was not being measured is `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConnectorSample {
    pub(crate) published: u64,
    pub(crate) lag_bytes: Option<u64>,
    pub(crate) lag_ms: Option<i64>,
    pub(crate) retained_bytes: Option<u64>,
}

/// The samples, oldest first.
#[derive(Debug)]
pub(crate) struct History {
    samples: Mutex<VecDeque<Sample>>,
    /// The most bytes of one sample's groups.
    group_bytes: usize,
}

impl History {
    /// An empty history whose groups will take at most `bytes`.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { samples: Mutex::default(), group_bytes: bytes / SAMPLES_MAX }
    }

    /// Takes samples until `stop`.
    pub(crate) async fn keep(&self, watched: Watched, stop: CancellationToken) {
        // At the start there is nothing to wait for yet, and no thread is made for it.
        let group_bytes = self.group_bytes;
        self.add(take(&watched, group_bytes));
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + EVERY, EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = stop.cancelled() => return,
            }
            let watched = watched.clone();
            if let Ok(sample) = tokio::task::spawn_blocking(move || take(&watched, group_bytes)).await {
                self.add(sample);
            }
        }
    }

    /// All samples as a JSON array, with the groups that `is_shown` accepts.
    pub(crate) fn to_json(&self, is_shown: impl Fn(&str) -> bool) -> Vec<u8> {
        let samples = self.samples.lock();
        let names: BTreeSet<&str> =
            samples.iter().flat_map(|sample| &sample.group_lag).map(|(name, _)| &**name).collect();
        let shown: BTreeSet<&str> = names.into_iter().filter(|name| is_shown(name)).collect();
        let filtered = samples.iter().map(|sample| {
            let group_lag = sample.group_lag.iter().filter(|(name, _)| shown.contains(&**name)).cloned().collect();
            Sample { group_lag, connectors: sample.connectors.clone(), ..*sample }
        });
        let mut json = Vec::new();
        // Numbers and strings always serialize.
        let _ = serde_json::Serializer::new(&mut json).collect_seq(filtered);
        json
    }

    fn add(&self, sample: Sample) {
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

fn take(watched: &Watched, group_bytes: usize) -> Sample {
    let at_ms = now_ms();
    let mut sample = Sample { at_ms, ..Sample::default() };
    if let Some(usage) = process::usage() {
        sample.resident_bytes = usage.resident_bytes;
        sample.cpu_seconds = usage.cpu_seconds;
    }
    if let Some(broker) = watched.broker().and_then(|broker| broker.snapshot(TOTALS)) {
        sample.appended_records = broker.appended_records;
        sample.appended_bytes = broker.appended_bytes;
        sample.fetched_bytes = broker.fetched_bytes;
        sample.log_bytes = broker.log_bytes;
        sample.connections = broker.network.connections_open;
    }
    if let Some(broker) = watched.broker() {
        sample.produced_records = produced_records(&broker);
        sample.consumer_lag = consumer_lag(&broker);
        let groups = first_groups(&broker, GROUPS_MAX, group_bytes);
        sample.group_lag = groups.iter().map(|group| (group.name.as_str().into(), group.lag)).collect();
    }
    let connectors = watched.connectors();
    let connectors = connectors.iter().map(|connector| {
        let seen = connector.status.snapshot();
        let sampled = ConnectorSample {
            published: seen.rows_published,
            lag_bytes: seen.lag_bytes,
            lag_ms: seen.lag_ms(at_ms),
            retained_bytes: seen.retained_bytes,
        };
        (connector.name.as_str().into(), sampled)
    });
    sample.connectors = connectors.collect();
    sample
}

#[cfg(test)]
mod tests;
