use clap::Parser;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    permissions: Permissions,
}

fn acls(permission: AclPermission, flags: &str) -> Result<Vec<String>> {
    let line = Line::try_parse_from(["acl"].into_iter().chain(flags.split(' ')))?;
    let acls = line.permissions.acls("User:a", permission)?;
    Ok(acls.iter().map(|acl| acl.to_string().split_once("User:a ").unwrap().1.to_owned()).collect())
}

fn granted(flags: &str) -> Vec<String> {
    acls(AclPermission::Allow, flags).unwrap()
}

#[test]
fn roles_have_the_sets_of_kafkas_tool() {
    assert_eq!(granted("--consume t --group g*"), ["READ on topic t", "DESCRIBE on topic t", "READ on group prefix g"]);
    assert_eq!(
        granted("--produce * --transactional-id x"),
        [
            "WRITE on topic *",
            "CREATE on topic *",
            "DESCRIBE on topic *",
            "WRITE on transactional id x",
            "DESCRIBE on transactional id x"
        ]
    );
    assert_eq!(
        granted("--operation AlterConfigs --cluster --host ::1,10.0.0.7"),
        ["ALTER_CONFIGS on cluster from 0:0:0:0:0:0:0:1", "ALTER_CONFIGS on cluster from 10.0.0.7"]
    );
}

#[test]
fn denying_one_role_leaves_the_other_possible() {
    assert_eq!(acls(AclPermission::Deny, "--produce t").unwrap(), ["WRITE on topic t", "CREATE on topic t"]);
    assert_eq!(acls(AclPermission::Deny, "--consume t").unwrap(), ["READ on topic t"]);
}

#[test]
fn the_connectors_set_covers_its_own_names() {
    let source = pillion_cdc::SourceName { system_id: "73".to_owned(), slot: "s".to_owned() };
    let line = Line::parse_from(["acl", "--connector", "--system-id", "73"]);
    let acls = line.permissions.acls("User:a", AclPermission::Allow).unwrap();
    let may_write = |kind, name: &str| {
        acls.iter().any(|acl| {
            (acl.operation, acl.resource.resource_type) == (Write, kind) && name.starts_with(&acl.resource.name)
        })
    };
    assert!(may_write(Topic, &source.progress_topic()) && may_write(TransactionalId, &source.transactional_id()));
    assert!(!may_write(Topic, "__pillion-progress-74-s") && !may_write(TransactionalId, "pillion-74-s"));
}

#[test]
fn a_topic_prefix_replaces_the_outboxs_topics_with_a_table_connectors() {
    let written = |flags: &str| -> Vec<String> {
        let topics = granted(flags).into_iter().filter(|acl| !acl.contains("progress"));
        let mut topics: Vec<_> =
            topics.filter_map(|acl| Some(acl.strip_prefix("WRITE on topic ")?.to_owned())).collect();
        topics.sort();
        topics
    };
    assert_eq!(written("--connector"), ["__pillion-undone", "outbox.dead-letter", "prefix outbox.event."]);
    assert_eq!(written("--connector --event-topic e --dead-letter-topic d --system-id 7"), ["d", "e"]);
    assert_eq!(written("--connector --topic-prefix shop"), ["__debezium-heartbeat.shop", "prefix shop."]);
}

#[test]
fn only_a_table_connector_may_read_the_topics_that_it_writes() {
    let read = |flags: &str| -> Vec<String> {
        granted(flags).into_iter().filter(|acl| acl.starts_with("READ") && !acl.contains("progress")).collect()
    };
    assert_eq!(read("--connector --event-topic e"), ["READ on topic __pillion-undone"]);
    assert_eq!(
        read("--connector --topic-prefix shop --event-topic routed --dead-letter-topic d"),
        ["READ on topic routed", "READ on topic prefix shop."]
    );
}

#[test]
fn flags_that_would_have_no_effect_are_refused() {
    for flags in [
        "--topic t",
        "--operation read",
        "--operation write --group g",
        "--operation read --consume t",
        "--produce t --group g",
        "--consume t --transactional-id x",
        "--consume t --topic u",
        "--consume a*b",
        "--consume .*",
        "--consume t --host example.com",
        "--consume t --event-topic e",
        "--connector --progress-topic-prefix=",
        "--connector --topic-prefix shop*",
        "--consume t --topic-prefix shop",
    ] {
        assert!(acls(AclPermission::Allow, flags).is_err(), "{flags}");
    }
}

#[test]
fn a_name_becomes_a_principal() {
    for (text, expected) in [
        ("alice", "User:alice"),
        ("user:alice", "User:alice"),
        ("*", "User:*"),
        ("CN=a:b,O=c", "User:CN=a:b,O=c"),
        ("system:serviceaccount:shop:orders", "User:system:serviceaccount:shop:orders"),
        ("User:Team:a", "User:Team:a"),
        ("Group:ops", "Group:ops"),
    ] {
        assert_eq!(principal(text).as_deref(), Ok(expected));
    }
    assert!(["", "User:", "team-*"].into_iter().all(|text| principal(text).is_err()));
}
