//! The ledger's durability, bounds and dismissals.

use super::*;
use crate::storage::disk::SimulatedDisk;

fn orders() -> Subject {
    Subject::discarded(Some("orders"))
}

fn simulated() -> (SimulatedDisk, &'static Path) {
    let (disk, root) = (SimulatedDisk::default(), Path::new("/data"));
    disk.create_directory(root).unwrap();
    disk.sync_all(root).unwrap();
    (disk, root)
}

#[test]
fn repeats_merge_and_a_loss_after_a_dismissal_appears_again() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    (1..=6).for_each(|number| record(&RealDisk, root, orders(), &format!("{number}.")).unwrap());
    let [loss] = read(root).unwrap().try_into().unwrap();
    assert_eq!((loss.topic.as_deref(), &*loss.detail), (Some("orders"), "1. 2. 3. 6."));
    assert!(!dismiss(root, "").unwrap() && !dismiss(root, "..").unwrap());
    assert!(dismiss(root, &loss.id).unwrap() && !dismiss(root, &loss.id).unwrap());
    assert_eq!(read(root).unwrap(), []);
    record(&RealDisk, root, orders(), "7.").unwrap();
    assert_eq!(read(root).unwrap()[0].detail, "7.");
}

#[test]
fn subjects_beyond_the_limit_share_an_entry_and_all_survive_a_power_cut() {
    let (disk, root) = simulated();
    for number in 0..2 * ENTRIES_MAX {
        record(&disk, root, Subject::discarded(Some(&number.to_string())), "Lost.").unwrap();
    }
    disk.crash(0);
    let losses = read_on(&disk, root).unwrap();
    assert_eq!((losses.len(), losses.iter().filter(|loss| loss.topic.is_none()).count()), (ENTRIES_MAX + 1, 1));
}

#[test]
fn neither_a_full_disk_nor_a_damaged_entry_hides_a_loss() {
    let (disk, root) = simulated();
    disk.replace_small(&root.join("pillion-loss-00000000"), b"{\"vers").unwrap();
    disk.create_directory(&root.join("pillion-loss-0")).unwrap();
    disk.fill_after(0);
    record(&disk, root, orders(), "Lost.").unwrap();
    let losses = read_on(&disk, root).unwrap();
    assert!(losses.len() == 2 && losses.iter().all(|loss| loss.detail.contains("cannot be read")), "{losses:?}");
}

#[test]
fn a_members_damage_is_a_loss_once_it_is_not_restored_or_the_member_has_left() {
    let (disk, root) = simulated();
    let topics = || Vec::from_iter(read_on(&disk, root).unwrap().into_iter().filter_map(|loss| loss.topic));
    disk.replace_small(&root.join(REPLICA_SET), b"").unwrap();
    ["restored", "lost"].into_iter().for_each(|topic| suspect(&disk, root, Some(topic), None, "Damaged.").unwrap());
    assert!(topics().is_empty());
    settle(&disk, root, |topic, _| topic == Some("restored")).unwrap();
    suspect(&disk, root, Some("unsettled"), None, "Damaged.").unwrap();
    assert_eq!(topics(), ["lost"]);
    disk.remove(&root.join(REPLICA_SET)).unwrap();
    assert_eq!(topics().len(), 2);
}
