//! Cuts of a leader, and new sets that are founded on them.

use pillion_broker::backup::CutError;
use pillion_wire::messages::ProduceRequest;

use crate::backups::{COMPACTED, EAGER, block_on, overwrite, restore_to_disk, take_cut};
use crate::groups::share::consumer::alter;
use crate::replica_sets::clients::STABLE;
use crate::replica_sets::set::{Set, TOPIC};
use crate::support::{batch, create_topic, eventually, produce_request, produce_with, read_all};

#[test]
fn a_change_of_leader_abandons_the_cut_and_the_successor_has_the_note() {
    let mut set = Set::formed(2, &[]);
    set.produce("before");
    let (leader, follower) = (set.leader(), set.followers()[0]);
    let [old, new] = [leader, follower].map(|node| set.process(node).broker.backup_source());
    block_on(old.set_note(Some("history".to_owned()))).unwrap();
    assert!(!new.is_leader() && matches!(block_on(new.begin_cut()), Err(CutError::NotLeader)));
    let (preview, pending) = (block_on(old.preview()).unwrap(), block_on(old.begin_cut()).unwrap());
    // This also checks that the cut keeps no log in memory.
    set.stop(leader);
    assert!(matches!(block_on(pending.finish()), Err(CutError::NotLeader)));
    assert!(preview.logs[1].segments[0].read_at(0, &mut [0]).is_err());
    set.produce("after");
    assert_eq!(new.note().as_deref(), Some("history"));
    assert!(take_cut(&new).leader_epoch > preview.leader_epoch);
}

#[test]
fn a_cut_of_uncommitted_records_fails_with_its_leader() {
    let mut set = Set::formed(2, &STABLE);
    set.produce("committed");
    let leader = set.leader();
    let _held = set.disk(set.followers()[0]).hold_syncs_of("/data/orders-0");
    let request = ProduceRequest { acks: 1, ..produce_request(TOPIC, 0, batch(&["uncommitted"])) };
    let offset = produce_with(&mut set.client(leader), &request, 12).base_offset;
    let source = set.process(leader).broker.backup_source();
    let pending = block_on(source.begin_cut()).unwrap();
    let finishing = std::thread::spawn(|| block_on(pending.finish()));
    assert_eq!(block_on(source.preview()).unwrap().logs.last().unwrap().end, offset);
    set.kill(leader);
    assert!(matches!(finishing.join().unwrap(), Err(CutError::NotLeader)));
}

#[test]
fn a_leaders_backup_founds_a_new_set_whose_follower_copies_its_gaps() {
    let set = Set::formed(2, &EAGER[1..]);
    set.produce("before");
    let client = &mut set.leader_client();
    create_topic(client, "table", 1, &COMPACTED);
    overwrite(client, "table", 1..11);
    eventually("compaction", || read_all(client, "table", 0).len() == 2);
    assert_eq!(alter(client, (2, "table"), &[("cleanup.policy", "delete"), ("retention.ms", "-1")]), 0);
    let mut restored = Set::new(&[("cluster.size", "2")]);
    restore_to_disk(&take_cut(&set.process(set.leader()).broker.backup_source()), restored.disk(3)).unwrap();
    drop(set);
    restored.start(3);
    restored.await_in_sync(&[3]);
    restored.start(4);
    restored.await_in_sync(&[3, 4]);
    restored.kill(restored.leader());
    restored.produce("after");
    assert_eq!(restored.values(), ["before", "after"]);
    assert_eq!(read_all(&mut restored.leader_client(), "table", 0).len(), 2);
}
