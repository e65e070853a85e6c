//! The process, under the names that Prometheus' own client libraries use.

use super::declared;
use crate::exposition::Exposition;
use crate::process;

/// Writes what the operating system knows; nothing where it does not say.
pub(super) fn write(exposition: &mut Exposition) {
    let Some(seen) = process::look() else { return };
    exposition.single(declared::PROCESS_CPU_SECONDS_TOTAL, seen.cpu_seconds);
    exposition.single(declared::PROCESS_RESIDENT_MEMORY_BYTES, seen.resident_bytes);
    exposition.single(declared::PROCESS_VIRTUAL_MEMORY_BYTES, seen.virtual_bytes);
    exposition.single(declared::PROCESS_THREADS, seen.threads);
    exposition.single(declared::PROCESS_START_TIME_SECONDS, seen.started_seconds);
    exposition.single(declared::PROCESS_OPEN_FDS, seen.open_files);
    if let Some(max) = seen.open_files_max {
        exposition.single(declared::PROCESS_MAX_FDS, max);
    }
}
