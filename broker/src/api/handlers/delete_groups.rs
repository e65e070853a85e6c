//! DeleteGroups (42), versions 0 to 3: empty groups go, with all they have committed.
//!
//! Each group has a result of its own, given once its deletion is durable: NON_EMPTY_GROUP while it has members,
//! GROUP_ID_NOT_FOUND for one that does not exist. A group named twice is deleted and answered once, as in Kafka; messages
//! (version 3) are left out, as there.

use std::sync::Arc;

use pillion_wire::ErrorCode;
use pillion_wire::messages::delete_groups::DeletableGroupResult;
use pillion_wire::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use super::gathering::Gathering;
use crate::api::dispatch::{Call, Flow};
use crate::api::replica_set::writable;
use crate::coordinator::groups::action::Answer;
use crate::coordinator::groups::coordinator::HostedShard;
use crate::security::{Operation, Resource};
use crate::state::BrokerState;
use crate::storage::{in_words, losses};

/// Asks each group's shard, and answers when all have.
pub(crate) fn handle(call: Call, request: DeleteGroupsRequest) -> Flow {
    let mut seen = std::collections::HashSet::new();
    let group_ids: Vec<Arc<str>> = request.groups_names.into_iter().map(Arc::from).collect();
    let group_ids: Vec<Arc<str>> = group_ids.into_iter().filter(|group_id| seen.insert(Arc::clone(group_id))).collect();
    let access = call.access();
    let responder = call.responder;
    let broker = Arc::downgrade(&call.broker);
    let runtime = tokio::runtime::Handle::current();
    let gathering = Arc::new(Gathering::new(group_ids.len(), move |mut results: Vec<DeletableGroupResult>| {
        runtime.spawn_blocking(move || {
            if let Some(broker) = broker.upgrade() {
                results.iter_mut().for_each(|result| release_topics(&broker, result));
                forget_losses(&broker, &results);
            }
            responder.answer(&DeleteGroupsResponse { throttle_time_ms: 0, results });
        });
    }));
    for (position, group_id) in group_ids.into_iter().enumerate() {
        let (gathering, named) = (Arc::clone(&gathering), Arc::clone(&group_id));
        let put = move |error: ErrorCode| {
            let (group_id, error_code) = (named.to_string(), error.code());
            gathering.put(position, DeletableGroupResult { group_id, error_code, error_message: None });
        };
        let authorized = access.authorize(Operation::Delete, Resource::Group(&group_id));
        match authorized
            .map_err(ErrorCode::from)
            .and_then(|()| writable(&call.broker, call.broker.groups.shard(&group_id)))
        {
            Ok(shard) => delete(&call.broker, shard, group_id, put),
            Err(error) => put(error),
        }
    }
    Flow::Done
}

/// Ends a permanent reader's hold on its topics. It may have had no offsets, and so no group. Blocks.
fn release_topics(broker: &BrokerState, result: &mut DeletableGroupResult) {
    let is_gone = [ErrorCode::None.code(), ErrorCode::GroupIdNotFound.code()].contains(&result.error_code);
    if !is_gone || broker.group_configs.get(&result.group_id).retained_pattern().is_none() {
        return;
    }
    result.error_code = match broker.set_retained_topics(&result.group_id, None) {
        Ok(()) => ErrorCode::None.code(),
        Err(error) => {
            tracing::warn!(
                group = result.group_id,
                error = in_words(&error),
                "cannot release a deleted group's topics"
            );
            ErrorCode::CoordinatorNotAvailable.code()
        }
    };
}

/// Ends the warnings about records that the deleted groups had not read. Blocks.
fn forget_losses(broker: &BrokerState, results: &[DeletableGroupResult]) {
    let is_deleted = |group: &str| results.iter().any(|it| it.error_code == 0 && it.group_id == group);
    if let Err(error) = losses::forget_groups(broker.partitions.disk(), broker.data_directory(), is_deleted) {
        tracing::warn!(%error, "cannot remove the losses of deleted groups, so they stay on the list of problems");
    }
}

/// A share group is deleted in two steps: the state of its partitions, then the group.
fn delete(
    broker: &Arc<BrokerState>,
    shard: &Arc<HostedShard>,
    group_id: Arc<str>,
    put: impl FnOnce(ErrorCode) + Send + 'static,
) {
    let finish = move |outcome: Result<Answer, ErrorCode>| match outcome {
        Ok(Answer::DeleteGroup(error)) | Err(error) => put(error),
        // Without its part the request has no answer: there is nothing true to say.
        Ok(_) => tracing::error!("DeleteGroups was answered as another request"),
    };
    let (broker, hosted, id) = (Arc::clone(broker), Arc::clone(shard), Arc::clone(&group_id));
    let reply = move |outcome| {
        if outcome != Ok(Answer::DeleteShareState) {
            return finish(outcome);
        }
        let group_id = Arc::clone(&id);
        let done = move |deleted| {
            hosted.request(Box::new(finish), |core, waiter, _, actions| {
                core.share_state_deleted(&group_id, deleted, waiter, actions)
            });
        };
        broker.shares.delete_group(&id, Box::new(done));
    };
    shard.delete_group(&group_id, Box::new(reply));
}
