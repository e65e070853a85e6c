//! `/metrics/kafka`: series by partition, with the names and labels of kafka_exporter.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use axum::Extension;
use axum::response::Response;
use pillion_broker::{BrokerObserver, Position};

use super::{declared, respond};
use crate::exposition::Exposition;
use crate::memory::Reservation;
use crate::watched::Watched;

/// The memory of a series apart from the names of its topic and group.
const SERIES_BYTES: usize = 128;
/// The size limit of a process without a memory budget.
const BYTES_MAX: usize = 32 << 20;

struct Topic {
    name: String,
    partitions: Vec<Range<i64>>,
}

struct Group {
    name: String,
    members: usize,
    topics: Vec<(Arc<str>, Vec<Position>)>,
}

/// The remaining memory, and the number of topics and groups that did not fit.
struct Budget {
    bytes: usize,
    omitted: usize,
}

impl Budget {
    fn take(&mut self, bytes: usize) -> bool {
        let rest = self.bytes.checked_sub(bytes);
        self.bytes = rest.unwrap_or(self.bytes);
        self.omitted += usize::from(rest.is_none());
        rest.is_some()
    }
}

/// Handles `/metrics/kafka`.
pub(crate) async fn serve(
    Extension(watched): Extension<Watched>,
    Extension(memory): Extension<Reservation>,
) -> Response {
    let bytes = memory.bytes().min(BYTES_MAX);
    respond(&memory, move || scrape(&watched, bytes)).await
}

fn scrape(watched: &Watched, bytes: usize) -> String {
    // Dashboards sum over instances, so only one member of a replica set reports.
    let Some(broker) = watched.broker().filter(|_| !watched.is_follower()) else { return String::new() };
    let members = watched.replica_set().map(|set| set.status().members);
    let brokers = members.map_or(1, |members| members.iter().filter(|member| !member.is_silent).count());
    let mut exposition = Exposition::default();
    exposition.single(declared::KAFKA_BROKERS, brokers);
    let mut budget = Budget { bytes: bytes / 2, omitted: 0 };
    write_groups(&mut exposition, &groups(&broker, &mut budget));
    budget.bytes += bytes / 2;
    write_topics(&mut exposition, &topics(&broker, &mut budget));
    exposition.single(declared::EXPORTER_OMITTED, budget.omitted);
    exposition.finish()
}

fn topics(broker: &BrokerObserver, budget: &mut Budget) -> Vec<Topic> {
    let mut topics = Vec::new();
    broker.visit_topics(&|_| true, 0, &mut |topic| {
        if budget.take(2 * (topic.partitions + 1) * (SERIES_BYTES + topic.name.len())) {
            topics.push(Topic { partitions: broker.log_ranges(&topic.name), name: topic.name });
        }
        ControlFlow::Continue(())
    });
    topics
}

fn groups(broker: &BrokerObserver, budget: &mut Budget) -> Vec<Group> {
    let mut groups = Vec::new();
    broker.visit_typed_groups(&|_| true, 0, &mut |group, _, group_type| {
        let topics = broker.positions(&group.name);
        // Escaping may double a group's name.
        let series = SERIES_BYTES + 2 * group.name.len();
        let bytes: usize = topics.iter().map(|(topic, all)| 2 * (all.len() + 1) * (series + topic.len())).sum();
        if group_type != "share" && budget.take(2 * series + bytes) {
            groups.push(Group { name: group.name, members: group.members, topics });
        }
        ControlFlow::Continue(())
    });
    groups
}

fn write_topics(exposition: &mut Exposition, topics: &[Topic]) {
    let mut counts = exposition.family(declared::KAFKA_TOPIC_PARTITIONS);
    for topic in topics {
        counts.series(&[("topic", &topic.name)], topic.partitions.len());
    }
    let mut write = |metric, value: fn(&Range<i64>) -> i64| {
        let mut family = exposition.family(metric);
        for topic in topics {
            for (index, range) in topic.partitions.iter().enumerate() {
                family.series(&[("partition", &index.to_string()), ("topic", &topic.name)], value(range));
            }
        }
    };
    write(declared::KAFKA_TOPIC_PARTITION_CURRENT_OFFSET, |range| range.end);
    write(declared::KAFKA_TOPIC_PARTITION_OLDEST_OFFSET, |range| range.start);
}

fn write_groups(exposition: &mut Exposition, groups: &[Group]) {
    let mut members = exposition.family(declared::KAFKA_CONSUMERGROUP_MEMBERS);
    for group in groups {
        members.series(&[("consumergroup", &group.name)], group.members);
    }
    let by_topic = groups.iter().flat_map(|group| group.topics.iter().map(|(topic, all)| (&group.name, topic, all)));
    // A client can commit any offset, so a sum may exceed 64 bits.
    let mut write = |metric, sum, value: fn(&Position) -> i128| {
        let mut family = exposition.family(metric);
        for (group, topic, positions) in by_topic.clone() {
            for one in positions {
                let partition = one.partition.to_string();
                family.series(&[("consumergroup", group), ("partition", &partition), ("topic", topic)], value(one));
            }
        }
        let mut sums = exposition.family(sum);
        for (group, topic, positions) in by_topic.clone() {
            sums.series(&[("consumergroup", group), ("topic", topic)], positions.iter().map(value).sum::<i128>());
        }
    };
    write(declared::KAFKA_CONSUMERGROUP_CURRENT_OFFSET, declared::KAFKA_CONSUMERGROUP_CURRENT_OFFSET_SUM, |one| {
        one.offset.into()
    });
    write(declared::KAFKA_CONSUMERGROUP_LAG, declared::KAFKA_CONSUMERGROUP_LAG_SUM, |one| one.lag.into());
}
