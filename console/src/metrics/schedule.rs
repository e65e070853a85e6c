//! The connectors' scheduled events.

use crate::exposition::Exposition;
use crate::exposition::Kind::{Counter, Gauge};
use crate::internal::Schedule;
use crate::schedule::summary;
use crate::watched::Watched;

pub(super) fn write(exposition: &mut Exposition, watched: &Watched) {
    let connectors = watched.connectors();
    if connectors.is_empty() {
        return;
    }
    let schedules: Vec<_> = connectors.iter().filter_map(|one| Some((&one.name, summary(one, watched)?))).collect();
    let mut each = |kind, name, help: &str, value: fn(&Schedule) -> f64| {
        let mut family = exposition.family(kind, name, help);
        for (connector, schedule) in &schedules {
            family.series(&[("connector", connector)], value(schedule));
        }
    };
    each(Counter, "pillion_schedule_released_events_total", "Scheduled events moved into the outbox.", |it| {
        it.released as f64
    });
    each(Gauge, "pillion_schedule_waiting_events", "Scheduled events; an estimate from 1,000.", |it| it.waiting as f64);
    each(Gauge, "pillion_schedule_failed_events", "Scheduled events that the outbox rejected.", |it| it.failed as f64);
    each(Gauge, "pillion_schedule_overdue_seconds", "Delay of the oldest due event, or 0.", |it| it.overdue_seconds);
    each(Gauge, "pillion_schedule_blocked", "1 while an error prevents all releases.", |it| it.is_blocked.into());
}
