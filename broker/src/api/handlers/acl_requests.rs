//! The checks and errors that the ACL and quota APIs share.

use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::config_resources::Refusal;
use crate::api::dispatch::Call;
use crate::security::authorizer::Authorizer;
use crate::security::{ChangeError, Operation, Resource};
use crate::storage::in_words;

/// The authorizer, if there is one and the client may perform the operation on the cluster.
pub(super) fn authorizer(call: &Call, operation: Operation) -> Result<&Arc<Authorizer>, Refusal> {
    call.authorize(operation, Resource::Cluster)?;
    call.broker.authorizer.as_ref().ok_or_else(|| {
        let message = "no authorizer is configured, so every client is allowed every operation";
        (ErrorCode::SecurityDisabled, message.to_owned())
    })
}

pub(super) fn invalid(reason: &str) -> Refusal {
    (ErrorCode::InvalidRequest, reason.to_owned())
}

/// Logs a change that failed, and returns its error for the response.
pub(super) fn failed(error: &ChangeError) -> Refusal {
    let message = in_words(error);
    tracing::warn!(error = message, "cannot change ACLs or quotas");
    (error.into(), message)
}
