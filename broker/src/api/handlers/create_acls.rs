//! CreateAcls (30), versions 1 to 3: adds the valid ACLs of a request together. Creating an existing ACL succeeds.

use pillion_wire::messages::create_acls::{AclCreation, AclCreationResult};
use pillion_wire::messages::{CreateAclsRequest, CreateAclsResponse};

use super::acl_requests::{authorizer, failed, invalid};
use super::blocking;
use super::config_resources::{Refusal, coded};
use crate::api::dispatch::{Call, Flow};
use crate::security::Operation;
use crate::security::authorizer::Acl;

/// Responds once the ACLs are durable and effective.
pub(crate) fn handle(call: Call, request: CreateAclsRequest) -> Flow {
    blocking(move || {
        let acls: Vec<_> = request.creations.into_iter().map(acl).collect();
        let result = |outcome| {
            let (error_code, error_message) = coded(outcome);
            AclCreationResult { error_code, error_message }
        };
        let results = create(&call, &acls).into_iter().map(result).collect();
        call.answer(&CreateAclsResponse { throttle_time_ms: 0, results });
    })
}

fn create(call: &Call, acls: &[Acl]) -> Vec<Result<(), Refusal>> {
    let authorizer = match authorizer(call, Operation::Alter) {
        Ok(authorizer) => authorizer,
        Err(refusal) => return vec![Err(refusal); acls.len()],
    };
    let valid = || acls.iter().filter(|acl| acl.validate().is_ok());
    let created = authorizer.create(&call.broker.catalogue, valid().cloned()).map_err(|error| failed(&error));
    if created.is_ok() {
        tracing::info!(user = ?call.session.principal.name(), acls = valid().count(), "created ACLs");
    }
    acls.iter().map(|acl| acl.validate().map_err(invalid).and_then(|()| created.clone())).collect()
}

fn acl(creation: AclCreation) -> Acl {
    Acl {
        resource_type: creation.resource_type,
        pattern_type: creation.resource_pattern_type,
        name: creation.resource_name,
        principal: creation.principal,
        host: creation.host,
        operation: creation.operation,
        permission: creation.permission_type,
    }
}
