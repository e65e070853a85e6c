//! Doctor's findings about the copies of the slot that backups keep.

use super::{Found, Verdict};
use crate::backup::{RetainedCopy, read_copies};
use crate::postgres::quoting::literal;
use crate::postgres::{Control, ControlError};
use crate::preflight::{Check, slot_state};

impl Found {
    pub(super) async fn slot_copies(&mut self, control: &Control, slot: &str) -> Result<(), ControlError> {
        let copies = read_copies(control, slot).await?;
        if copies.is_empty() {
            return Ok(());
        }
        let has_slot = slot_state(control, slot).await?.is_some();
        for copy in &copies {
            let (verdict, message) = describe(copy, has_slot);
            self.of(Check::Capacity, verdict, message);
        }
        let is_full = "select count(*) >= current_setting('max_replication_slots')::int8
            from pg_replication_slots where plugin is distinct from 'pgrepack'";
        if control.client().query_one(is_full, &[]).await?.try_get(0)? {
            let message = "no replication slot is free, but each backup copies the slot before it drops the previous copy. Raise max_replication_slots and restart PostgreSQL";
            self.of(Check::Capacity, Verdict::Warning, message.to_owned());
        }
        Ok(())
    }
}

fn describe(copy: &RetainedCopy, has_slot: bool) -> (Verdict, String) {
    let subject = format!("{}, the slot's copy for backup {},", copy.name, copy.number);
    let retains = format!("{subject} retains {:.1} MiB of WAL", copy.retained_bytes as f64 / f64::from(1 << 20));
    let warning = match (copy.is_lost, has_slot) {
        (false, true) => return (Verdict::Passed, format!("{retains} beyond what the slot retains")),
        (true, true) => format!(
            "{subject} is invalidated, so a restore would lack the events since that backup. Run `pillion backup now`, and check max_slot_wal_keep_size and idle_replication_slot_timeout"
        ),
        (_, false) => format!(
            "{retains}, but the slot itself does not exist. Unless you are restoring that backup, run `SELECT pg_drop_replication_slot({})`",
            literal(&copy.name)
        ),
    };
    (Verdict::Warning, warning)
}
