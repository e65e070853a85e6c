//! AlterClientQuotas (49), versions 0 to 1: sets and removes quotas.
//!
//! An entity with an invalid change is left as it is, and the other entities are changed together. An
//! entity that is listed twice is refused once, as in Kafka.

use std::collections::{BTreeMap, BTreeSet};

use pillion_wire::messages::alter_client_quotas::{EntryData, EntryResult};
use pillion_wire::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use super::acl_requests::{failed, invalid};
use super::blocking;
use super::config_resources::{Refusal, coded, named_once};
use crate::api::dispatch::{Call, Flow};
use crate::security::quotas::{Entity, Values};
use crate::security::{Operation, Resource};

/// Responds once the quotas are durable and effective.
pub(crate) fn handle(call: Call, request: AlterClientQuotasRequest) -> Flow {
    blocking(move || {
        let outcomes = match call.authorize(Operation::AlterConfigs, Resource::Cluster) {
            Ok(()) => alter(&call, &request),
            Err(denied) => vec![Err(denied.into()); request.entries.len()],
        };
        let result = |(entry, outcome): (EntryData, _)| {
            let (error_code, error_message) = coded(outcome);
            EntryResult { error_code, error_message, entity: entry.entity }
        };
        let mut seen = BTreeSet::new();
        let is_first = |(entry, _): &(EntryData, _)| parse(entry).ok().is_none_or(|entity| seen.insert(entity));
        let entries = request.entries.into_iter().zip(outcomes).filter(is_first).map(result).collect();
        call.answer(&AlterClientQuotasResponse { throttle_time_ms: 0, entries });
    })
}

fn alter(call: &Call, request: &AlterClientQuotasRequest) -> Vec<Result<(), Refusal>> {
    let entities: Vec<_> = request.entries.iter().map(parse).collect();
    let mut times_listed = BTreeMap::<&Entity, usize>::new();
    entities.iter().flatten().for_each(|entity| *times_listed.entry(entity).or_default() += 1);
    let check = |index: usize| {
        let (entity, entry) = (entities[index].as_ref().map_err(|reason| invalid(reason))?, &request.entries[index]);
        if times_listed[entity] > 1 {
            return Err(invalid("the entity is listed more than once in the request"));
        }
        named_once(entry.ops.iter().map(|op| op.key.as_str()))?;
        changed(entity, entry, Values::default()).map_err(invalid)?;
        Ok((index, entity))
    };
    let checked: Vec<_> = (0..entities.len()).map(check).collect();
    let valid = checked.iter().flatten().copied().filter(|_| !request.validate_only);
    let change = |index: usize, entity: &Entity, old| changed(entity, &request.entries[index], old).unwrap_or(old);
    let stored = call.broker.quotas.alter(&call.broker.catalogue, valid, change).map_err(|error| failed(&error));
    checked.into_iter().map(|checked| checked.and_then(|_| stored.clone())).collect()
}

fn parse(entry: &EntryData) -> Result<Entity, &'static str> {
    Entity::parse(entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref())))
}

fn changed(entity: &Entity, entry: &EntryData, mut values: Values) -> Result<Values, &'static str> {
    entry.ops.iter().try_for_each(|op| values.set(entity, &op.key, (!op.remove).then_some(op.value)))?;
    Ok(values)
}
