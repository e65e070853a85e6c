//! Which data directories may join a replica set, and how one leaves it.

use std::path::Path;
use std::sync::Arc;

use super::super::*;
use super::node::{CLUSTER_ID, Node, config};
use crate::state::TopicSpec;
use crate::storage::disk::SimulatedDisk;
use crate::storage::in_words;

fn open_as_member(disk: &SimulatedDisk) -> DataDirectory {
    DataDirectory::open_as_member(Arc::new(disk.clone()), Path::new("/data"), 1).expect("opens")
}

/// Runs `work` on a single node, and stops it cleanly.
fn alone<T>(disk: &SimulatedDisk, work: impl FnOnce(&BrokerState) -> T) -> Result<T, StartError> {
    let mut config = config(1);
    let storage = Storage::lock(Arc::new(disk.clone()), &mut config, DataDirectory::open)?;
    let security = LoadedSecurity::load(&config).expect("valid security settings");
    let state = storage.open(config, security, None)?;
    let result = work(&state);
    storage.close(&state).expect("closes");
    Ok(result)
}

fn create_topic(state: &BrokerState) {
    let config = TopicConfig::inherited(&state.topic_defaults());
    state
        .create_topics(vec![TopicSpec { name: "local".to_owned(), partitions: 1, config }])
        .remove(0)
        .expect("creates");
}

#[test]
fn an_empty_directory_takes_the_sets_cluster_id_and_keeps_it() {
    let disk = SimulatedDisk::new();
    let mut directory = open_as_member(&disk);
    let directory_id = directory.directory_id();
    directory.join(CLUSTER_ID, false).expect("joins");
    drop(directory);
    disk.crash(1);
    let mut directory = open_as_member(&disk);
    assert_eq!(
        (directory.is_member(), directory.cluster_id(), directory.directory_id()),
        (true, CLUSTER_ID, directory_id)
    );
    let refusal = in_words(&directory.join("another", false).expect_err("a refusal"));
    assert!(refusal.contains(&format!("belongs to cluster {CLUSTER_ID}")), "{refusal}");
}

#[test]
fn a_single_nodes_data_enters_a_set_only_as_its_founder() {
    let disk = SimulatedDisk::new();
    alone(&disk, create_topic).expect("runs");
    let mut directory = open_as_member(&disk);
    let cluster_id = directory.cluster_id().to_owned();
    assert!(in_words(&directory.join(CLUSTER_ID, true).expect_err("a refusal")).contains("belongs to cluster"));
    assert!(in_words(&directory.join(&cluster_id, false).expect_err("a refusal")).contains("outside the replica set"));
    drop(directory);
    alone(&disk, |_| ()).expect("a refusal changes nothing");
    open_as_member(&disk).join(&cluster_id, true).expect("founds the set");
    assert!(alone(&disk, |_| ()).is_err());
}

#[test]
fn a_members_directory_runs_alone_only_when_the_operator_asks_and_then_cannot_rejoin() {
    let disk = SimulatedDisk::new();
    let (leader, follower) = (Node::leader(&SimulatedDisk::new(), 2, 5), Node::follower(&disk, 1));
    let topic_id = leader.create("orders", 3);
    let mut link = follower.connect(&leader);
    link.copy_all();
    leader.state.delete_topic("orders").expect("deletes");
    leader.create("orders", 0);
    link.tells_high_watermark = false;
    link.copy_all();
    drop(link);
    let directory_id = follower.state.directory_id;
    follower.crash(&disk, 1);

    let refusal = in_words(&alone(&disk, |_| ()).expect_err("a refusal"));
    assert!(refusal.contains("Start with --cluster") && refusal.contains("/data/standalone.signal"), "{refusal}");
    disk.open(Path::new("/data/standalone.signal")).expect("creates");
    for _ in 0..2 {
        let check = |state: &BrokerState| {
            let orders = state.topics.by_name("orders").expect("a topic");
            assert_eq!((orders.id, orders.partitions[0].offsets().high_watermark), (topic_id, 3));
            assert!(state.leader_epoch() > 5 && state.directory_id != directory_id);
        };
        alone(&disk, check).expect("runs");
    }
    alone(&disk, create_topic).expect("runs");
    assert!(open_as_member(&disk).join(CLUSTER_ID, false).is_err());
}

#[test]
fn a_single_node_must_resolve_its_conditional_commits_before_it_joins() {
    let disk = SimulatedDisk::new();
    alone(&disk, BrokerState::enable_conditional_commits).expect("runs");
    drop(open_as_member(&disk));
    crate::storage::data_directory::mark_conditional(&disk, Path::new("/data"), true).expect("writes");
    let refusal = DataDirectory::open_as_member(Arc::new(disk), Path::new("/data"), 1).err().expect("a refusal");
    assert!(in_words(&refusal).contains("Start it once without --cluster"), "{refusal:?}");
}
