//! The connectors' scheduled events.

use super::declared;
use crate::documents::Schedule;
use crate::exposition::Exposition;
use crate::schedule::summary;
use crate::watched::Watched;

pub(super) fn write(exposition: &mut Exposition, watched: &Watched) {
    let connectors = watched.connectors();
    if connectors.is_empty() {
        return;
    }
    let schedules: Vec<_> = connectors.iter().filter_map(|one| Some((&one.name, summary(one, watched)?))).collect();
    let mut each = |metric, value: fn(&Schedule) -> Option<f64>| {
        let mut family = exposition.family(metric);
        for (connector, schedule) in &schedules {
            if let Some(value) = value(schedule) {
                family.series(&[("connector", connector)], value);
            }
        }
    };
    each(declared::SCHEDULE_RELEASED_EVENTS_TOTAL, |it| Some(it.released as f64));
    each(declared::SCHEDULE_WAITING_EVENTS, |it| (!it.is_stale).then_some(it.waiting as f64));
    each(declared::SCHEDULE_FAILED_EVENTS, |it| (!it.is_stale).then_some(it.failed as f64));
    each(declared::SCHEDULE_OVERDUE_SECONDS, |it| (!it.is_stale).then_some(it.overdue_seconds));
    each(declared::SCHEDULE_BLOCKED, |it| Some(it.is_blocked.into()));
}
