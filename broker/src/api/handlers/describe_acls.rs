//! DescribeAcls (29), versions 1 to 3: the ACLs that a filter matches, grouped by resource pattern.

use std::sync::Arc;

use pillion_wire::messages::describe_acls::{AclDescription, DescribeAclsResource};
use pillion_wire::messages::{DescribeAclsRequest, DescribeAclsResponse};

use super::acl_requests::{authorizer, invalid};
use super::{off_the_loop, waiting};
use crate::api::dispatch::{Call, Flow};
use crate::security::Operation;
use crate::security::authorizer::{Acl, AclFilter};

/// Responds from a blocking thread, because there can be many ACLs.
pub(crate) fn handle(call: Call, request: DescribeAclsRequest) -> Flow {
    let filter = AclFilter {
        resource_type: request.resource_type_filter,
        pattern_type: request.pattern_type_filter,
        name: request.resource_name_filter,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: request.operation,
        permission: request.permission_type,
    };
    let checked = authorizer(&call, Operation::Describe).and_then(|authorizer| {
        filter.validate().map_err(invalid)?;
        Ok(Arc::clone(authorizer))
    });
    match checked {
        Ok(authorizer) => waiting(async move {
            let resources = Arc::clone(&call.resources);
            let _permit = resources.accounts.large_responses.acquire().await;
            off_the_loop(move || {
                let resources = by_pattern(authorizer.find(&filter));
                call.answer(&DescribeAclsResponse { resources, error_message: None, ..Default::default() });
            })
            .await;
        }),
        Err((error, message)) => call.answer(&DescribeAclsResponse {
            error_code: error.code(),
            error_message: Some(message),
            ..Default::default()
        }),
    }
}

/// Groups ACLs that are sorted by their patterns.
fn by_pattern(acls: Vec<Acl>) -> Vec<DescribeAclsResource> {
    let mut resources: Vec<DescribeAclsResource> = Vec::new();
    for Acl { resource_type, pattern_type, name, principal, host, operation, permission } in acls {
        let acl = AclDescription { principal, host, operation, permission_type: permission };
        match resources.last_mut() {
            Some(last)
                if (last.resource_type, last.pattern_type, &last.resource_name)
                    == (resource_type, pattern_type, &name) =>
            {
                last.acls.push(acl);
            }
            _ => resources.push(DescribeAclsResource {
                resource_type,
                resource_name: name,
                pattern_type,
                acls: vec![acl],
            }),
        }
    }
    resources
}
