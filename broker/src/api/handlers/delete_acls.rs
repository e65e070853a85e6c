//! DeleteAcls (31), versions 1 to 3: deletes the ACLs that the request's filters match, all together.

use pillion_wire::messages::delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use pillion_wire::messages::{DeleteAclsRequest, DeleteAclsResponse};

use super::acl_requests::{authorizer, failed, invalid};
use super::blocking;
use super::config_resources::{Refusal, coded};
use crate::api::dispatch::{Call, Flow};
use crate::security::Operation;
use crate::security::authorizer::{Acl, AclFilter};

/// Responds once the deletion is durable and effective.
pub(crate) fn handle(call: Call, request: DeleteAclsRequest) -> Flow {
    blocking(move || {
        let filters: Vec<_> = request.filters.into_iter().map(filter).collect();
        let filter_results = match delete(&call, &filters) {
            Ok(matches) => filters
                .iter()
                .zip(matches)
                .map(|(filter, acls)| result(filter.validate().map_err(invalid), acls))
                .collect(),
            Err(refusal) => vec![result(Err(refusal), Vec::new()); filters.len()],
        };
        call.answer(&DeleteAclsResponse { throttle_time_ms: 0, filter_results });
    })
}

fn delete(call: &Call, filters: &[AclFilter]) -> Result<Vec<Vec<Acl>>, Refusal> {
    let matches =
        authorizer(call, Operation::Alter)?.delete(&call.broker.catalogue, filters).map_err(|error| failed(&error))?;
    tracing::info!(user = ?call.session.principal.name(), acls = matches.iter().flatten().count(), "deleted ACLs");
    Ok(matches)
}

fn filter(filter: DeleteAclsFilter) -> AclFilter {
    AclFilter {
        resource_type: filter.resource_type_filter,
        pattern_type: filter.pattern_type_filter,
        name: filter.resource_name_filter,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: filter.operation,
        permission: filter.permission_type,
    }
}

fn result(outcome: Result<(), Refusal>, acls: Vec<Acl>) -> DeleteAclsFilterResult {
    let matching = |acl: Acl| DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.name,
        pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission,
    };
    let (error_code, error_message) = coded(outcome);
    DeleteAclsFilterResult { error_code, error_message, matching_acls: acls.into_iter().map(matching).collect() }
}
