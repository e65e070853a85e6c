//! Recognizes a database that has gone back in time, and says how to keep its lost events undone.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::assessment::Assessment;
use super::diagnosis::Diagnosis;
use super::error::Result;
use super::outbox::Outbox;
use super::slot::{Cause, becomes_free};
use super::tails::{self, header};
use super::{Attempt, Doubt, tables};
use crate::config::OnFailure;
use crate::connector::error::ConnectorError;
use crate::handle::Connector;
use crate::status::Lineage;

const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(60);
// A slot that is too long to be read must leave the lineage unclear, although its probe reports no error.
const _: () = assert!(EXAMINATION_TIMEOUT.as_secs() < super::probe::READ_TIME_MAX.as_secs());
/// The number of records among which the first lost event is searched.
const SEARCHED_RECORDS_MAX: usize = 1000;
const FAILOVER_ADVICE: &str = "A failover or a restore has lost commits, and the subscriptions wait until a recovery has listed their \
    events. If the connector has failed, run `pillion recover`, which shows its plan and asks";

#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Intact,
    Unclear,
    /// A promotion has lost the last commits, and nothing else is in doubt.
    FailedOver,
    Rewound,
    /// The only evidence is that the last published row is missing.
    RewoundUnlessDeleted,
}

/// Tells the process's subscriptions whether the database of a failed connector has gone back in time.
pub(in crate::connector) async fn examine(connector: &Connector, error: &ConnectorError) {
    let lineage = connector.status.lineage();
    if !lineage.is_watched() || connector.on_failure == OnFailure::Stop {
        return;
    }
    if let ConnectorError::Row { .. } | ConnectorError::Table(_) | ConnectorError::Broker { position: Some(_), .. } =
        error
    {
        // The stream has reached an unpublished row. Reading the whole slot at each retry would only load the server.
        return lineage.set(Lineage::Intact(Instant::now()));
    }
    let examining = async {
        let attempt = Attempt::connect(connector).await.ok()?;
        let found = find(&attempt).await.ok();
        attempt.client.shutdown().await;
        found
    };
    lineage.set(timeout(EXAMINATION_TIMEOUT, examining).await.ok().flatten().unwrap_or(Lineage::Unclear));
}

async fn find(attempt: &Attempt<'_>) -> Result<Lineage> {
    // A slot that is in use cannot be read, so it would show no gap.
    if !attempt.is_polled() && !becomes_free(attempt).await {
        return Ok(Lineage::Unclear);
    }
    let intact = Lineage::Intact(Instant::now());
    if attempt.connector.capture.is_enabled() {
        return Ok(match tables::cause(attempt).await? {
            Some(Cause::Rewound | Cause::Diverged) => Lineage::Rewound(advice(None)),
            Some(Cause::Replaced { .. } | Cause::UnknownFork) => Lineage::Unclear,
            _ => intact,
        });
    }
    match Diagnosis::of(attempt).await? {
        Some(diagnosis) => lineage(attempt, &diagnosis).await,
        None => Ok(intact),
    }
}

/// The meaning of a gap for the subscriptions.
pub(super) async fn lineage(attempt: &Attempt<'_>, diagnosis: &Diagnosis) -> Result<Lineage> {
    let is_replaced = diagnosis.stored.as_ref().is_some_and(|it| it.progress.system_id != diagnosis.server.system_id);
    let options = &attempt.connector.recovery;
    let rewound = |time| Lineage::Rewound(if options.skips_undone { skipping_advice(time) } else { advice(time) });
    Ok(match judge(&diagnosis.assessment, is_replaced) {
        Finding::FailedOver if options.skips_undone => Lineage::Rewound(FAILOVER_ADVICE.to_owned()),
        Finding::FailedOver if !attempt.connector.recovers() => Lineage::Unclear,
        Finding::Intact | Finding::FailedOver => Lineage::Intact(Instant::now()),
        Finding::Unclear => Lineage::Unclear,
        Finding::Rewound => rewound(time_before_loss(attempt, diagnosis).await?),
        Finding::RewoundUnlessDeleted if diagnosis.anchor.as_ref().is_some_and(|it| it.lacks_rows) => Lineage::Unclear,
        // A service that deletes its rows leaves no older one, whereas a restore does.
        Finding::RewoundUnlessDeleted => match time_before_loss(attempt, diagnosis).await? {
            None => Lineage::Unclear,
            time => rewound(time),
        },
    })
}

/// `is_replaced` means that the server has another system identifier.
fn judge(assessment: &Assessment, is_replaced: bool) -> Finding {
    // A missing row alone may only mean that the service deletes its rows.
    let may_be_dump = is_replaced || assessment.has_changed_publication;
    let shows_restore = |doubt: &Doubt| match doubt {
        Doubt::Rewound | Doubt::Moved(..) | Doubt::NoAnchor => true,
        Doubt::MissingWitness(..) => may_be_dump,
        _ => false,
    };
    if !assessment.has_lost_commits {
        Finding::Intact
    } else if assessment.doubts.is_empty() {
        Finding::FailedOver
    } else if assessment.doubts.iter().any(shows_restore) {
        let rests_on_row = assessment.doubts.iter().any(|it| matches!(it, Doubt::MissingWitness(..) | Doubt::NoAnchor));
        if rests_on_row { Finding::RewoundUnlessDeleted } else { Finding::Rewound }
    } else {
        Finding::Unclear
    }
}

fn restore_command(time: Option<String>) -> String {
    match time {
        Some(time) => format!("`pillion restore --at {time}`"),
        None => "`pillion restore --at TIME` with a time just before the database's recovery point".to_owned(),
    }
}

/// The advice with `undone.events=skip`.
fn skipping_advice(time: Option<String>) -> String {
    format!(
        "The topics have events that the database lacks. Run `pillion recover`, which shows its plan and asks. The \
         subscriptions then skip those events, unless you add --keep-undone. If Kafka consumers must not receive them \
         either, follow docs/failover.md#remove-the-undone-events-with-a-backup instead, with {}",
        restore_command(time)
    )
}

fn advice(time: Option<String>) -> String {
    let restore = restore_command(time);
    format!(
        "The topics have events that the database lacks. If you restored it to undo them, stop pillion, move its data \
         directory away, run {restore}, and start once with --resume-after-restore. Without a backup, see \
         docs/failover.md#undo-a-bad-deploy. To keep those events and let subscriptions deliver them, run `pillion recover`, \
         which shows its plan and asks"
    )
}

/// The latest time at which the topics had none of the lost events, in RFC 3339 format.
async fn time_before_loss(attempt: &Attempt<'_>, diagnosis: &Diagnosis) -> Result<Option<String>> {
    let outbox = Outbox::open(attempt, None).await?;
    let last_row_ms = outbox.last_time_before(diagnosis.assessment.bound.published_ms).await?;
    let mut time = None;
    if let Some(last_row_ms) = last_row_ms {
        // The role may not be allowed to read the topics, and an earlier time is safe.
        let first_lost_ms = first_lost_ms(attempt, &outbox, diagnosis, last_row_ms).await.unwrap_or_default();
        let time_ms = first_lost_ms.map_or(last_row_ms, |time_ms| time_ms - 1);
        let query = format!(r#"select to_char(to_timestamp({time_ms} / 1000.0), 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')"#);
        time = Some(outbox.client.query_one(&query, &[]).await?.try_get(0)?);
    }
    outbox.client.batch_execute("COMMIT").await?;
    Ok(time)
}

/// The commit time of the first event since `from_ms` whose row the database lacks.
async fn first_lost_ms(
    attempt: &Attempt<'_>,
    outbox: &Outbox<'_>,
    diagnosis: &Diagnosis,
    from_ms: i64,
) -> Result<Option<i64>> {
    if attempt.connector.router.event_timestamp.is_some() {
        return Ok(None);
    }
    let mut earliest = std::collections::BTreeSet::new();
    for topic in diagnosis.stored.iter().flat_map(|it| it.topics()) {
        let reading = tails::read(attempt, topic, from_ms, |record| {
            earliest.extend(header(record, "id").map(|id| (record.timestamp_ms.max(from_ms), tails::id_text(id))));
            if earliest.len() > SEARCHED_RECORDS_MAX {
                earliest.pop_last();
            }
            Ok(())
        });
        reading.await?;
    }
    let lost = outbox.lacking(earliest.iter().map(|(_, id)| id.clone()).collect()).await?;
    Ok(earliest.iter().find(|(_, id)| lost.contains(id)).map(|(time_ms, _)| *time_ms))
}

#[cfg(test)]
mod tests {
    use super::Finding::{FailedOver, Intact, Rewound, RewoundUnlessDeleted, Unclear};
    use super::*;

    #[test]
    fn only_a_restore_is_a_rewind() {
        let missing = || Some(Doubt::MissingWitness(String::new(), String::new()));
        let moved = || Some(Doubt::Moved(String::new(), String::new()));
        let lost = |doubt: Option<Doubt>| Assessment {
            has_lost_commits: true,
            doubts: Vec::from_iter(doubt),
            ..Assessment::default()
        };
        let recreated = Assessment { has_changed_publication: true, ..lost(missing()) };
        for (name, assessment, is_replaced, expected) in [
            ("failover", lost(None), false, FailedOver),
            ("complete move", Assessment { has_lost_commits: false, ..lost(moved()) }, true, Intact),
            ("base backup", lost(Some(Doubt::Rewound)), false, Rewound),
            ("recent point at a new address", lost(moved()), false, Rewound),
            ("dump on a new server", lost(missing()), true, RewoundUnlessDeleted),
            ("dump on the same server", recreated, false, RewoundUnlessDeleted),
            ("polled outbox", lost(Some(Doubt::NoAnchor)), false, RewoundUnlessDeleted),
            ("deleted rows", lost(missing()), false, Unclear),
            ("failover with messages", lost(Some(Doubt::Messages)), false, Unclear),
        ] {
            assert_eq!(judge(&assessment, is_replaced), expected, "{name}");
        }
    }
}
