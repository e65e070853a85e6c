//! ListPartitionReassignments (46), version 0: there are none, because every node has every partition.

use pillion_wire::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use super::config_resources::coded;
use crate::api::dispatch::{Call, Flow};
use crate::security::{Operation, Resource};

/// Answers.
pub(crate) fn handle(call: Call, _request: ListPartitionReassignmentsRequest) -> Flow {
    let (error_code, error_message) = coded(call.authorize(Operation::Describe, Resource::Cluster).map_err(Into::into));
    call.answer(&ListPartitionReassignmentsResponse { error_code, error_message, ..Default::default() })
}
