//! The process, under the names that Prometheus' own client libraries use.

use crate::exposition::Exposition;
use crate::process;

/// Writes what the operating system knows; nothing where it does not say.
pub(super) fn write(exposition: &mut Exposition) {
    let Some(seen) = process::look() else { return };
    exposition.counter("process_cpu_seconds_total", "Total user and system CPU time.", seen.cpu_seconds);
    exposition.gauge("process_resident_memory_bytes", "Resident memory size.", seen.resident_bytes);
    exposition.gauge("process_virtual_memory_bytes", "Virtual memory size.", seen.virtual_bytes);
    exposition.gauge("process_threads", "Number of threads.", seen.threads);
    exposition.gauge(
        "process_start_time_seconds",
        "Start time of the process since the Unix epoch.",
        seen.started_seconds,
    );
    exposition.gauge("process_open_fds", "Number of open file descriptors.", seen.open_files);
    if let Some(max) = seen.open_files_max {
        exposition.gauge("process_max_fds", "Maximum number of open file descriptors.", max);
    }
}
