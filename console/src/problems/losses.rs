//! The records that the broker has lost. They stay on the list until someone dismisses them.

use pillion_broker::losses::{Loss, LossKind};

use super::problem::age_of;
use super::{Problem, Subject, codes};

/// The problem of an entry in a data directory's ledger.
pub fn of_loss(Loss { id, kind, topic, group, time_ms, detail }: &Loss, now_ms: i64) -> Problem {
    let code = match kind {
        LossKind::Discarded => codes::RECORDS_DISCARDED,
        LossKind::Expired | LossKind::Unattended => codes::RECORDS_EXPIRED,
        LossKind::Stranded => codes::RECORDS_STRANDED,
    };
    let subject = group.as_ref().map_or(Subject::only("broker"), |group| Subject::named("group", group));
    let time = if *time_ms > 0 { format!("{} ago", age_of(*time_ms, now_ms)) } else { "at an unknown time".to_owned() };
    let place = topic.as_ref().map(|topic| format!(", in {topic}")).unwrap_or_default();
    let mut problem = code
        .of(&subject, format!("{time}{place}. {detail}"))
        .critical_if(*kind != LossKind::Unattended)
        .revealing(topic.as_deref(), group.as_deref())
        .until_dismissed(id);
    if *kind == LossKind::Unattended && group.is_some() {
        problem.fix += &subject.complete(" If the group is no longer used, `pillion group delete NAME` is enough.");
    }
    problem
}
