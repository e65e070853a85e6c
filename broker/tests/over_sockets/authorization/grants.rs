//! The users of these tests, the requests that give them ACLs and quotas, and the errors that they get.

use std::fmt::Debug;

use pillion_wire::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::messages::delete_acls::DeleteAclsFilter;
use pillion_wire::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use crate::support::Client;

pub(crate) const SETTINGS: [(&str, &str); 8] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"secret\" \
         user_alice=\"secret\" user_limited=\"secret\";",
    ),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin; User:limited"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
];

pub(crate) const READ: i8 = 3;
pub(crate) const WRITE: i8 = 4;
pub(crate) const CREATE: i8 = 5;
pub(crate) const DELETE: i8 = 6;
pub(crate) const ALTER: i8 = 7;
pub(crate) const DESCRIBE: i8 = 8;
pub(crate) const CLUSTER_ACTION: i8 = 9;
pub(crate) const DESCRIBE_CONFIGS: i8 = 10;
pub(crate) const ALTER_CONFIGS: i8 = 11;
pub(crate) const IDEMPOTENT_WRITE: i8 = 12;

/// SaslHandshake, ApiVersions and SaslAuthenticate precede authentication.
pub(crate) const EXEMPT: [i16; 3] = [17, 18, 36];
/// The authorization errors of topics, groups, the cluster and transactional ids, whose resource types are 2 to 5.
pub(crate) const DENIALS: [i64; 4] = [29, 30, 31, 53];

/// The values of all fields of a response whose names end with `suffix`.
pub(crate) fn numbers(response: &impl Debug, suffix: &str) -> Vec<i64> {
    let text = format!("{response:?}");
    let number = |rest: &str| rest.split([',', ' ']).next()?.parse().ok();
    text.split(&format!("{suffix}: ")).skip(1).filter_map(number).collect()
}

pub(crate) fn errors(response: &impl Debug) -> Vec<i64> {
    numbers(response, "error_code")
}

pub(crate) fn denial(acl: &AclCreation) -> i64 {
    DENIALS[acl.resource_type as usize - 2]
}

/// Authenticates a new connection.
pub(crate) fn logged_in(mut client: Client, user: &str) -> Client {
    assert_eq!(client.call(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, 1).error_code, 0);
    let auth_bytes = format!("\0{user}\0secret").into();
    assert_eq!(client.call(&SaslAuthenticateRequest { auth_bytes }, 2).error_code, 0);
    client
}

/// An ACL that allows alice an operation.
pub(crate) fn allow(resource_type: i8, name: &str, operation: i8) -> AclCreation {
    let (resource_name, principal, host) = (name.to_owned(), "User:alice".to_owned(), "*".to_owned());
    AclCreation {
        resource_type,
        resource_name,
        resource_pattern_type: 3,
        principal,
        host,
        operation,
        permission_type: 3,
    }
}

pub(crate) fn topic(operation: i8) -> AclCreation {
    allow(2, "orders", operation)
}

pub(crate) fn group(operation: i8) -> AclCreation {
    allow(3, "billing", operation)
}

pub(crate) fn cluster(operation: i8) -> AclCreation {
    allow(4, "kafka-cluster", operation)
}

pub(crate) fn transaction(operation: i8) -> AclCreation {
    allow(5, "checkout", operation)
}

pub(crate) fn every_acl() -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    }
}

/// Replaces all ACLs.
pub(crate) fn set_acls(admin: &mut Client, acls: &[AclCreation]) {
    assert_eq!(admin.call(&DeleteAclsRequest { filters: vec![every_acl()] }, 3).filter_results[0].error_code, 0);
    let created = admin.call(&CreateAclsRequest { creations: acls.to_vec() }, 3);
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
}

/// Sets a quota, or removes it.
pub(crate) fn quota((entity_type, name): (&str, &str), key: &str, value: Option<f64>) -> AlterClientQuotasRequest {
    let entity = vec![EntityData { entity_type: entity_type.to_owned(), entity_name: Some(name.to_owned()) }];
    let ops = vec![OpData { key: key.to_owned(), value: value.unwrap_or_default(), remove: value.is_none() }];
    AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false }
}

pub(crate) fn set_quota(admin: &mut Client, entity: (&str, &str), key: &str, value: Option<f64>) {
    assert_eq!(admin.call(&quota(entity, key, value), 1).entries[0].error_code, 0);
}
