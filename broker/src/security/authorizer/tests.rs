//! Tests of decisions, against examples and against a scan of all ACLs.

use std::net::IpAddr;

use proptest::prelude::*;

use super::acl::{ALLOW, DENY, GROUP, LITERAL, PREFIXED, TOPIC};
use super::host::HostPattern;
use super::index::Subject;
use super::*;

fn acl(permission: i8, operation: Operation, pattern_type: i8, name: &str, principal: &str) -> Acl {
    let (name, principal, host) = (name.to_owned(), principal.to_owned(), "*".to_owned());
    Acl { resource_type: TOPIC, pattern_type, name, principal, host, operation: operation as i8, permission }
}

fn index(acls: impl IntoIterator<Item = Acl>) -> AclIndex {
    AclIndex::new(acls.into_iter().map(|acl| Entry::new(String::new(), acl)))
}

fn access(acls: &[Acl], allow_if_no_acl: bool, principal: &Principal) -> Access {
    let mut settings = crate::BrokerConfig::new("", "").authorization;
    (settings.allow_if_no_acl, settings.super_users) =
        (allow_if_no_acl, vec!["User:root".into(), "Group:alice".into()]);
    let authorizer = Arc::new(Authorizer::new(&settings, Account::default()));
    authorizer.publish(&mut authorizer.stored.lock(), index(acls.to_vec()));
    Access::new(Some(&authorizer), principal, IpAddr::from([10, 0, 0, 1]))
}

fn user(name: &str) -> Principal {
    Principal::User(name.into())
}

#[test]
fn only_an_acl_that_allows_implies_describe() {
    let orders = Resource::Topic("orders");
    let operations = |acls: &[Acl]| access(acls, false, &user("alice")).authorized_operations(orders);
    let bits = |operations: &[Operation]| operations.iter().map(|operation| 1 << *operation as i32).sum::<i32>();
    let of = |permission, operation| acl(permission, operation, LITERAL, "orders", "User:alice");
    for operation in [Operation::Read, Operation::Write, Operation::Delete, Operation::Alter] {
        assert_eq!(operations(&[of(ALLOW, operation)]), bits(&[operation, Operation::Describe]));
        assert_eq!(operations(&[of(ALLOW, operation), of(DENY, operation)]), bits(&[Operation::Describe]));
        assert_eq!(operations(&[of(ALLOW, operation), of(DENY, Operation::Describe)]), bits(&[operation]));
    }
    assert_eq!(operations(&[of(ALLOW, Operation::Create)]), bits(&[Operation::Create]));
    assert_eq!(
        operations(&[of(ALLOW, Operation::AlterConfigs)]),
        bits(&[Operation::AlterConfigs, Operation::DescribeConfigs])
    );
    assert_eq!(operations(&[of(ALLOW, Operation::All)]), bits(orders.operations()));
    assert_eq!(operations(&[of(ALLOW, Operation::Read), of(DENY, Operation::All)]), 0);
}

#[test]
fn super_users_and_the_internal_principal_ignore_denials() {
    let acls = [acl(DENY, Operation::All, LITERAL, "*", "User:*")];
    let may_read = |principal| access(&acls, true, &principal).is_allowed(Operation::Read, Resource::Topic("orders"));
    assert!(may_read(user("root")) && may_read(Principal::Internal));
    assert!(!may_read(user("alice")) && !may_read(user(Principal::Internal.name())) && !may_read(Principal::Anonymous));
}

#[test]
fn a_resource_is_open_to_everyone_only_while_no_acl_matches_it() {
    let access = access(&[acl(ALLOW, Operation::Write, PREFIXED, "ord", "Group:ops")], true, &user("alice"));
    assert!(!access.is_allowed(Operation::Read, Resource::Topic("orders")));
    assert!(access.is_allowed(Operation::Read, Resource::Topic("or")));
    assert!(access.is_allowed(Operation::Read, Resource::Group("orders")));
}

#[test]
fn an_idempotent_producer_needs_a_topic_that_no_denial_covers() {
    let write = |permission, pattern_type, name| acl(permission, Operation::Write, pattern_type, name, "User:alice");
    for (acls, expected) in [
        (vec![], false),
        (vec![write(ALLOW, LITERAL, "orders")], true),
        (vec![acl(ALLOW, Operation::Write, LITERAL, "orders", "User:bob")], false),
        (vec![acl(ALLOW, Operation::Read, LITERAL, "orders", "User:alice")], false),
        (vec![write(ALLOW, LITERAL, "orders"), write(DENY, LITERAL, "orders")], false),
        (vec![write(ALLOW, LITERAL, "orders"), write(DENY, PREFIXED, "ord")], false),
        (vec![write(ALLOW, PREFIXED, "ord"), write(DENY, LITERAL, "ord"), write(DENY, PREFIXED, "orde")], true),
        (vec![write(ALLOW, PREFIXED, "ord"), write(DENY, LITERAL, "*")], false),
        (vec![write(ALLOW, LITERAL, "*"), write(DENY, PREFIXED, "o")], true),
    ] {
        assert_eq!(access(&acls, false, &user("alice")).authorize_idempotence().is_ok(), expected, "{acls:?}");
    }
}

#[test]
fn hosts_match_by_address_or_block() {
    for (pattern, host, expected) in [
        ("10.1.2.3", "10.1.2.3", true),
        ("10.1.2.3", "10.1.2.4", false),
        ("10.1.2.3/23", "10.1.3.255", true),
        ("010.1.2.0/24", "10.1.3.0", false),
        ("0.0.0.0/0", "255.0.0.1", true),
        ("0.0.0.0/0", "::1", false),
        ("::/0", "2001:db8::1", true),
        ("::/0", "10.1.2.3", false),
        ("2001:db8::/32", "2001:db9::1", false),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("::1", "::1", true),
        ("localhost", "127.0.0.1", false),
    ] {
        let pattern = HostPattern::parse(pattern).expect("the pattern is valid");
        assert_eq!(pattern.matches(host.parse().expect("an address")), expected, "{pattern:?} {host}");
    }
    for invalid in ["", "/", "10.0.0.0/33", "10.0.0/8", "10.0.0.0/-1", "::/129", "host/8", "::ffff:10.0.0.0/104"] {
        assert_eq!(HostPattern::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn a_decision_among_a_thousand_acls_does_not_allocate() {
    let of =
        |number: i32| acl(ALLOW, Operation::Read, LITERAL + (number % 2) as i8, &format!("t{number}"), "User:alice");
    let access = access(&(0..1_000).map(of).collect::<Vec<_>>(), false, &user("alice"));
    let counted = allocation_counter::measure(|| assert!(access.is_allowed(Operation::Read, Resource::Topic("t777x"))));
    assert_eq!(counted.count_total, 0);
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let principals = prop::sample::select(vec!["User:a", "User:b", "User:*", "User:", "Group:a", "Users:a", "user:a"]);
    let operations = prop::sample::select(vec![Operation::All, Operation::Read, Operation::Describe]);
    (TOPIC..=GROUP, DENY..=ALLOW, operations, LITERAL..=PREFIXED, "[aé*è]{1,3}", principals).prop_map(
        |(resource_type, permission, operation, pattern_type, name, principal)| Acl {
            resource_type,
            ..acl(permission, operation, pattern_type, &name, principal)
        },
    )
}

proptest! {
    #[test]
    fn the_index_decides_like_a_scan(acls in prop::collection::vec(any_acl(), 0..40), name in "[aé*è]{0,4}") {
        let matching: Vec<_> = acls.iter().filter(|acl| acl.resource_type == TOPIC && acl.matches_name(&name)).collect();
        let applying = matching.iter().filter(|acl| ["User:a", "User:*"].contains(&&*acl.principal));
        let applying: Vec<_> = applying.filter(|acl| acl.covers(Operation::Describe)).collect();
        let is_allowed = !applying.is_empty() && applying.iter().all(|acl| acl.permission == ALLOW);
        let subject = Subject { user: "a", host: IpAddr::from([10, 0, 0, 1]) };
        let decision = index(acls.clone()).decide(subject, Operation::Describe, Resource::Topic(&name));
        prop_assert_eq!(decision, (!matching.is_empty()).then_some(is_allowed));
    }
}
