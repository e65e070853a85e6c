//! Copies of the database, weaker security settings, and the change to TLS between members.

use std::sync::Arc;

use pillion_broker::{MemberRole, ReplicaSetCommand};
use pillion_wire::messages::DescribeUserScramCredentialsRequest;

use crate::authentication::certificates::file;
use crate::replica_sets::set::{Process, Set};

const SWITCHOVER: ReplicaSetCommand = ReplicaSetCommand::Switchover { to: None };

#[test]
fn a_copy_of_the_database_admits_no_node_and_runs_no_command() {
    let mut set = Set::formed(3, &[("cluster.session.timeout.ms", "3000")]);
    set.produce("private");
    set.stop(3);
    set.await_in_sync(&[1, 2]);
    let (copy, leader) = (Arc::new(set.arbiter.copy()), set.leader());
    let mut config = set.config(4);
    config.node_id = 3;
    let staging = Process::start(Arc::new(set.machine(4).clone()), config, &copy).expect("the node starts");
    set.wait_for("contact with the leader", || staging.replica_set().status().leader);

    let refusal = set.execute_on(&copy, SWITCHOVER).expect_err("the proof is in the copy");
    assert!(refusal.to_string().contains("may be a copy"), "{refusal}");
    assert_eq!((set.leader(), staging.replica_set().status().role), (leader, MemberRole::Joining));
    set.start(3);
    set.await_in_sync(&[1, 2, 3]);
    assert!(set.snapshot(4).keys().all(|path| !path.to_string_lossy().contains("orders")));
}

#[test]
fn a_member_without_the_leaders_authorizer_is_reported_and_does_not_take_over() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let mut set = Set::formed(3, &[authorizer, ("super.users", "User:ANONYMOUS")]);
    set.stop(2);
    set.configure(authorizer.0, "");
    set.start(2);
    set.await_in_sync(&[1, 2, 3]);
    assert!(set.status(1).members[1].missing_security_settings.contains(&authorizer.0.to_owned()));
    let refusal = set.execute(ReplicaSetCommand::Switchover { to: Some(2) }).expect_err("it is weaker");
    assert!(refusal.to_string().contains(authorizer.0), "{refusal}");
    set.stop(1);
    assert_eq!(set.leader(), 3);
}

/// Restarts a member with a list of SCRAM users, and waits until exactly the `expected` users exist.
fn restart_with_users(set: &mut Set, node: i32, list: &str, expected: &[&str]) {
    set.stop(node);
    set.configure("sasl.scram.users", list);
    set.start(node);
    set.await_in_sync(&[1, 2, 3]);
    set.wait_for(list, || (users(set) == expected).then_some(()));
}

fn users(set: &Set) -> Vec<String> {
    let results = set.leader_client().call(&DescribeUserScramCredentialsRequest { users: None }, 0).results;
    results.into_iter().map(|result| result.user).collect()
}

#[test]
fn a_member_with_an_older_list_undoes_no_edit_as_a_follower_or_as_the_leader() {
    let mut set = Set::formed(3, &[("sasl.scram.users", "kept=one,leaver=two")]);
    restart_with_users(&mut set, 2, "kept=one,leaver=two,extra=x", &["extra", "kept", "leaver"]);
    restart_with_users(&mut set, 2, "kept=one,hired=three", &["hired", "kept"]);
    restart_with_users(&mut set, 3, "kept=one,leaver=two,new=four", &["hired", "kept", "new"]);
    for node in [3, 1] {
        set.execute(ReplicaSetCommand::Switchover { to: Some(node) }).expect("it is in sync");
        set.wait_for("the new leader", || set.serving().filter(|leader| *leader == node));
        set.await_in_sync(&[1, 2, 3]);
        assert_eq!(users(&set), ["hired", "kept", "new"]);
    }
    restart_with_users(&mut set, 2, "kept=one,hired=three,leaver=two", &["hired", "kept", "leaver", "new"]);
    // Member 3 has not read its list since, so it only catches up with the earlier removal.
    restart_with_users(&mut set, 3, "kept=one,last=five", &["hired", "kept", "last", "leaver"]);
}

#[test]
fn followers_that_offer_their_lists_at_once_can_each_remove_a_user_afterwards() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let list = |node: i32, users: &str| file(directory.path(), &node.to_string(), users);
    let mut set = Set::new(&[]);
    for (node, users) in [(1, "a=x\nb=x"), (2, ""), (3, "")] {
        set.configure("sasl.scram.users.file", &list(node, users));
        set.start(node);
        set.await_in_sync(&Vec::from_iter(1..=node));
    }
    // Both first offers record an entry for a and b, so the later one is outdated.
    for (lists, expected) in
        [(["a=x\nb=x\nc=x", "a=x\nb=x\nd=x"], &["a", "b", "c", "d"][..]), (["b=x\nc=x", "a=x\nd=x"], &["c", "d"])]
    {
        for (node, users) in (2..).zip(lists) {
            set.configure("sasl.scram.users.file", &list(node, users));
            set.reload(node);
        }
        set.wait_for("both edits", || (users(&set) == expected).then_some(()));
    }
}
