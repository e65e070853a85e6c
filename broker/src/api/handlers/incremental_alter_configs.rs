//! IncrementalAlterConfigs (44), versions 0 to 1: changes single settings of topics, brokers and groups, and no others.
//!
//! A setting is set, deleted, or, if it is a list, appended to or subtracted from (KIP-339). The levels of a broker's
//! loggers are changed here too (KIP-412).

use pillion_wire::ErrorCode;
use pillion_wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig,
};
use pillion_wire::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::config_resources::{
    BROKER_LOGGER, GROUP, Refusal, Resource, alter_broker, alter_group, alter_member, alter_topic, authorize, coded,
    null_value, once, resource_of, times_named,
};
use super::{blocking, broker_loggers};
use crate::api::dispatch::{Call, Flow, forwarding};
use crate::config::Scope;
use crate::config::group::RETAINED_TOPICS;
use crate::config::topic::ConfigChange;
use crate::security::Operation;
use crate::storage::losses::SUBSCRIPTION;

/// Changes the settings and answers once that is durable.
pub(crate) fn handle(call: Call, request: IncrementalAlterConfigsRequest) -> Flow {
    // Log levels belong to the process. Clients change them in requests of their own.
    if call.may_forward() && request.resources.iter().any(|resource| resource.resource_type != BROKER_LOGGER) {
        return forwarding::write(call);
    }
    blocking(move || {
        let named = times_named(request.resources.iter().map(|one| (one.resource_type, one.resource_name.clone())));
        let answer = |resource: AlterConfigsResource| {
            let key = (resource.resource_type, resource.resource_name.clone());
            let outcome = once(&named, &key)
                .and_then(|()| authorize_change(&call, &resource))
                .and_then(|()| alter(&call, &resource, request.validate_only));
            let (error_code, error_message) = coded(outcome);
            let (resource_type, resource_name) = key;
            AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
        };
        let responses = request.resources.into_iter().map(answer).collect();
        call.answer(&IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses });
    })
}

/// A subscription names its topics with the same right with which it commits its offsets.
fn authorize_change(call: &Call, resource: &AlterConfigsResource) -> Result<(), Refusal> {
    let AlterConfigsResource { resource_type, resource_name, configs } = resource;
    let check = |operation| authorize(&call.access(), operation, *resource_type, resource_name);
    let names_topics = *resource_type == GROUP
        && resource_name.starts_with(SUBSCRIPTION)
        && configs.iter().all(|config| config.name == RETAINED_TOPICS);
    if names_topics && check(Operation::Read).is_ok() { Ok(()) } else { check(Operation::AlterConfigs) }
}

fn alter(call: &Call, resource: &AlterConfigsResource, validate_only: bool) -> Result<(), Refusal> {
    let broker = &*call.broker;
    if resource.resource_type == BROKER_LOGGER {
        return broker_loggers::alter(broker, &resource.resource_name, &resource.configs, validate_only);
    }
    let names: Vec<_> = resource.configs.iter().map(|config| config.name.as_str()).collect();
    let resource_of = resource_of(broker, resource.resource_type, &resource.resource_name, &names)?;
    let changes = resource.configs.iter().map(change).collect::<Result<Vec<_>, Refusal>>()?;
    match resource_of {
        Resource::Topic(topic) => {
            let defaults = broker.topic_defaults();
            alter_topic(broker, topic, validate_only, |config| config.changed(changes, &defaults))
        }
        Resource::Group(group) => alter_group((broker, &call.access()), group, (changes, false), validate_only),
        Resource::Member(node_id) => {
            alter_member(broker, node_id, validate_only, |settings| settings.changed(Scope::ThisBroker, changes))
        }
        Resource::Broker(scope) => {
            alter_broker(broker, scope, validate_only, |settings| settings.changed(scope, changes))
        }
    }
}

fn change(config: &AlterableConfig) -> Result<(&str, ConfigChange), Refusal> {
    let value = || config.value.clone().ok_or_else(|| null_value(&config.name));
    let change = match config.config_operation {
        0 => ConfigChange::Set(value()?),
        1 => ConfigChange::Delete,
        2 => ConfigChange::Append(value()?),
        3 => ConfigChange::Subtract(value()?),
        other => return Err((ErrorCode::InvalidRequest, format!("unknown operation {other} for {}", config.name))),
    };
    Ok((&config.name, change))
}
