//! The problems of the broker and of its replica set.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_broker::{BrokerObserver, DiskSnapshot, ReplicaSetStatus, RetainingGroup, Unready};
use pillion_cdc::subscription::SubscriptionState::{Degraded, Delivering, Full};

use super::codes::Code;
use super::{Problem, STALL_TIME, SUBSCRIPTION_PREFIX, Subject, codes};
use crate::health::sentence;
use crate::history::TOTALS;
use crate::watched::Watched;

const LOADING_TIME_MAX: Duration = Duration::from_secs(120);

/// The time for which a refused client is reported. A client that is still running tries again much sooner.
const REFUSAL_TIME: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Facts {
    pub(super) unready: Vec<Unready>,
    pub(super) write_failure: Option<String>,
    pub(super) disk: Option<DiskSnapshot>,
    /// The reader that keeps the most old records on a disk that is running out of space.
    pub(super) retaining: Option<Retaining>,
    pub(super) offline_partitions: usize,
    pub(super) damaged_partitions: usize,
    pub(super) healed_ranges: u64,
    /// The client ids that were given aborted records, each with the topic.
    pub(super) aborted_reads: Vec<(String, Arc<str>)>,
    /// The declared topics that could not be created or grown, each with the error.
    pub(super) failed_declarations: Vec<(String, String)>,
    /// The address of a client that was recently refused because it did not log in.
    pub(super) refused_client: Option<std::net::IpAddr>,
    pub(super) replica_set: Option<ReplicaSetStatus>,
}

pub(super) struct Retaining {
    pub(super) group: RetainingGroup,
    /// Whether it is a subscription that this process runs, and whose database responds.
    pub(super) is_running_subscription: bool,
}

impl Retaining {
    /// Ignores a reader whose records are only a small part of the missing space.
    fn find(watched: &Watched, broker: &BrokerObserver, disk: &DiskSnapshot) -> Option<Self> {
        let missing_bytes = disk.free_bytes_min.saturating_mul(2).saturating_sub(disk.free_bytes);
        let group = broker.retaining_groups().into_iter().next().filter(|group| group.bytes >= missing_bytes / 10)?;
        let is_running_subscription = watched.subscriptions().iter().any(|subscription| {
            let state = subscription.status.snapshot().state;
            subscription.config.group() == *group.name && matches!(state, Delivering | Full | Degraded)
        });
        Some(Self { group, is_running_subscription })
    }

    /// Adds the reader to a problem of the disk, with the command that releases its records.
    fn explain(&self, code: &Code, space: &str) -> Problem {
        let RetainingGroup { name, has_members, bytes } = &self.group;
        let subscription = name.strip_prefix(SUBSCRIPTION_PREFIX);
        let reader = Subject::named("group", name);
        let detail = format!("{space}. It keeps {bytes} bytes of old records that {reader} has not read");
        let (command, name) = match subscription.filter(|_| self.is_running_subscription) {
            Some(subscription) => ("`pillion subscription reset READER --all-topics --to end --execute`", subscription),
            None => ("`pillion group delete READER`", &**name),
        };
        let first = if *has_members { "stop its consumers and " } else { "" };
        let fix = format!(
            "Get that reader working, or enlarge the volume. To give up its unread records, {first}run {command}."
        );
        code.of(&Subject::only("broker"), detail)
            .with_fix(fix)
            .filled("READER", name)
            .revealing(None, Some(&self.group.name))
    }
}

fn is_running_low(disk: &DiskSnapshot) -> bool {
    disk.free_bytes < disk.free_bytes_min.saturating_mul(2)
}

pub(super) fn check(watched: &Watched) -> Vec<Problem> {
    let Some(broker) = watched.broker() else {
        let unready = Vec::from_iter(watched.has_broker().then_some(Unready::Loading("logs")));
        return problems(&Facts { unready, ..Facts::default() });
    };
    let totals = broker.snapshot(TOTALS).unwrap_or_default();
    problems(&Facts {
        unready: broker.unready(),
        write_failure: broker.write_failure(),
        retaining: totals
            .disk
            .as_ref()
            .filter(|disk| is_running_low(disk))
            .and_then(|disk| Retaining::find(watched, &broker, disk)),
        disk: totals.disk,
        offline_partitions: totals.offline_partition_count,
        damaged_partitions: broker.damaged_logs().unwrap_or(0),
        healed_ranges: broker.healed_ranges().unwrap_or(0),
        aborted_reads: broker.aborted_reads(Instant::now()),
        failed_declarations: broker.failed_declarations(),
        refused_client: broker
            .last_client_without_login()
            .filter(|(_, time)| time.elapsed() < REFUSAL_TIME)
            .map(|(address, _)| address),
        replica_set: broker.replica_set().map(|set| set.status()),
    })
}

pub(super) fn problems(facts: &Facts) -> Vec<Problem> {
    let (broker, set) = (&Subject::only("broker"), facts.replica_set.as_ref());
    let of_disk = |code: &Code, free: u64, min: u64| {
        let space = format!("{free} bytes are free, and log.min.free.bytes is {min}");
        facts.retaining.as_ref().map_or_else(|| code.of(broker, &space), |reader| reader.explain(code, &space))
    };
    // A member that copies the leader's logs holds nothing up.
    let is_needed = set.is_none_or(|set| set.leader == Some(set.node_id));
    let mut problems = Vec::from_iter(facts.unready.iter().map(|reason| {
        match reason {
            Unready::DiskFull { free_bytes, free_bytes_min } => {
                of_disk(&codes::DISK_FULL, *free_bytes, *free_bytes_min)
            }
            reason => codes::BROKER_UNAVAILABLE
                .of(broker, sentence(reason).full())
                .critical_if(is_needed)
                .after(LOADING_TIME_MAX, 0),
        }
    }));
    if let Some(disk) = &facts.disk
        && is_running_low(disk)
        && disk.free_bytes >= disk.free_bytes_min
    {
        problems.push(of_disk(&codes::DISK_LOW, disk.free_bytes, disk.free_bytes_min));
    }
    if let Some(error) = facts.write_failure.as_ref().or(set.and_then(|set| set.log_failure.as_ref())) {
        problems.push(codes::STORAGE_FAILED.of(broker, error));
    }
    if facts.offline_partitions > 0 {
        problems.push(
            codes::STORAGE_FAILED.of(broker, format!("{} of its partitions went offline", facts.offline_partitions)),
        );
    }
    if facts.damaged_partitions > 0 {
        let detail = format!("the log names the files of {} of them", facts.damaged_partitions);
        let healing_time = if set.is_some() { STALL_TIME } else { Duration::ZERO };
        problems.push(codes::PARTITIONS_DAMAGED.of(broker, detail).warning_for(healing_time, facts.healed_ranges));
    }
    if facts.healed_ranges > 0 {
        problems.push(codes::DAMAGE_HEALED.of(broker, format!("{} since the process started", facts.healed_ranges)));
    }
    if let Some(address) = facts.refused_client {
        problems.push(codes::LOGIN_MISSING.of(broker, format!("it connected from {address}")));
    }
    for (client_id, topic) in &facts.aborted_reads {
        let detail = format!("it reads {topic}");
        let problem = codes::ABORTED_RECORDS_READ.of(&Subject::named("client", client_id), detail);
        problems.push(problem.revealing(Some(topic), None));
    }
    for (topic, error) in &facts.failed_declarations {
        let problem = codes::DECLARED_TOPIC_FAILED.of(&Subject::named("topic", topic), error.clone());
        problems.push(problem.revealing(Some(topic), None));
    }
    problems.extend(set.and_then(of_replica_set));
    for member in set.iter().flat_map(|set| &set.members).filter(|member| member.has_critical_problem) {
        let subject = Subject::named("member", &member.node_id.to_string());
        problems.push(codes::MEMBER_CRITICAL.of(&subject, format!("the node at {} reports it", member.peer_address)));
    }
    problems
}

fn of_replica_set(set: &ReplicaSetStatus) -> Option<Problem> {
    let subject = &Subject::named("replica set", &set.name);
    let missing = set.members.iter().filter(|member| !member.is_in_sync || member.is_silent);
    let missing = Vec::from_iter(missing.map(|member| member.node_id));
    let mut causes = Vec::new();
    if set.leader.is_none() {
        causes.push("it has no leader".to_owned());
    }
    if !set.waiting_for.is_empty() {
        causes.push(format!("it waits for members {:?}, which may have records that the others lack", set.waiting_for));
    } else if !missing.is_empty() {
        causes.push(format!("members {missing:?} are down or out of sync"));
    }
    if set.members.len() < set.min_in_sync_replicas {
        causes.push("fewer members have joined than min.insync.replicas requires".to_owned());
    }
    if set.would_lose_records {
        causes.push(
            "some cannot be copied, so repair the disk or give them up with `pillion cluster elect NODE --unclean`"
                .to_owned(),
        );
    }
    causes.extend(set.arbiter_problem.clone());
    if set.leader.is_none() || set.commits_blocked || set.members.len() - missing.len() < set.min_in_sync_replicas {
        causes.extend(set.restore_advice.as_ref().map(|_| "this member is empty, but there are backups".to_owned()));
        let mut problem = codes::REPLICA_SET_UNAVAILABLE.of(subject, causes.join("; "));
        if let Some(advice) = &set.restore_advice {
            problem = problem.with_fix(advice);
        }
        return Some(problem.warning_for(STALL_TIME, 0));
    }
    (!causes.is_empty()).then(|| codes::REPLICA_SET_DEGRADED.of(subject, causes.join("; ")).after(STALL_TIME, 0))
}
