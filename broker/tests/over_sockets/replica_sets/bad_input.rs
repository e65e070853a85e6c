//! Settings and data directories that a replica set refuses.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use pillion_broker::RealDisk;
use pillion_trace_context::causes;

use crate::replica_sets::set::{DATA, Process, Set, TOPIC};
use crate::support::{TestBroker, batch, config, create_topic, produce, read_all};

const ROW_FILE: &str = "pillion.replica-set";

fn start_error(set: &Set, node: i32, settings: &[(&str, &str)]) -> String {
    let mut config = set.config(node);
    settings.iter().for_each(|(key, value)| config.set(key, value).expect("the setting is valid"));
    causes::text(&set.try_start(node, config).err().expect("the start fails"))
}

#[test]
fn settings_that_a_member_cannot_run_with_are_refused() {
    let set = Set::new(&[]);
    for (setting, expected) in [
        (("log.durability", "async"), "log.durability=async is not valid"),
        (("min.insync.replicas", "4"), "at most cluster.size"),
    ] {
        let error = start_error(&set, 1, &[setting]);
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(set.arbiter.row(), None);
}

#[test]
fn another_clusters_directory_is_refused_and_keeps_its_data() {
    let set = Set::formed(2, &[]);
    let start_single = || {
        let config = config(Path::new(DATA), &[("node.id", "3")]);
        TestBroker::try_start(Arc::new(set.machine(3).clone()), config).expect("the broker starts")
    };
    let single = start_single();
    create_topic(&mut single.client(), TOPIC, 1, &[]);
    assert_eq!(produce(&mut single.client(), TOPIC, 0, batch(&["foreign"])).error_code, 0);
    single.stop();

    let stranger = set.try_start(3, set.config(3)).expect("the member starts");
    assert!(stranger.halted().contains("belongs to cluster"), "{}", stranger.halted());
    stranger.stop();
    assert_eq!(read_all(&mut start_single().client(), TOPIC, 0).len(), 1);
}

#[test]
fn a_second_node_with_a_running_members_id_is_refused() {
    let set = Set::formed(2, &[]);
    let mut config = set.config(4);
    config.node_id = 2;
    let refusal = set.try_start(4, config).expect("the member starts").halted();
    assert!(refusal.contains("node 2 is already running"), "{refusal}");
    set.produce("undisturbed");
    set.await_in_sync(&[1, 2]);
}

#[test]
fn a_members_directory_needs_its_set_and_a_known_format() {
    let mut set = Set::formed(2, &[]);
    set.stop(2);
    let single = TestBroker::try_start(Arc::new(set.machine(2).clone()), set.config(2));
    let error = causes::text(&single.err().expect("the start fails"));
    assert!(error.contains("Start with --cluster"), "{error}");

    set.disk(2).flip_bit(Path::new(DATA).join(ROW_FILE), 0, 1).expect("the row is stored");
    let error = start_error(&set, 2, &[]);
    assert!(error.contains(ROW_FILE) && error.contains("newer pillion"), "{error}");
}

#[test]
fn only_the_owner_can_read_the_stored_secret() {
    let (set, directory) = (Set::new(&[]), tempfile::tempdir().expect("a directory can be made"));
    std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).expect("it is ours");
    let config = config(directory.path(), &[("cluster.listener", "127.0.0.1:0")]);
    let member = Process::start(Arc::new(RealDisk), config, &set.arbiter).expect("the member starts");
    let file = set.wait_for("storing the row", || std::fs::metadata(directory.path().join(ROW_FILE)).ok());
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    member.stop();
}
