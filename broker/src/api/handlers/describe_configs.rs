//! DescribeConfigs (32), versions 1 to 4: settings of topics, groups and this broker, with sources and documentation.
//!
//! A broker without a name stands for what was set for every broker while they run. Clients' metrics have no
//! settings here.

mod broker_settings;
mod inherited;

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use pillion_wire::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use broker_settings::BrokerSettings;
pub(crate) use inherited::Inherited;

use super::config_resources::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, Refusal, TOPIC, authorize, check_node};
use super::{broker_loggers, off_the_loop, waiting};
use crate::api::dispatch::{Call, Flow};
use crate::api::network::Responder;
use crate::config::Layer;
use crate::config::group::{GROUP_CONFIG_KEYS, GroupConfigKey};
use crate::security::{Access, Operation};
use crate::state::BrokerState;
use crate::storage::names::check_topic_name;

const SOURCE_TOPIC: i8 = 1;
const SOURCE_GROUP: i8 = 8;

/// Resources that are described inline: each is some kilobytes.
const INLINE_MAX: usize = 8;

/// Answers, off the event loop when it is much.
pub(crate) fn handle(call: Call, request: DescribeConfigsRequest) -> Flow {
    let access = call.access();
    if request.resources.len() > INLINE_MAX {
        return waiting(async move {
            let resources = Arc::clone(&call.resources);
            let _permit = resources.accounts.large_responses.acquire().await;
            off_the_loop(move || describe_all(&call.broker, &access, &request, call.responder)).await;
        });
    }
    describe_all(&call.broker, &access, &request, call.responder);
    Flow::Done
}

fn describe_all(broker: &BrokerState, access: &Access, request: &DescribeConfigsRequest, responder: Responder) {
    let inherited = LazyCell::new(|| Inherited::all(broker));
    let describe = |resource: &DescribeConfigsResource| {
        let authorized = authorize(access, Operation::DescribeConfigs, resource.resource_type, &resource.resource_name);
        let described = authorized.and_then(|()| match resource.resource_type {
            TOPIC => topic(broker, &resource.resource_name, &inherited),
            _ => other(broker, resource),
        });
        let (configs, error) = match described {
            Ok(configs) => (configs, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let (code, message) = error.map_or((ErrorCode::None, None), |(code, message)| (code, Some(message)));
        let keys = resource.configuration_keys.as_ref();
        let wanted = configs.into_iter().filter(|config| keys.is_none_or(|keys| keys.contains(&config.name)));
        DescribeConfigsResult {
            error_code: code.code(),
            error_message: message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs: wanted.map(|config| as_asked(config, request)).collect(),
        }
    };
    // What is named again is not told again: an answer would be a thousand times its question.
    let mut seen = HashSet::new();
    let resources = request.resources.iter();
    let resources = resources.filter(|resource| seen.insert((resource.resource_type, &resource.resource_name)));
    responder.answer_array::<DescribeConfigsResponse, _>(resources.map(describe));
}

/// Leaves out what was not asked for.
fn as_asked(config: DescribeConfigsResourceResult, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        synonyms: if request.include_synonyms { config.synonyms } else { Vec::new() },
        documentation: config.documentation.filter(|_| request.include_documentation),
        ..config
    }
}

type Described = Result<Vec<DescribeConfigsResourceResult>, Refusal>;

fn other(broker: &BrokerState, resource: &DescribeConfigsResource) -> Described {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        BROKER if name.is_empty() => Ok(BrokerSettings::of(broker).describe_for_every_broker()),
        BROKER => check_node(broker, name).map(|()| BrokerSettings::of(broker).describe()),
        BROKER_LOGGER => broker_loggers::describe(broker, name),
        GROUP if !name.is_empty() => Ok(group(broker, name)),
        CLIENT_METRICS if !name.is_empty() => Ok(Vec::new()),
        GROUP | CLIENT_METRICS => Err((ErrorCode::InvalidRequest, "the resource name must not be empty".to_owned())),
        other => Err((ErrorCode::InvalidRequest, format!("unknown resource type {other}"))),
    }
}

fn topic(broker: &BrokerState, name: &str, inherited: &[Inherited]) -> Described {
    check_topic_name(name).map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    let Some(topic) = broker.topics.by_name(name) else {
        return Err((ErrorCode::UnknownTopicOrPartition, "topic does not exist".to_owned()));
    };
    let describe = |inherited: &Inherited| {
        let key = inherited.key;
        let set = topic.config.entries().get(key.name);
        let own = set.map(|value| synonym(key.name, value.clone(), SOURCE_TOPIC));
        DescribeConfigsResourceResult {
            name: key.name.to_owned(),
            config_source: if set.is_some() { SOURCE_TOPIC } else { inherited.source() },
            value: Some(inherited.effective(set)),
            synonyms: own.into_iter().chain(inherited.synonyms.iter().cloned()).collect(),
            config_type: key.kind as i8,
            documentation: Some(key.documentation.to_owned()),
            ..DescribeConfigsResourceResult::default()
        }
    };
    Ok(inherited.iter().map(describe).collect())
}

fn group(broker: &BrokerState, group_id: &str) -> Vec<DescribeConfigsResourceResult> {
    let config = broker.group_configs.get(group_id);
    let describe = |key: &GroupConfigKey| {
        let own = config.entries().get(key.name).map(|value| synonym(key.name, value.clone(), SOURCE_GROUP));
        let broker_key = key.broker_key();
        let layer = if broker.config.given.contains(broker_key.as_str()) { Layer::Start } else { Layer::BuiltIn };
        let inherited_from = if crate::config::setting(&broker_key).is_some() { &broker_key } else { key.name };
        let inherited = synonym(inherited_from, key.default_value(&broker.config), source(layer));
        let effective = own.as_ref().unwrap_or(&inherited);
        DescribeConfigsResourceResult {
            name: key.name.to_owned(),
            value: effective.value.clone(),
            config_source: effective.source,
            synonyms: own.into_iter().chain([inherited]).collect(),
            config_type: key.kind as i8,
            documentation: Some(key.documentation.to_owned()),
            ..DescribeConfigsResourceResult::default()
        }
    };
    GROUP_CONFIG_KEYS.iter().map(describe).collect()
}

fn synonym(name: &str, value: String, source: i8) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym { name: name.to_owned(), value: Some(value), source }
}

/// A layer's number in answers.
fn source(layer: Layer) -> i8 {
    match layer {
        Layer::ThisBroker => 2,
        Layer::EveryBroker => 3,
        Layer::Start => 4,
        Layer::BuiltIn => 5,
    }
}
