//! What AlterConfigs and IncrementalAlterConfigs share: whose settings a request means, and what is refused.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use pillion_wire::ErrorCode;

use crate::config::group::{GroupConfig, check_dead_letter_topic};
use crate::config::topic::{ConfigChange, TopicConfig, TopicConfigError};
use crate::config::{DynamicConfigError, Scope, SettingsInForce};
use crate::coordinator::groups::limits::TEXT_BYTES_MAX;
use crate::metadata::catalogue::GroupConfigChangeError;
use crate::security::{self, Access, Operation};
use crate::state::{BrokerState, SettingsChangeError};
use crate::storage::in_words;
use crate::storage::names::check_topic_name;

/// A topic's settings.
pub(super) const TOPIC: i8 = 2;
/// A broker's settings, or with no name those of every broker.
pub(super) const BROKER: i8 = 4;
/// What a broker logs.
pub(super) const BROKER_LOGGER: i8 = 8;
/// A subscription to clients' metrics, of which there are none.
pub(super) const CLIENT_METRICS: i8 = 16;
/// A group's settings.
pub(super) const GROUP: i8 = 32;
/// A resource, or a setting, that is not changed.
pub(super) type Refusal = (ErrorCode, String);

/// Whose settings are changed.
pub(super) enum Resource<'a> {
    /// This topic's, if it exists.
    Topic(&'a str),
    /// The broker's.
    Broker(Scope),
    /// Those of another member, which forwarded the request to the leader.
    Member(i32),
    /// This group's, whether or not it exists.
    Group(&'a str),
}

/// Authorizes DescribeConfigs or AlterConfigs on a resource. An unknown type is left to be refused as invalid.
pub(super) fn authorize(access: &Access, operation: Operation, resource_type: i8, name: &str) -> Result<(), Refusal> {
    let resource = match resource_type {
        TOPIC => security::Resource::Topic(name),
        GROUP => security::Resource::Group(name),
        BROKER | BROKER_LOGGER | CLIENT_METRICS => security::Resource::Cluster,
        _ => return Ok(()),
    };
    Ok(access.authorize(operation, resource)?)
}

/// What a resource stands for; refused where nothing of it can be changed. `names` are the settings to be changed.
pub(super) fn resource_of<'a>(
    broker: &BrokerState,
    resource_type: i8,
    name: &'a str,
    names: &[&str],
) -> Result<Resource<'a>, Refusal> {
    named_once(names.iter().copied())?;
    match resource_type {
        TOPIC if name.is_empty() => invalid("default topic configs are not supported. Specify a topic name".to_owned()),
        TOPIC => match check_topic_name(name) {
            Ok(()) => Ok(Resource::Topic(name)),
            Err(error) => Err((ErrorCode::InvalidTopicException, error.to_string())),
        },
        BROKER if name.is_empty() => Ok(Resource::Broker(Scope::EveryBroker)),
        BROKER => match other_member(broker, name) {
            Some(node_id) => Ok(Resource::Member(node_id)),
            None => check_node(broker, name).map(|()| Resource::Broker(Scope::ThisBroker)),
        },
        CLIENT_METRICS => invalid("client metrics are not supported".to_owned()),
        GROUP if (1..=TEXT_BYTES_MAX).contains(&name.len()) => Ok(Resource::Group(name)),
        GROUP => invalid(format!("a group id must have 1 to {TEXT_BYTES_MAX} bytes")),
        other => invalid(format!("unknown resource type {other}")),
    }
}

fn other_member(broker: &BrokerState, name: &str) -> Option<i32> {
    let view = broker.cluster.as_ref()?.view();
    let node_id = name.parse().ok().filter(|node_id| *node_id != broker.config.node_id)?;
    view.members.iter().any(|member| member.node_id == node_id).then_some(node_id)
}

/// Refuses a setting that is named more than once: which change would hold?
pub(super) fn named_once<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), Refusal> {
    let mut seen = HashSet::new();
    for name in names {
        if !seen.insert(name) {
            return invalid(format!("{name} is listed more than once"));
        }
    }
    Ok(())
}

/// Refuses the name of another node.
pub(super) fn check_node(broker: &BrokerState, name: &str) -> Result<(), Refusal> {
    let node_id = broker.config.node_id;
    match name.parse::<i32>() {
        Ok(named) if named == node_id => Ok(()),
        Ok(named) => invalid(format!("this is node {node_id}, not {named}")),
        Err(_) => invalid(format!("the name of a broker resource must be a numeric node id, not {name}")),
    }
}

fn invalid<T>(message: String) -> Result<T, Refusal> {
    Err((ErrorCode::InvalidRequest, message))
}

/// Changes a topic's settings.
pub(super) fn alter_topic(
    broker: &BrokerState,
    name: &str,
    validate_only: bool,
    change: impl FnOnce(&TopicConfig) -> Result<TopicConfig, TopicConfigError>,
) -> Result<(), Refusal> {
    broker.alter_topic(name, validate_only, change).map_err(|error| {
        let code = ErrorCode::from(&error);
        if code == ErrorCode::KafkaStorageError {
            tracing::warn!(topic = name, error = in_words(&error), "cannot change a topic's settings");
        }
        (code, in_words(&error))
    })
}

/// Changes the broker's settings.
pub(super) fn alter_broker(
    broker: &BrokerState,
    scope: Scope,
    validate_only: bool,
    change: impl FnOnce(&SettingsInForce) -> Result<SettingsInForce, DynamicConfigError>,
) -> Result<(), Refusal> {
    broker.alter_settings(scope, validate_only, change).map_err(|error| settings_refusal(&error))
}

/// Stores the settings of another member, which applies them once it has copied the record.
pub(super) fn alter_member(
    broker: &BrokerState,
    node_id: i32,
    validate_only: bool,
    change: impl FnOnce(&SettingsInForce) -> Result<SettingsInForce, DynamicConfigError>,
) -> Result<(), Refusal> {
    let store = || -> Result<(), SettingsChangeError> {
        let _one_at_a_time = broker.hold_changes();
        let stored = |node_id| broker.catalogue.broker_config(node_id);
        let settings = change(&SettingsInForce::new(broker.config.clone(), stored(None)?, stored(Some(node_id))?))?;
        if !validate_only {
            let entries = settings.entries(Scope::ThisBroker).iter().map(|(key, value)| (*key, value.as_str()));
            broker.catalogue.put_broker_config(Some(node_id), entries)?;
        }
        Ok(())
    };
    store().map_err(|error| settings_refusal(&error))
}

fn settings_refusal(error: &SettingsChangeError) -> Refusal {
    let code = ErrorCode::from(error);
    if code == ErrorCode::KafkaStorageError {
        tracing::warn!(error = in_words(error), "cannot change the broker's settings");
    }
    (code, in_words(error))
}

/// Changes a group's settings, or with `replaces` sets all of them.
///
/// The broker writes dead letters with its own authority, so whoever directs them to a topic must be allowed to write
/// to it. That user is stored too, because the group may later consume a topic that the user may not read.
pub(super) fn alter_group<'a>(
    (broker, access): (&BrokerState, &Access),
    group_id: &str,
    (changes, replaces): (impl IntoIterator<Item = (&'a str, ConfigChange)>, bool),
    validate_only: bool,
) -> Result<(), Refusal> {
    let settings = broker.settings.in_force();
    let change = |old: &GroupConfig| {
        let empty = GroupConfig::load([], settings.config());
        let new = if replaces { &empty } else { old }.changed(changes, settings.config());
        let new = new.map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))?;
        let dead_letters =
            |config: &GroupConfig| (config.share.dead_letter_topic.clone(), config.share.copies_dead_letters);
        if let Some(topic) = new.share.dead_letter_topic.as_ref().filter(|_| dead_letters(&new) != dead_letters(old)) {
            check_topic_name(topic).map_err(|error| (ErrorCode::InvalidConfig, format!("the dead-letter {error}")))?;
            check_dead_letter_topic(topic, settings.config())
                .map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))?;
            access.authorize(Operation::Write, security::Resource::Topic(topic))?;
            return Ok(new.with_dead_letter_author(access.restricted_user()));
        }
        Ok(new.with_dead_letter_author(old.dead_letter_author()))
    };
    broker.group_configs.alter(&broker.catalogue, group_id, validate_only, change).map_err(|error| match error {
        GroupConfigChangeError::Refused(refusal) => refusal,
        GroupConfigChangeError::Full => (ErrorCode::PolicyViolation, error.to_string()),
        GroupConfigChangeError::Catalogue(ref cause) if cause.is_not_leader() => {
            (ErrorCode::NotController, in_words(&error))
        }
        GroupConfigChangeError::Catalogue(_) => {
            tracing::warn!(error = in_words(&error), "cannot change a group's settings");
            (ErrorCode::KafkaStorageError, in_words(&error))
        }
    })
}

/// A setting without the value it needs.
pub(super) fn null_value(name: &str) -> Refusal {
    (ErrorCode::InvalidRequest, format!("{name} needs a value"))
}

/// How often each thing is named.
pub(super) fn times_named<K: Hash + Eq>(keys: impl Iterator<Item = K>) -> HashMap<K, usize> {
    let mut times = HashMap::new();
    keys.for_each(|key| *times.entry(key).or_default() += 1);
    times
}

/// Refuses what is named more than once: which change would hold?
pub(super) fn once<K: Hash + Eq>(named: &HashMap<K, usize>, key: &K) -> Result<(), Refusal> {
    match named.get(key) {
        Some(times) if *times > 1 => invalid("listed more than once in the request".to_owned()),
        _ => Ok(()),
    }
}

/// An outcome as responses have it.
pub(super) fn coded(outcome: Result<(), Refusal>) -> (i16, Option<String>) {
    match outcome {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((code, message)) => (code.code(), Some(message)),
    }
}
