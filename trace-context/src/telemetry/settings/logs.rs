//! Logs by OTLP: off unless somebody asks for them.

use std::time::Duration;

use super::ExportSettings;
use super::collector::{self, Signal};
use super::values::Environment;

/// Log records are sent when `OTEL_LOGS_EXPORTER` names `otlp`, or when they have an endpoint of their own. One endpoint
/// for all signals is not enough: many have Jaeger there, which takes no logs, and lines go to standard error anyway.
pub(super) fn read(environment: &mut Environment<'_>) -> Option<ExportSettings> {
    const DEFAULT_SCHEDULE_DELAY: Duration = Duration::from_secs(1);
    const DEFAULT_EXPORT_TIMEOUT: Duration = Duration::from_secs(30);
    const DEFAULT_QUEUE_SIZE: usize = 2048;
    const DEFAULT_BATCH_SIZE: usize = 512;

    if !environment.is_signal_wanted("OTEL_LOGS_EXPORTER", "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT") {
        return None;
    }
    let mut collector = collector::read(environment, Signal::Logs)?;
    let export_timeout = environment.milliseconds("OTEL_BLRP_EXPORT_TIMEOUT").unwrap_or(DEFAULT_EXPORT_TIMEOUT);
    collector.timeout = collector.timeout.min(export_timeout);
    let queue_size = environment.count("OTEL_BLRP_MAX_QUEUE_SIZE").unwrap_or(DEFAULT_QUEUE_SIZE);
    let batch_size = environment.count("OTEL_BLRP_MAX_EXPORT_BATCH_SIZE").unwrap_or(DEFAULT_BATCH_SIZE);
    let schedule_delay = environment.milliseconds("OTEL_BLRP_SCHEDULE_DELAY").unwrap_or(DEFAULT_SCHEDULE_DELAY);
    Some(ExportSettings { collector, queue_size, batch_size: batch_size.min(queue_size), schedule_delay })
}
