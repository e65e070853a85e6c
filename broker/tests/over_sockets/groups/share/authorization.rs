//! What one user must not do with another's share session, or with a group's dead letters.

use pillion_wire::ErrorCode;
use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::messages::{CreateAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest, ShareFetchRequest};

use super::consumer::{GROUP, GROUP_RESOURCE, alter};
use crate::support::{Client, TestBroker};

const SECURED: [(&str, &str); 5] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.plaintext.plain.sasl.jaas.config",
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="secret" user_alice="secret";"#,
    ),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin"),
];

fn log_in(broker: &TestBroker, user: &str) -> Client {
    let mut client = broker.client();
    client.call(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, 1);
    assert_eq!(
        client.call(&SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0secret").into() }, 2).error_code,
        0
    );
    client
}

fn allow_alice(admin: &mut Client, resource_type: i8, name: &str, operation: i8) {
    const LITERAL: i8 = 3;
    const ALLOW: i8 = 3;
    let acl = AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: LITERAL,
        principal: "User:alice".into(),
        host: "*".into(),
        operation,
        permission_type: ALLOW,
    };
    assert_eq!(admin.call(&CreateAclsRequest { creations: vec![acl] }, 3).results[0].error_code, 0);
}

#[test]
fn all_permissions_on_a_group_reach_neither_another_users_session_nor_a_topic() {
    let (topic, group, all, write) = (2, 3, 2, 4);
    let broker = TestBroker::fresh(&SECURED);
    let (mut admin, mut alice) = (log_in(&broker, "admin"), log_in(&broker, "alice"));
    allow_alice(&mut admin, group, GROUP, all);
    let fetch = |client: &mut Client, share_session_epoch| {
        let (group_id, member_id) = (Some(GROUP.to_owned()), Some("a".to_owned()));
        client.call(&ShareFetchRequest { group_id, member_id, share_session_epoch, ..Default::default() }, 2).error_code
    };
    assert_eq!(fetch(&mut admin, 0), 0);
    assert_eq!([1, -1].map(|epoch| fetch(&mut alice, epoch)), [ErrorCode::ShareSessionNotFound.code(); 2]);
    assert_eq!(fetch(&mut alice, 0), ErrorCode::GroupAuthorizationFailed.code());
    assert_eq!(fetch(&mut admin, 1), 0);

    let named = [("errors.deadletterqueue.topic.name", "dlq.jobs")];
    assert_eq!(alter(&mut alice, (GROUP_RESOURCE, GROUP), &named), ErrorCode::TopicAuthorizationFailed.code());
    allow_alice(&mut admin, topic, "dlq.jobs", write);
    assert_eq!(alter(&mut alice, (GROUP_RESOURCE, GROUP), &named), 0);
}
