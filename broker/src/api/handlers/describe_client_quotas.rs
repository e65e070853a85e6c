//! DescribeClientQuotas (48), versions 0 to 1: the entities that a filter matches, with their quotas.
//!
//! Filters are checked as Kafka checks them, so that a wrong one is not taken for an empty answer.

use std::collections::HashSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_client_quotas::{ComponentData, EntityData, EntryData, ValueData};
use pillion_wire::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use super::{off_the_loop, waiting};
use crate::api::dispatch::{Call, Flow};
use crate::security::quotas::{ENTITY_TYPES, Entity, Name, Values};
use crate::security::{Operation, Resource};

const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;
const ADDRESS: &str = "ip";

/// Responds from a blocking thread, because there can be many entities.
pub(crate) fn handle(call: Call, request: DescribeClientQuotasRequest) -> Flow {
    let authorized = call.authorize(Operation::DescribeConfigs, Resource::Cluster).map_err(Into::into);
    if let Err((code, message)) = authorized.and_then(|()| check(&request.components)) {
        let (error_code, error_message) = (code.code(), Some(message));
        return call.answer(&DescribeClientQuotasResponse {
            throttle_time_ms: 0,
            error_code,
            error_message,
            entries: None,
        });
    }
    waiting(async move {
        let resources = Arc::clone(&call.resources);
        let _permit = resources.accounts.large_responses.acquire().await;
        off_the_loop(move || {
            let table = call.broker.quotas.snapshot();
            let entries = table.iter().filter(|(entity, _)| matches(&request, entity)).map(entry).collect();
            call.answer(&DescribeClientQuotasResponse { entries: Some(entries), ..Default::default() });
        })
        .await;
    })
}

/// A strict filter matches only entities that have no other types than those that it names.
fn matches(filter: &DescribeClientQuotasRequest, entity: &Entity) -> bool {
    entity.0.iter().enumerate().all(|(place, name)| {
        match filter.components.iter().find(|component| component.entity_type == ENTITY_TYPES[place]) {
            Some(component) if component.match_type == ANY => *name != Name::Absent,
            Some(component) => *name == Name::new(place, component.r#match.as_deref()),
            None => !filter.strict || *name == Name::Absent,
        }
    })
}

fn entry((entity, values): &(Entity, Values)) -> EntryData {
    let part = |(entity_type, name): (&str, Option<&str>)| EntityData {
        entity_type: entity_type.to_owned(),
        entity_name: name.map(str::to_owned),
    };
    let values = values.entries().map(|(key, value)| ValueData { key: key.to_owned(), value });
    EntryData { entity: entity.parts().map(part).collect(), values: values.collect() }
}

fn check(components: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, message));
    let mut types = HashSet::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if entity_type.is_empty() {
            return invalid("the entity type is empty".to_owned());
        }
        if !types.insert(entity_type) {
            return invalid(format!("entity type {entity_type} is listed more than once"));
        }
        match (component.match_type, &component.r#match) {
            (EXACT, None) => return invalid("an exact match needs a name".to_owned()),
            (DEFAULT | ANY, Some(_)) => return invalid("a name is only allowed with an exact match".to_owned()),
            (EXACT | DEFAULT | ANY, _) => {}
            (other, _) => return invalid(format!("unknown match type {other}")),
        }
        if !ENTITY_TYPES.contains(&entity_type) {
            return Err((ErrorCode::UnsupportedVersion, format!("unknown entity type {entity_type}")));
        }
    }
    if types.contains(ADDRESS) && types.len() > 1 {
        return invalid("the ip entity type cannot be combined with other entity types".to_owned());
    }
    Ok(())
}
