//! Turns roles, such as "consumes this topic", into the ACLs that they need. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use pillion_cdc::KafkaOptions;
use pillion_cdc::admin::letters;
use pillion_client::AclOperation::{
    All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    TwoPhaseCommit, Write,
};
use pillion_client::AclResourceType::{Cluster, Group, Topic, TransactionalId};
use pillion_client::{Acl, AclOperation, AclPatternType, AclPermission, AclResource, AclResourceType};

use crate::cli::user;

/// The ids of the flags that select ACLs.
pub(super) const FLAGS: [&str; 10] = [
    "consume",
    "produce",
    "connector",
    "dead_letters",
    "operations",
    "topics",
    "groups",
    "transactional_ids",
    "on_cluster",
    "hosts",
];

const CONNECTOR_HEADING: &str = "Options of --connector";
/// The start of every connector's transactional id, `pillion-<system id>-<slot>`.
const TRANSACTIONAL_ID_PREFIX: &str = "pillion-";

/// The operations and resources of a grant or a denial.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true).multiple(true))]
pub(in crate::cli) struct Permissions {
    /// Consume these topics: READ and DESCRIBE on them, and READ on each --group
    #[arg(long, value_name = "TOPIC", group = "action", value_delimiter = ',', value_parser = topic)]
    consume: Vec<AclResource>,
    /// Produce to these topics: WRITE, DESCRIBE and CREATE on them, and WRITE and DESCRIBE on each --transactional-id
    #[arg(long, value_name = "TOPIC", group = "action", value_delimiter = ',', value_parser = topic)]
    produce: Vec<AclResource>,
    /// Run a connector: its event topics, dead-letter topic, progress topic and transactional id
    #[arg(long, group = "action")]
    connector: bool,
    /// List, replay and dismiss the dead letters in these topics: READ and ALTER on them, and access to their states
    #[arg(long, value_name = "TOPIC", group = "action", value_delimiter = ',', value_parser = topic)]
    dead_letters: Vec<AclResource>,
    /// Perform this operation, such as read, alter-configs or all, on each --topic, --group, --transactional-id and
    /// --cluster; can be repeated
    #[arg(
        long = "operation",
        value_name = "OPERATION",
        group = "action",
        conflicts_with_all = ["consume", "produce", "connector", "dead_letters"],
        value_delimiter = ',',
        value_parser = operation
    )]
    operations: Vec<AclOperation>,
    /// Topic for --operation; can be repeated
    #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',', value_parser = topic)]
    topics: Vec<AclResource>,
    /// Group for --consume or --operation; can be repeated
    #[arg(long = "group", value_name = "GROUP", value_parser = |text: &str| resource(Group, text))]
    groups: Vec<AclResource>,
    /// Transactional id for --produce or --operation; can be repeated
    #[arg(long = "transactional-id", value_name = "ID", value_parser = |text: &str| resource(TransactionalId, text))]
    transactional_ids: Vec<AclResource>,
    /// The cluster, for --operation
    #[arg(long = "cluster")]
    on_cluster: bool,
    /// IP address that the client connects from, or a CIDR range on a cluster that supports it; can be repeated
    /// [default: every address]
    #[arg(long = "host", value_name = "IP", value_delimiter = ',', value_parser = host)]
    hosts: Vec<String>,
    #[command(flatten)]
    names: ConnectorNames,
}

/// The connector's names, where they differ from its defaults.
#[derive(Debug, Args)]
#[group(requires = "connector")]
struct ConnectorNames {
    /// The topic.prefix of a connector with capture=tables. It covers the topics of the tables, of transactions, of
    /// heartbeats and of dead letters, in place of the outbox's. Resynchronization also gets Read on PREFIX.* and on each
    /// --event-topic
    #[arg(long, value_name = "PREFIX", value_parser = topic_prefix, help_heading = CONNECTOR_HEADING)]
    topic_prefix: Option<String>,
    /// Topics that events are routed to; can be repeated [default without --topic-prefix: outbox.event.*]
    #[arg(
        long = "event-topic",
        value_name = "TOPIC",
        value_delimiter = ',',
        value_parser = topic,
        help_heading = CONNECTOR_HEADING
    )]
    event_topics: Vec<AclResource>,
    /// The connector's dead.letter.topic [default without --topic-prefix: outbox.dead-letter]
    #[arg(long, value_name = "TOPIC", value_parser = topic, help_heading = CONNECTOR_HEADING)]
    dead_letter_topic: Option<AclResource>,
    /// The connector's progress.topic.prefix
    #[arg(long, value_name = "PREFIX", default_value_t = KafkaOptions::default().progress_topic_prefix, help_heading = CONNECTOR_HEADING)]
    progress_topic_prefix: String,
    /// Allow only the progress topics and transactional ids of this PostgreSQL server, so that the user cannot disturb
    /// other servers' connectors. `SELECT system_identifier FROM pg_control_system()` shows it
    #[arg(long, value_name = "ID", allow_negative_numbers = true, value_parser = system_id, help_heading = CONNECTOR_HEADING)]
    system_id: Option<String>,
}

/// Operations on one resource.
type Entry<'a> = (AclResource, &'a [AclOperation]);

impl Permissions {
    pub(super) fn consumes_without_group(&self) -> bool {
        !self.consume.is_empty() && self.groups.is_empty()
    }

    /// Lets a consumer without `--group` use the group of this name.
    pub(in crate::cli) fn default_to_group(&mut self, name: &str) -> Result<()> {
        if self.consumes_without_group() {
            self.groups.push(resource(Group, name).map_err(anyhow::Error::msg)?);
        }
        Ok(())
    }

    /// The ACLs, sorted and without duplicates.
    pub(in crate::cli) fn acls(&self, principal: &str, permission: AclPermission) -> Result<Vec<Acl>> {
        let entries = if self.operations.is_empty() { self.roles(permission)? } else { self.single_operations()? };
        let every_host = ["*".to_owned()];
        let hosts = if self.hosts.is_empty() { &every_host[..] } else { &self.hosts };
        let mut acls = BTreeSet::new();
        for (resource, operations) in entries {
            for (operation, host) in operations.iter().flat_map(|one| hosts.iter().map(move |host| (one, host))) {
                let mut acl = Acl::allow(principal, *operation, resource.clone());
                (acl.permission, acl.host) = (permission, host.clone());
                acls.insert(acl);
            }
        }
        Ok(acls.into_iter().collect())
    }

    /// The sets of `kafka-acls --consumer` and `--producer`, and the connector's.
    fn roles(&self, permission: AclPermission) -> Result<Vec<Entry<'static>>> {
        ensure!(self.topics.is_empty() && !self.on_cluster, "--topic and --cluster need --operation");
        ensure!(self.groups.is_empty() || !self.consume.is_empty(), "--group needs --consume or --operation");
        let has_producer = self.transactional_ids.is_empty() || !self.produce.is_empty();
        ensure!(has_producer, "--transactional-id needs --produce or --operation");
        let roles: [(_, &[AclOperation]); 4] = [
            (&self.consume, &[Describe, Read]),
            (&self.groups, &[Read]),
            (&self.produce, &[Describe, Write, Create]),
            (&self.transactional_ids, &[Describe, Write]),
        ];
        let mut entries = Vec::new();
        for (resources, mut operations) in roles {
            if permission == AclPermission::Deny {
                // Consumers and producers both describe their topics, so denying that to one would stop the other.
                operations = operations.strip_prefix(&[Describe]).unwrap_or(operations);
            }
            entries.extend(resources.iter().map(|resource| (resource.clone(), operations)));
        }
        for topic in &self.dead_letters {
            // Commands use the states only if Alter shows that they may, which keeps denials out of the log.
            entries.push((topic.clone(), &[Read, Alter]));
            entries.push((named_after(topic, Topic, letters::state_topic), &[Read, Write, Create]));
            entries.push((named_after(topic, TransactionalId, letters::transactional_id), &[Write]));
            // A replay checks that its event is not undone.
            entries.push((AclResource::new(Topic, pillion_cdc::undone::TOPIC, AclPatternType::Literal), &[Read]));
        }
        if self.connector {
            ensure!(permission == AclPermission::Allow, "--connector cannot be denied; use --produce with its topics");
            entries.extend(self.names.entries()?);
        }
        Ok(entries)
    }

    fn single_operations(&self) -> Result<Vec<Entry<'_>>> {
        let named = self.topics.iter().chain(&self.groups).chain(&self.transactional_ids).cloned();
        let resources: Vec<_> = named.chain(self.on_cluster.then(AclResource::cluster)).collect();
        ensure!(
            !resources.is_empty(),
            "--operation needs a resource; add --topic, --group, --transactional-id or --cluster"
        );
        for kind in resources.iter().map(|resource| resource.resource_type) {
            let applicable = operations_of(kind);
            for operation in &self.operations {
                ensure!(
                    applicable.contains(operation),
                    "{} does not apply to a {} resource; use {}",
                    operation.name(),
                    kind.name(),
                    applicable.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", ")
                );
            }
        }
        Ok(resources.into_iter().map(|resource| (resource, self.operations.as_slice())).collect())
    }
}

impl ConnectorNames {
    /// The connector creates its topics and reads their settings, to refuse a row that a topic would reject and to warn
    /// about a progress topic that could lose its record. It reads the progress topic, and a table's topic to resynchronize
    /// it. It joins no group.
    fn entries(&self) -> Result<Vec<Entry<'static>>> {
        let prefix = |kind, name: String| AclResource::new(kind, name, AclPatternType::Prefixed);
        let (progress, system) = (&self.progress_topic_prefix, self.system_id.as_deref().unwrap_or_default());
        let is_prefix = !progress.is_empty() && progress.chars().all(is_topic_character);
        ensure!(is_prefix, "--progress-topic-prefix: expected the start of a topic name, without *");
        let literal = |name: String| AclResource::new(Topic, name, AclPatternType::Literal);
        let defaults = match &self.topic_prefix {
            Some(name) => {
                [Some(prefix(Topic, format!("{name}."))), Some(literal(format!("__debezium-heartbeat.{name}")))]
            }
            None => [
                self.event_topics.is_empty().then(|| prefix(Topic, "outbox.event.".to_owned())),
                self.dead_letter_topic.is_none().then(|| literal("outbox.dead-letter".to_owned())),
            ],
        };
        let written =
            self.event_topics.iter().chain(&self.dead_letter_topic).cloned().chain(defaults.into_iter().flatten());
        let mut entries: Vec<Entry<'_>> = written.map(|topic| (topic, &[Write, Create, DescribeConfigs][..])).collect();
        if let Some(name) = &self.topic_prefix {
            let tables = self.event_topics.iter().cloned().chain([prefix(Topic, format!("{name}."))]);
            entries.extend(tables.map(|topic| (topic, &[Read][..])));
        }
        entries.push((prefix(Topic, format!("{progress}{system}")), &[Read, Write, Create, DescribeConfigs]));
        entries.push((prefix(TransactionalId, format!("{TRANSACTIONAL_ID_PREFIX}{system}")), &[Write]));
        if self.system_id.is_some() {
            // The connector notices a replaced database server by the names of other servers' progress topics.
            entries.push((prefix(Topic, progress.clone()), &[Describe]));
        }
        if self.topic_prefix.is_none() {
            // An entry in this topic can name any connector's records, so a user who is confined to one server only reads it.
            let operations: &[_] =
                if self.system_id.is_some() { &[Read] } else { &[Read, Write, Create, DescribeConfigs] };
            entries.push((literal(pillion_cdc::undone::TOPIC.to_owned()), operations));
        }
        Ok(entries)
    }
}

/// The resources whose names are derived from those of `topic`, which may be a prefix or `*`.
fn named_after(topic: &AclResource, kind: AclResourceType, name: fn(&str) -> String) -> AclResource {
    match topic.name.as_str() {
        "*" => AclResource::new(kind, name(""), AclPatternType::Prefixed),
        start => AclResource::new(kind, name(start), topic.pattern_type),
    }
}

fn operations_of(kind: AclResourceType) -> &'static [AclOperation] {
    match kind {
        Group => &[All, Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        Cluster => &[All, Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
        TransactionalId => &[All, Write, Describe, TwoPhaseCommit],
        _ => &[All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
    }
}

/// A principal. A name gets the type `User`, unless it starts with a capitalized type such as `Group:`.
pub(in crate::cli) fn principal(text: &str) -> Result<String, &'static str> {
    let name = user::name(text)?;
    let is_type = |kind: &str| kind.starts_with(char::is_uppercase) && kind.chars().all(|c| c.is_ascii_alphabetic());
    let has_other_type = name == text.trim() && name.split_once(':').is_some_and(|(kind, _)| is_type(kind));
    if name != "*" && name.ends_with('*') {
        return Err("a user name cannot be a prefix; name one user, or * for all users");
    }
    Ok(if has_other_type { name } else { format!("User:{name}") })
}

/// A name, a prefix that ends with `*`, or `*` for every name.
fn resource(kind: AclResourceType, text: &str) -> Result<AclResource, &'static str> {
    let text = text.trim();
    match text.strip_suffix('*') {
        _ if text.is_empty() => Err("expected a name"),
        None | Some("") => Ok(AclResource::new(kind, text, AclPatternType::Literal)),
        Some(".") => Err("regular expressions are not supported; * alone stands for every name"),
        Some(prefix) => Ok(AclResource::new(kind, prefix, AclPatternType::Prefixed)),
    }
}

fn topic(text: &str) -> Result<AclResource, &'static str> {
    let topic = resource(Topic, text)?;
    let is_valid = text.trim() == "*" || topic.name.chars().all(is_topic_character);
    if is_valid { Ok(topic) } else { Err("expected letters, digits, '.', '_' and '-', and * only at the end") }
}

fn topic_prefix(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && text.chars().all(is_topic_character);
    is_valid.then(|| text.to_owned()).ok_or("expected letters, digits, '.', '_' and '-'")
}

fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

/// An operation as Kafka's API, its scripts or rpk spell it.
fn operation(text: &str) -> Result<AclOperation, String> {
    let plain = |name: &str| name.trim().replace(['_', '-'], "").to_ascii_lowercase();
    AclOperation::ALL.iter().copied().find(|known| plain(known.name()) == plain(text)).ok_or_else(|| {
        let names: Vec<_> =
            AclOperation::ALL.iter().map(|known| known.name().to_lowercase().replace('_', "-")).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// An address as Java prints it, because Kafka compares hosts as text.
fn host(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_range = |(address, bits): (&str, &str)| address.parse::<IpAddr>().is_ok() && bits.parse::<u8>().is_ok();
    match text.trim_matches(['[', ']']).parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(address.segments().map(|segment| format!("{segment:x}")).join(":")),
        Err(_) if text == "*" || text.split_once('/').is_some_and(is_range) => Ok(text.to_owned()),
        Err(_) => Err("expected an IP address or a range such as 10.0.0.0/8; ACLs do not match host names"),
    }
}

/// PostgreSQL's SQL functions show the identifier as a signed number, and the connector's names have it unsigned.
fn system_id(text: &str) -> Result<String, &'static str> {
    let id = text.trim().parse::<u64>().or_else(|_| text.trim().parse().map(i64::cast_unsigned));
    id.map(|id| id.to_string()).map_err(|_| "expected a number such as 7312345678901234567")
}

#[cfg(test)]
mod tests;
