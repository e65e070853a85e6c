//! Users, ACLs, quotas, settings, and the state of consumer and share groups after a failover or a restore.

use pillion_broker::SimulatedDisk;
use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_user_scram_credentials::ScramCredentialUpsertion;
use pillion_wire::messages::*;

use crate::authorization::grants::{self, WRITE, logged_in, set_acls, set_quota};
use crate::backups::{restore_to_disk, take_cut};
use crate::groups::member as groups;
use crate::groups::share::consumer::{self as share, ACCEPT, Consumer, RELEASE};
use crate::replica_sets::clients::setting;
use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{Client, batch, create_topic, produce};

/// Kills the leader, and waits for its successor.
fn fail_over(set: &mut Set) {
    set.await_in_sync(&[1, 2, 3]);
    set.kill(set.leader());
    set.await_in_sync(&set.running());
}

#[test]
fn users_acls_quotas_and_settings_survive() {
    let mut set = Set::new(&grants::SETTINGS);
    (1..=3).for_each(|node| {
        set.start(node);
        set.await_in_sync(&Vec::from_iter(1..=node));
    });
    let mut admin = logged_in(set.leader_client(), "admin");
    create_topic(&mut admin, TOPIC, 1, &[]);
    create_topic(&mut admin, "payments", 1, &[("retention.ms", "123456789")]);
    set_acls(&mut admin, &[grants::topic(WRITE)]);
    set_quota(&mut admin, ("user", "limited"), "producer_byte_rate", Some(1024.0));
    let (name, salt, salted_password) = ("bob".to_owned(), "salt".into(), vec![7; 32].into());
    let upsertions = vec![ScramCredentialUpsertion { name, mechanism: 1, iterations: 4096, salt, salted_password }];
    let altered = admin.call(&AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions }, 0);
    assert_eq!(altered.results[0].error_code, 0);
    let describe = |admin: &mut Client| {
        let users = admin.call(&DescribeUserScramCredentialsRequest::default(), 0).results;
        (users, admin.call(&DescribeClientQuotasRequest::default(), 1).entries.unwrap_or_default())
    };
    let before = describe(&mut admin);
    assert_eq!((before.0.len(), before.1.len()), (1, 1));

    fail_over(&mut set);
    let disk = SimulatedDisk::new();
    restore_to_disk(&take_cut(&set.process(set.leader()).broker.backup_source()), &disk).unwrap();
    let restored = share::start_on(&disk, &grants::SETTINGS);
    for address in [set.address(set.leader()), restored.address] {
        let [mut admin, mut alice] = ["admin", "alice"].map(|user| logged_in(Client::connect(address), user));
        assert_eq!(describe(&mut admin), before);
        assert_eq!(setting(&mut admin, (2, "payments"), "retention.ms"), "123456789");
        let codes = [TOPIC, "payments"].map(|topic| produce(&mut alice, topic, 0, batch(&["a"])).error_code);
        assert_eq!(codes, [0, ErrorCode::TopicAuthorizationFailed.code()]);
    }
}

#[test]
fn a_consumer_groups_members_and_offsets_survive() {
    let mut set = Set::formed(3, &[]);
    let mut client = set.leader_client();
    let topic_id = create_topic(&mut client, "payments", 1, &[]);
    client.call(&FindCoordinatorRequest::default(), 3);
    let (group_id, member_id) = ("readers".to_owned(), "a".to_owned());
    let heartbeat = ConsumerGroupHeartbeatRequest { group_id, member_id: member_id.clone(), ..Default::default() };
    let join = ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec!["payments".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..heartbeat.clone()
    };
    let member_epoch =
        set.wait_for("joining", || Some(client.call(&join, 1)).filter(|it| it.error_code == 0)).member_epoch;
    let commit = groups::commit_request("readers", "payments", topic_id, 0, 42);
    let commit = OffsetCommitRequest { member_id, generation_id_or_member_epoch: member_epoch, ..commit };
    assert_eq!(client.call(&commit, 9).topics[0].partitions[0].error_code, 0);

    fail_over(&mut set);
    let (mut client, heartbeat) = (set.leader_client(), ConsumerGroupHeartbeatRequest { member_epoch, ..heartbeat });
    let stayed = client.call(&heartbeat, 1);
    assert_eq!((stayed.error_code, stayed.member_epoch), (0, member_epoch));
    assert_eq!(groups::fetch(&mut client, "readers", ("payments", topic_id), 0, 9).committed_offset, 42);
}

#[test]
fn a_share_groups_acknowledgements_survive() {
    let mut set = Set::formed(3, &share::SETTINGS);
    let mut client = set.leader_client();
    let topic_id = create_topic(&mut client, share::TOPIC, 1, &[]);
    share::configure(&mut client, &[("share.auto.offset.reset", "earliest")]);
    assert_eq!(produce(&mut client, share::TOPIC, 0, batch(&["a", "b", "c"])).error_code, 0);
    let mut consumer = Consumer::join_on(client, "a", topic_id);
    assert_eq!(consumer.fetch(), [(0, 1), (1, 1), (2, 1)]);
    assert_eq!(consumer.acknowledge(&[(0, 2, &[ACCEPT, RELEASE, ACCEPT])]), 0);

    fail_over(&mut set);
    assert_eq!(share::progress(&mut set.leader_client()), [(1, 1)]);
    assert_eq!(Consumer::join_on(set.leader_client(), "b", topic_id).fetch(), [(1, 2)]);
}
