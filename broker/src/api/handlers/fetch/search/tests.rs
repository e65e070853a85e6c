use pillion_wire::records::{BatchProducer, EndTransactionMarker};

use super::*;
use crate::config::Durability;
use crate::partition::tests::{batch, partition};
use crate::storage::disk::SimulatedDisk;

#[test]
fn a_transaction_aborted_between_the_look_at_the_offsets_and_the_read_is_told_of() {
    let held = partition(&SimulatedDisk::new(), Durability::Async);
    let (plain, header) = batch(None);
    held.append(&plain, header).expect("appends");
    let (doomed, header) = batch(Some(BatchProducer { id: 7, epoch: 0, base_sequence: 0, transactional: true }));
    held.append_in_transaction(&doomed, header, held.guard(7, 0)).expect("appends");
    let marks = Marks::from(held.offsets());
    held.end_transaction(7, 0, EndTransactionMarker { commit: false, coordinator_epoch: 0 }, false).expect("aborts");
    let slice = held.read(0, 1 << 20, ReadFrom::Memory, Isolation::ReadCommitted).expect("reads").expect("has bytes");
    assert!(slice.length >= plain.len() + doomed.len());

    let topic = Arc::new(WantedTopic::new(Default::default(), "t", false));
    let wanted = Wanted {
        topic,
        partition: 0,
        current_leader_epoch: -1,
        fetch_offset: 0,
        last_fetched_epoch: -1,
        bytes_max: 1 << 20,
    };
    let found = Found::Records(Records::Bytes(vec![0; slice.length].into()));
    let place = Place { has_view: false, wanted, held: Ok(held), marks, found, is_told: true };
    let aborted = place.aborted(Isolation::ReadCommitted).expect("reads").expect("was asked for");
    assert_eq!(Vec::from_iter(aborted.iter().map(|one| (one.producer_id, one.first_offset))), [(7, 1)]);
}
