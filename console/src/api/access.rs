//! The cluster's SCRAM users and ACLs. Kafka's protocol returns no credentials.

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_client::{Acl, AclFilter, AclPatternType, AclResource, ErrorCode};
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::Rows;
use super::{Api, Page};
use crate::memory::Reservation;

/// Handles `/api/users`.
pub(super) async fn users(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(page): Query<Page>,
) -> Result<Response, ApiError> {
    let all = api.cluster.get().await?.admin().describe_scram_users(None).await?;
    let (total, shown) = page.of(all, |user| &user.name);
    let users = shown.iter().map(|user| {
        let mechanisms: Vec<_> = user.credentials.iter().map(|(mechanism, _)| mechanism.name()).collect();
        json!({ "name": user.name, "mechanisms": mechanisms })
    });
    Ok(page.respond(json!({}), total, "users", Rows::new(memory.bytes() / 8).filled(users)))
}

/// Handles `/api/acls`. A row has all operations that share a principal, resource, permission and host.
pub(super) async fn acls(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(page): Query<Page>,
) -> Result<Response, ApiError> {
    let (has_authorizer, mut all) = match api.cluster.get().await?.admin().describe_acls(&AclFilter::default()).await {
        Err(error) if error.error_code() == Some(ErrorCode::SecurityDisabled) => (false, Vec::new()),
        described => (true, described?),
    };
    let is_wanted = page.filter();
    let covers = |it: &AclResource| it.pattern_type == AclPatternType::Prefixed && page.search.starts_with(&it.name);
    all.retain(|acl| is_wanted(&acl.principal) || is_wanted(&acl.resource.name) || covers(&acl.resource));
    all.sort_unstable_by(|one, other| (row_key(one), one.operation).cmp(&(row_key(other), other.operation)));
    let rows = || all.chunk_by(|one, other| row_key(one) == row_key(other));
    let shown = Rows::new(memory.bytes() / 8).filled(rows().skip(page.skip).take(page.limit()).map(row));
    Ok(page.respond(json!({ "hasAuthorizer": has_authorizer }), rows().count(), "acls", shown))
}

fn row_key(acl: &Acl) -> impl Ord {
    (&acl.principal, &acl.resource, acl.permission, &acl.host)
}

fn row(acls: &[Acl]) -> Value {
    let Acl { principal, resource, permission, host, .. } = &acls[0];
    json!({
        "principal": principal,
        "permission": permission.name(),
        "operations": acls.iter().map(|acl| acl.operation.name()).collect::<Vec<_>>(),
        "resourceType": resource.resource_type.name(),
        "resourceName": resource.name,
        "patternType": resource.pattern_type.name(),
        "host": host,
    })
}
