//! What one user must not do with another's share session, or with a group's dead letters.

use pillion_wire::ErrorCode;
use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::messages::{CreateAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest, ShareFetchRequest};
use pillion_wire::records::{Compression, Record, RecordHeader};

use super::consumer::{Consumer, GROUP, GROUP_RESOURCE, REJECT, SETTINGS, TOPIC, alter, configure, progress};
use crate::support::{Client, TestBroker, batch_of, create_topic, eventually, produce, read_all, record};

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

#[test]
fn a_dead_letter_has_only_what_the_user_that_asked_for_it_may_read() {
    let (topic, group, all, read) = (2, 3, 2, 3);
    let (directory, settings) = (tempfile::tempdir().unwrap(), [&SETTINGS[..], &SECURED].concat());
    let broker = TestBroker::start(directory.path(), &settings);
    let mut admin = log_in(&broker, "admin");
    let topic_id = create_topic(&mut admin, TOPIC, 1, &[("retention.ms", "-1")]);
    create_topic(&mut admin, "dlq.alice", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let headers = vec![RecordHeader { key: "baggage".into(), value: Some("salary".into()) }];
    let secret = Record { headers, ..record("salary".to_owned(), 1_000) };
    produce(&mut admin, TOPIC, 0, batch_of(&[secret.clone(), secret], Compression::None, None));
    allow_alice(&mut admin, group, GROUP, all);
    allow_alice(&mut admin, topic, "dlq.alice", all);
    let copied =
        [("errors.deadletterqueue.topic.name", "dlq.alice"), ("errors.deadletterqueue.copy.record.enable", "true")];
    assert_eq!(alter(&mut log_in(&broker, "alice"), (GROUP_RESOURCE, GROUP), &copied), 0);
    // Neither another change by an administrator nor a restart lends alice more permissions.
    configure(&mut admin, &[("share.auto.offset.reset", "earliest")]);
    broker.stop();

    let broker = TestBroker::start(directory.path(), &settings);
    let mut admin = log_in(&broker, "admin");
    let mut worker = Consumer::join_on(log_in(&broker, "admin"), "a", topic_id);
    worker.fetch();
    let mut reject = |admin: &mut Client, offset: i64| {
        assert_eq!(worker.acknowledge(&[(offset, offset, &[REJECT])]), 0);
        eventually("archiving", || progress(admin)[0].0 == offset + 1);
        read_all(admin, "dlq.alice", 0).pop().unwrap()
    };
    let withheld = format!("{:?}", reject(&mut admin, 0));
    assert!(!withheld.contains("salary") && withheld.contains("may not read"), "{withheld}");
    allow_alice(&mut admin, topic, TOPIC, read);
    assert_eq!(reject(&mut admin, 1).value, Some("salary".into()));
}
