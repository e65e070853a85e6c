//! The broker's backups.

use crate::exposition::Exposition;
use crate::exposition::Kind::Gauge;
use crate::internal::Backups;

pub(super) fn write(exposition: &mut Exposition, backups: &Backups) {
    let help = "1 while a restored directory waits for --resume-after-restore.";
    exposition.gauge("pillion_restore_awaits_resume", help, u8::from(backups.awaits_resume));
    if backups.awaits_resume {
        return;
    }
    let newest = backups.newest_ms.unwrap_or(0) / 1000;
    exposition.gauge(
        "pillion_backup_last_success_timestamp_seconds",
        "Time of the newest backup, or 0 if none is known.",
        newest,
    );
    exposition.gauge(
        "pillion_backup_interval_seconds",
        "The time between backups.",
        backups.interval_ms as f64 / 1000.0,
    );
    exposition.gauge("pillion_backup_problems", "Errors and warnings of the last attempt.", backups.problems.len());
    exposition.counter("pillion_backup_failures_total", "Failed attempts.", backups.failures);
    exposition.counter(
        "pillion_backup_uploaded_bytes_total",
        "Compressed bytes that backups have added.",
        backups.uploaded_bytes,
    );
    let mut retained =
        exposition.family(Gauge, "pillion_backup_retained_wal_bytes", "WAL that the copies of the slot retain.");
    for (name, wal) in &backups.wal {
        retained.series(&[("connector", name)], wal.bytes);
    }
    let mut covered =
        exposition.family(Gauge, "pillion_backup_wal_complete", "1 while all WAL since the newest backup is retained.");
    for (name, wal) in &backups.wal {
        covered.series(&[("connector", name)], u8::from(wal.covers_newest));
    }
}
