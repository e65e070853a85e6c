//! The losses that a single node records, and the deletions and crashes that are none.

use std::fs;
use std::path::Path;

use pillion_broker::losses::{Loss, LossKind};
use pillion_broker::{SimulatedDisk, losses};

use crate::groups::member::{commit, coordinator, join_request};
use crate::groups::share::consumer::{self, ACCEPT, Consumer, alter};
use crate::support::{Client, TestBroker, batch, create_topic, eventually, list_offset, produce, read_all};
use crate::transactions::producer;

const FREQUENT_RETENTION: [(&str, &str); 1] = [("log.retention.check.interval.ms", "20")];
const TOPIC_RESOURCE: i8 = 2;

/// Crashes a broker after three batches, and lets `change` edit its first segment, given the size of a batch. Returns the
/// number of records that a start recovers.
fn recover(root: &Path, configs: &[(&str, &str)], change: impl Fn(&mut Vec<u8>, usize)) -> usize {
    let (broker, batch) = (TestBroker::start(root, &[("log.journal.bytes", "0")]), batch(&[&"x".repeat(1_200)]));
    create_topic(&mut broker.client(), "orders", 1, configs);
    (0..3).for_each(|_| assert_eq!(produce(&mut broker.client(), "orders", 0, batch.clone()).error_code, 0));
    broker.abandon();
    fs::write(root.join("recovery-point-offset-checkpoint"), "0\n1\norders 0 0\n").expect("the disk works");
    let path = root.join("orders-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).expect("the disk works");
    change(&mut bytes, batch.len());
    fs::write(path, bytes).expect("the disk works");
    let broker = TestBroker::start(root, &[]);
    let count = read_all(&mut broker.client(), "orders", 0).len();
    broker.stop();
    count
}

fn expire(client: &mut Client, topic: &str, setting: &str) {
    let end = list_offset(client, topic, 0, -1).offset;
    assert_eq!(alter(client, (TOPIC_RESOURCE, topic), &[(setting, "0")]), 0);
    eventually("the expiry", || list_offset(client, topic, 0, -2).offset == end);
}

fn only_loss(broker: &TestBroker) -> Loss {
    let [loss] = broker.observer().losses().try_into().expect("there is one loss");
    loss
}

#[test]
fn damage_that_a_recovery_cuts_off_is_a_loss_until_it_is_dismissed() {
    for damaged in 0..3 {
        let root = tempfile::tempdir().expect("the disk works");
        assert_eq!(recover(root.path(), &[], |bytes, size| bytes[damaged * size + 100] ^= 1), damaged);
        let broker = TestBroker::start(root.path(), &[]);
        let loss = only_loss(&broker);
        assert_eq!((loss.kind, loss.topic.as_deref()), (LossKind::Discarded, Some("orders")));
        assert!(loss.detail.contains(&format!("from offset {damaged} ")), "{loss:?}");
        assert!(
            losses::dismiss(&broker.observer().data_directory().expect("the disk works"), &loss.id)
                .expect("the disk works")
        );
        assert_eq!(broker.observer().losses(), []);
        broker.abandon();
        assert_eq!(TestBroker::start(root.path(), &[]).observer().losses(), []);
    }
}

#[test]
fn complete_batches_after_a_hole_are_a_loss() {
    for segment_bytes in ["2000", "1048576"] {
        let root = tempfile::tempdir().expect("the disk works");
        assert_eq!(recover(root.path(), &[("segment.bytes", segment_bytes)], |bytes, _| bytes[512..1024].fill(0)), 0);
        assert_eq!(losses::read(root.path()).expect("the disk works").len(), 1);
    }
}

#[test]
fn a_torn_tail_is_no_loss() {
    let tears: [fn(&mut Vec<u8>, usize); 4] = [
        |bytes, size| bytes.truncate(3 * size - 1),
        |bytes, size| bytes[2 * size + 100..].fill(0),
        |bytes, size| bytes[2 * size..3072].fill(0),
        |bytes, _| bytes[3072..3584].fill(0),
    ];
    for tear in tears {
        let root = tempfile::tempdir().expect("the disk works");
        assert_eq!(recover(root.path(), &[], tear), 2);
        assert_eq!(losses::read(root.path()).expect("the disk works"), []);
    }
}

#[test]
fn a_failed_sync_is_a_loss_only_if_the_records_were_acknowledged_before_it() {
    for (durability, count) in [("sync", 0), ("async", 1)] {
        let (disk, settings) = (SimulatedDisk::new(), [("log.durability", durability), ("log.journal.bytes", "0")]);
        let broker = consumer::start_on(&disk, &settings);
        let (mut client, _) = consumer::queue(&broker, &["first"]);
        disk.fail_syncs_of("/data/jobs-0/00000000000000000000.log", true);
        assert_eq!(produce(&mut client, consumer::TOPIC, 0, batch(&["second"])).error_code == 0, count == 1);
        let _ = broker.try_stop();
        disk.fail_syncs_of("/data/jobs-0/00000000000000000000.log", false);
        assert_eq!(consumer::start_on(&disk, &settings).observer().losses().len(), count);
    }
}

#[test]
fn records_that_expire_unread_stay_a_loss_after_the_group_has_skipped_them() {
    for setting in ["retention.ms", "retention.bytes"] {
        let broker = TestBroker::fresh(&FREQUENT_RETENTION);
        let mut client = coordinator(&broker);
        create_topic(&mut client, "orders", 1, &[("retention.ms", "-1")]);
        produce(&mut client, "orders", 0, batch(&["a", "b", "c"]));
        for (group, offset) in [("stuck", 1), ("done", 3)] {
            assert_eq!(commit(&mut client, group, "orders", 0, offset), 0);
        }
        expire(&mut client, "orders", setting);
        assert_eq!(commit(&mut client, "stuck", "orders", 0, 3), 0);
        let loss = only_loss(&broker);
        assert_eq!((loss.kind, loss.group.as_deref()), (LossKind::Unattended, Some("stuck")));
        assert!(loss.detail.contains("offsets 1 to 2 of partition 0"), "{loss:?}");
    }
}

#[test]
fn a_member_loses_only_the_records_that_it_is_known_to_need() {
    let broker = TestBroker::fresh(&FREQUENT_RETENTION);
    let (mut client, mut join) = (coordinator(&broker), join_request("g", ""));
    // It subscribes to all but `d`, and commits in partition 1 of all but `c`. Only the record of `b` predates that.
    for (topic, clock) in [("a", "LogAppendTime"), ("b", "CreateTime"), ("c", "LogAppendTime"), ("d", "LogAppendTime")]
    {
        create_topic(&mut client, topic, 2, &[("retention.ms", "-1"), ("message.timestamp.type", clock)]);
        assert!(topic == "c" || commit(&mut client, "g", topic, 1, 0) == 0);
    }
    join.session_timeout_ms = 300_000;
    join.protocols[0].metadata = b"\0\0\0\0\0\x03\0\x01a\0\x01b\0\x01c\xff\xff\xff\xff".as_slice().into();
    assert_eq!(client.call(&join, 3).error_code, 0);
    for topic in ["d", "c", "b", "a"] {
        produce(&mut client, topic, 0, batch(&["a"]));
        expire(&mut client, topic, "retention.ms");
    }
    let loss = only_loss(&broker);
    assert_eq!((loss.kind, loss.topic.as_deref()), (LossKind::Expired, Some("a")));
}

#[test]
fn a_subscription_loses_records_like_a_group_with_members() {
    let broker = TestBroker::fresh(&FREQUENT_RETENTION);
    let mut client = coordinator(&broker);
    create_topic(&mut client, "orders", 1, &[("retention.ms", "-1")]);
    produce(&mut client, "orders", 0, batch(&["a"]));
    assert_eq!(commit(&mut client, "pillion-subscription-billing", "orders", 0, 0), 0);
    expire(&mut client, "orders", "retention.ms");
    assert_eq!(only_loss(&broker).kind, LossKind::Expired);
}

#[test]
fn unread_markers_and_aborted_records_are_no_loss() {
    let broker = TestBroker::fresh(&FREQUENT_RETENTION);
    let mut client = coordinator(&broker);
    producer::find_coordinator(&mut client);
    create_topic(&mut client, "orders", 1, &[("retention.ms", "-1")]);
    let mut identity = producer::init(&mut client, producer::ID, 5);
    for is_committed in [true, false] {
        assert_eq!(producer::write(&mut client, "orders", 0, producer::batch(identity, 0, &["a"]), 12).0, 0);
        identity = producer::end(&mut client, identity, is_committed, 5);
    }
    eventually("the markers", || producer::stable(&mut client, "orders", 0) == 4);
    [("done", 1), ("stuck", 0)]
        .into_iter()
        .for_each(|(group, at)| assert_eq!(commit(&mut client, group, "orders", 0, at), 0));
    expire(&mut client, "orders", "retention.ms");
    assert_eq!(only_loss(&broker).group.as_deref(), Some("stuck"));
}

#[test]
fn a_share_group_loses_the_records_that_it_has_not_finished_also_on_a_full_disk() {
    for (last_accepted, has_left, count) in [(0, false, 1), (0, true, 1), (1, false, 0)] {
        let disk = SimulatedDisk::new();
        let broker = consumer::start_on(&disk, &FREQUENT_RETENTION);
        let (mut client, topic_id) = consumer::queue(&broker, &["a", "b"]);
        let mut worker = Consumer::join(&broker, "a", topic_id);
        assert_eq!((worker.poll().len(), worker.acknowledge(&[(0, last_accepted, &[ACCEPT])])), (2, 0));
        if has_left {
            worker.leave();
        }
        disk.fill_after(0);
        expire(&mut client, consumer::TOPIC, "retention.ms");
        let groups = Vec::from_iter(broker.observer().losses().into_iter().map(|loss| loss.group));
        assert_eq!(groups, vec![Some(consumer::GROUP.to_owned()); count]);
    }
}
