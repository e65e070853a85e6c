//! The journal in a story: rounds, checkpoints and failed writes, in the order of `partition::journal`.

use std::path::Path;

use super::broker::{ROOT, SimulatedBroker};
use super::run::{End, Simulation};
use crate::storage::data_directory::{META, meta_value};
use crate::storage::disk::{Disk, SimulatedDisk};
use crate::storage::journal::{self, Frame, JournalFile};
use crate::storage::log::LogPosition;
use crate::storage::names::JOURNAL;

/// So small that stories fill it.
const CAPACITY: u64 = 10_000;

/// The journal of a broker with one partition.
#[derive(Default)]
pub(super) struct SimulatedJournal {
    file: Option<JournalFile>,
    /// A round that has begun, and the end that it makes durable. It excludes a sync of the log.
    pub(super) round: Option<(Frame, LogPosition)>,
    /// Whether a replay may find entries.
    pub(super) has_entries: bool,
    /// Whether no sync of the log has covered them.
    pub(super) is_needed: bool,
    /// Whether it is full or has failed, and takes no entries until a checkpoint.
    is_checkpoint_due: bool,
}

impl SimulatedBroker {
    /// Copies the log's tail into a frame, if the journal can take it.
    pub(super) fn begin_round(&mut self) {
        let journal = &mut self.journal;
        if self.is_async || self.pending.is_some() || journal.round.is_some() || journal.is_checkpoint_due {
            return;
        }
        if journal.file.is_none() {
            journal.file = JournalFile::create(&self.disk, Path::new(ROOT), CAPACITY).ok();
        }
        let (mut frame, tail) = (Frame::default(), self.log.tail_after(self.high_watermark));
        let size = tail.as_ref().map_or(0, |tail| frame.size_with(tail));
        journal.is_checkpoint_due = journal.file.as_ref().is_none_or(|file| size > file.room());
        if !journal.is_checkpoint_due && tail.is_some_and(|tail| frame.push(0, &tail).is_ok()) {
            (journal.round, journal.has_entries, journal.is_needed) = (Some((frame, self.log.end())), true, true);
        }
    }

    /// Writes and syncs the frame of the round that has begun.
    pub(super) fn finish_round(&mut self) {
        let Some((mut frame, end)) = self.journal.round.take() else { return };
        if self.journal.file.as_mut().expect("a round has a file").append(&mut frame).is_err() {
            (self.journal.file, self.journal.is_checkpoint_due) = (None, true);
            return;
        }
        self.log.journaled(end.offset);
        self.durable_end = end.offset;
        self.advance(end);
    }
}

impl Simulation {
    /// Finishes the round, or runs a whole one. `failing` makes its write (1) or its sync (2) fail.
    pub(super) fn finish_round(&mut self, failing: Option<u64>) {
        self.broker.begin_round();
        if let Some(operation) = failing.filter(|_| self.broker.journal.round.is_some()) {
            self.disk.fail_nth_operation(self.disk.operations() + operation);
        }
        self.broker.finish_round();
        self.note_durable();
    }

    /// Syncs the log and discards the entries. They stay if the journal can be neither reset nor removed.
    pub(super) fn checkpoint_journal(&mut self) -> Option<End> {
        if self.broker.journal.is_needed
            && let Some(end) = self.finish_sync()
        {
            return Some(end);
        }
        let journal = &mut self.broker.journal;
        if journal.file.as_mut().is_none_or(|file| file.reset().is_err()) {
            journal.file = None;
            journal.is_checkpoint_due = true;
            journal::remove(&self.disk, Path::new(ROOT)).ok()?;
        }
        (journal.has_entries, journal.is_checkpoint_due) = (false, false);
        None
    }
}

/// An earlier release must refuse every directory that has a journal.
pub(super) fn check_format(disk: &SimulatedDisk) {
    let root = Path::new(ROOT);
    if disk.length_of(&root.join(JOURNAL)).expect("reads").is_some() {
        let meta = disk.read_small(&root.join(META), 100).expect("reads").expect("exists");
        assert_eq!(meta_value(&String::from_utf8_lossy(&meta), "pillion.format").as_deref(), Some("2"));
    }
}
