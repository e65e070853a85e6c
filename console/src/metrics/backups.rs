//! The broker's backups.

use super::declared;
use crate::documents::Backups;
use crate::exposition::Exposition;

pub(super) fn write(exposition: &mut Exposition, backups: &Backups) {
    exposition.single(declared::RESTORE_AWAITS_RESUME, u8::from(backups.awaits_resume));
    if backups.awaits_resume {
        return;
    }
    let newest = backups.newest_ms.unwrap_or(0) / 1000;
    exposition.single(declared::BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS, newest);
    exposition.single(declared::BACKUP_INTERVAL_SECONDS, backups.interval_ms as f64 / 1000.0);
    exposition.single(declared::BACKUP_PROBLEMS, backups.problems.len());
    exposition.single(declared::BACKUP_FAILURES_TOTAL, backups.failures);
    exposition.single(declared::BACKUP_UPLOADED_BYTES_TOTAL, backups.uploaded_bytes);
    let mut retained = exposition.family(declared::BACKUP_RETAINED_WAL_BYTES);
    for (name, wal) in &backups.wal {
        retained.series(&[("connector", name)], wal.bytes);
    }
    let mut covered = exposition.family(declared::BACKUP_WAL_COMPLETE);
    for (name, wal) in &backups.wal {
        covered.series(&[("connector", name)], u8::from(wal.covers_newest));
    }
}
