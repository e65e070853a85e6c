//! The catalogue's part in backups and restores.

use pillion_wire::Message;

use super::{Catalogue, CatalogueError, Counters, first_producer_id};
use crate::storage::log::Log;

const NOTE_KEY: &str = "backup-note";

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
struct NoteRecord {
    text: String,
}

impl Catalogue {
    pub(crate) fn backup_note(&self) -> Result<Option<String>, CatalogueError> {
        Ok(self.entry::<NoteRecord>(NOTE_KEY)?.map(|record| record.text))
    }

    /// Stores or deletes the note durably. Blocks.
    pub(crate) fn put_backup_note(&self, note: Option<String>) -> Result<(), CatalogueError> {
        self.put_entries(NOTE_KEY, [(String::new(), note.map(|text| NoteRecord { text }))])
    }

    /// Runs `work` between two changes, when the whole log is durable and in effect. Blocks.
    ///
    /// # Errors
    /// The catalogue is offline, or this member does not lead.
    pub(crate) fn between_changes<T>(&self, work: impl FnOnce(&Log) -> T) -> Result<T, CatalogueError> {
        let _writing = self.store.writing.lock();
        self.replica.as_ref().map_or(Ok(()), |replica| replica.check_leads())?;
        Ok(work(&*self.store.log()?))
    }

    /// Moves a restored catalogue to a later epoch, and to random producer ids like a new one's, because the original and
    /// other restores may have used any that follow from the backup. The note is deleted, because it belongs to the original's
    /// backups. Blocks.
    pub(crate) fn restart_after_restore(&self, leader_epoch: i32) -> Result<(), CatalogueError> {
        let next_producer_id = first_producer_id();
        let mut changes = Counters { leader_epoch, next_producer_id: Some(next_producer_id) }.changes()?;
        changes.push((NOTE_KEY.to_owned(), None));
        self.store.set_leader_epoch(leader_epoch);
        self.write(changes)?;
        *self.producer_ids.lock() = next_producer_id..next_producer_id;
        Ok(())
    }
}
