//! Fills a gap from the outbox table, after the slot was lost or the server replaced.
//!
//! ```text
//!  1  lock, diagnose, fence the former producer, and list the undone events
//!  2  create a temporary slot; its snapshot has exactly the rows that it will not stream
//!  3  compare the rows above the horizon with the topics
//!  4  commit `Progress::recovering`, drop the old slot, and publish the missing rows through the usual engine
//!  5  copy the temporary slot, and commit its position
//! ```
//!
//! Invariant: the anchor does not move before step 5, and no slot matches the progress between steps 4 and 5. So after a
//! crash everything starts again, and the comparison finds what was published meanwhile.
//!
//! A polled outbox has a polling window in place of the slot. Captured tables are [resynchronized](tables) instead.

mod assessment;
mod bound;
mod comparison;
mod diagnosis;
mod doubt;
mod error;
mod losses;
mod outbox;
mod probe;
mod returned;
pub(super) mod rewind;
mod room;
mod slot;
mod source;
mod tables;
mod tails;
#[cfg(test)]
mod tests;
pub(super) mod unattended;

use futures_util::future::BoxFuture;
use pillion_client::Client;
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::config::{Delivery, SourceMode};
use crate::handle::Connector;
use crate::postgres::{Control, Lsn};
use crate::progress::anchor::{Anchor, Point, Sample};
use crate::progress::gap::Gap;
use crate::progress::headers::Recovering;
use crate::progress::{Progress, SourceName};
use crate::publish::{Cluster, KafkaCluster, Publisher};
use crate::setup::notes::DatabaseNote;
use crate::source::polling::{self, identity};
use crate::source::replication::recovery::try_lock;
use crate::source::stored::Table;
use crate::status::Lineage;
use comparison::Comparison;
use diagnosis::Diagnosis;
pub use doubt::Doubt;
pub use error::RecoveryError;
use error::Result;
use losses::Losses;
use outbox::Outbox;
use probe::EventsWithoutRows;
use slot::NewSlot;

const EVENTS_WITHOUT_ROWS: &str =
    "the topics may lack events that have no row, because the service emits logical messages or deletes outbox rows";
const UNREAD_SLOT: &str = "the old slot could not be read to its end, so the topics may lack events if the service has begun \
    to emit logical messages or to delete outbox rows";

/// The work of a recovery, or its result.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The event that caused the gap.
    pub cause: String,
    /// The rows to publish.
    pub missing_rows: u64,
    /// The published events that the database has lost, and that subscriptions will skip.
    pub undone_events: u64,
    /// The reasons for which `on.gap=recover` leaves the decision to a person.
    pub doubts: Vec<Doubt>,
    /// The events that may be lost, repeated or reordered.
    pub risks: Vec<String>,
}

impl Plan {
    /// The texts of its doubts and risks.
    pub fn cautions(&self) -> Vec<String> {
        self.doubts.iter().map(Doubt::to_string).chain(self.risks.iter().cloned()).collect()
    }
}

/// The connections of one attempt.
struct Attempt<'a> {
    connector: &'a Connector,
    control: Control,
    cluster: KafkaCluster,
    client: Client,
}

/// Finds out what [`recover`] would do, and changes nothing. `None` if there is no gap.
pub fn plan(connector: &Connector) -> BoxFuture<'_, Result<Option<Plan>>> {
    Box::pin(async {
        let attempt = Attempt::connect(connector).await?;
        if connector.capture.is_enabled() {
            return tables::plan(&attempt).await;
        }
        let Some(mut diagnosis) = Diagnosis::of(&attempt).await? else {
            return attempt.refuse_skipped_rows().await.map(|()| None);
        };
        let lineage = rewind::lineage(&attempt, &diagnosis).await?;
        let losses = attempt.find_losses(&mut diagnosis, &lineage).await?;
        let outbox = Outbox::open(&attempt, None).await?;
        Ok(Some(Comparison::of(&attempt, &outbox, &diagnosis, losses.as_ref()).await?.plan))
    })
}

/// Fills the gap, unless it has doubts beyond the `accepted` ones. `None` if there is no gap.
pub fn recover<'a>(connector: &'a Connector, accepted: &'a [Doubt]) -> BoxFuture<'a, Result<Option<Plan>>> {
    Box::pin(async {
        let _turn = room::take_turn(connector).await;
        let attempt = Attempt::connect(connector).await?;
        let outcome = attempt.lock_and_run(accepted).await;
        attempt.client.shutdown().await;
        outcome
    })
}

impl<'a> Attempt<'a> {
    async fn connect(connector: &'a Connector) -> Result<Self> {
        if connector.delivery != Delivery::ExactlyOnce {
            let reason = "recovery needs delivery=exactly-once; follow the other steps in the connector's error";
            return Err(RecoveryError::Refused(reason.to_owned()));
        }
        let cluster = KafkaCluster::of(connector);
        Ok(Self {
            connector,
            control: Control::connect(&connector.postgres).await?,
            client: cluster.command_client().await?,
            cluster,
        })
    }

    /// The connector has moved past such rows, so they can no longer be published in order.
    async fn refuse_skipped_rows(&self) -> Result<()> {
        let name = identity::source_name(&self.control, self.connector).await?.map_err(RecoveryError::Interrupted)?;
        match self.cluster.read_stored(&self.client, &name).await?.and_then(|it| Gap::of(&it.headers)) {
            Some(gap) if gap.has_skipped_rows() => Err(RecoveryError::Refused(format!(
                "the connector has already passed a gap ({}). Publish its rows late with `pillion outbox audit --repair`, and then run `pillion dismiss {}`",
                gap.descriptions().join("; "),
                gap.id
            ))),
            _ => Ok(()),
        }
    }

    async fn lock_and_run(&self, accepted: &[Doubt]) -> Result<Option<Plan>> {
        if self.connector.capture.is_enabled() {
            return Box::pin(tables::recover(self)).await;
        }
        let run = Box::pin(self.run(accepted));
        if self.is_polled() {
            return polling::recovery::while_locked(self.connector, run).await?;
        }
        if !try_lock(&self.control, self.connector).await? {
            return Err(RecoveryError::Interrupted("another process is recovering the outbox".to_owned()));
        }
        run.await
    }

    async fn run(&self, accepted: &[Doubt]) -> Result<Option<Plan>> {
        let (connector, status) = (self.connector, &self.connector.status);
        let Some(mut diagnosis) = Diagnosis::of(self).await? else { return Ok(None) };
        let lineage = rewind::lineage(self, &diagnosis).await?;
        status.lineage().set(lineage.clone());
        require_consent(&diagnosis, accepted, &lineage)?;

        let (cause, from_transaction) = (&diagnosis.cause, diagnosis.assessment.bound.xid);
        if !connector.recovery.starts_from_dump {
            tracing::warn!(cause, from_transaction, "recovering from the outbox table");
        }
        status.progress().connected(connector.postgres.location());
        let name = self.name(&diagnosis.server.system_id);
        let progress = diagnosis.stored.as_ref().map(|it| it.progress.clone());
        let mut stored = progress.as_ref();
        match stored.filter(|it| it.system_id != name.system_id) {
            // A poller's progress has no address, so it may belong to a database that is still in use.
            Some(_) if self.is_polled() => stored = None,
            Some(former) => self.cluster.inherit(&self.client, &self.name(&former.system_id), &name).await?,
            None => {}
        }
        let publisher = self.cluster.connect(&name).await?;
        if publisher.progress() != stored {
            return Err(RecoveryError::Interrupted("the progress has changed meanwhile".to_owned()));
        }

        let losses = self.find_losses(&mut diagnosis, &lineage).await?;
        require_consent(&diagnosis, accepted, &lineage)?;
        if let Some(losses) = &losses {
            losses.publish(self).await?;
            status.lineage().set(Lineage::Intact(Instant::now()));
        }

        let comparison = if self.is_polled() {
            let window = polling::recovery::NewWindow::open(connector, &diagnosis.server, stored).await?;
            let comparison = self.fill(publisher, &diagnosis, losses.as_ref(), &window.snapshot, window.sample).await?;
            let publisher = self.fence(&name).await?;
            status.progress().recovered_by_polling();
            commit(publisher, &window.progress).await?;
            comparison
        } else {
            let slot = NewSlot::create(self).await?;
            let comparison = self.fill(publisher, &diagnosis, losses.as_ref(), &slot.snapshot, slot.sample).await?;
            self.finish(slot, diagnosis, &comparison).await?;
            comparison
        };
        tracing::info!(rows = comparison.plan.missing_rows, "the outbox has been recovered");
        Ok(Some(comparison.plan))
    }

    /// Lists the undone events if the subscriptions are to skip them, and adds a doubt if the list may be incomplete.
    async fn find_losses(&self, diagnosis: &mut Diagnosis, lineage: &Lineage) -> Result<Option<Losses>> {
        let losses = match lineage {
            _ if self.connector.recovery.undone_since_ms.is_some() => Box::pin(Losses::find(self, diagnosis)).await?,
            _ if !self.connector.recovery.skips_undone => return Ok(None),
            Lineage::Rewound(_) => Box::pin(Losses::find(self, diagnosis)).await?,
            Lineage::Unclear if diagnosis.assessment.has_lost_commits => {
                Losses::unlisted("nothing shows whether their rows were deleted or lost")
            }
            _ => return Ok(None),
        };
        diagnosis.assessment.doubts.extend(losses.doubts());
        Ok(Some(losses))
    }

    /// Steps 3 and 4.
    async fn fill(
        &self,
        publisher: impl Publisher,
        diagnosis: &Diagnosis,
        losses: Option<&Losses>,
        snapshot: &str,
        sample: Sample,
    ) -> Result<Comparison> {
        let (connector, status) = (self.connector, &self.connector.status);
        // The turn also covers the publishing, because the driver buffers several rows of any size.
        let _turn = crate::memory::sort_turn().await;
        let outbox = Outbox::open(self, Some(snapshot)).await?;
        if outbox.find(&diagnosis.assessment.witnesses).await?.len() < diagnosis.assessment.witnesses.len() {
            return Err(RecoveryError::Interrupted("the outbox has changed meanwhile".to_owned()));
        }
        let mut comparison = Comparison::of(self, &outbox, diagnosis, losses).await?;
        let anchor = self.check_events_without_rows(diagnosis, &outbox, sample, &mut comparison.plan.risks).await?;
        let mut open = comparison.plan.clone();
        open.doubts.retain(|doubt| !losses.is_some_and(|losses| losses.explains(doubt)));
        let Plan { cause, doubts, missing_rows, .. } = &open;
        let was_streamed = |table: &Table| {
            table.catalog.members.len() == 1 && anchor.current.witnesses.contains_key(&table.name().to_string())
        };
        let have_rejoined = diagnosis.assessment.has_changed_publication && outbox.tables.iter().all(was_streamed);
        let cautions = if connector.recovery.starts_from_dump { Vec::new() } else { open.cautions() };
        status.progress().recovering(Recovering {
            anchor,
            report: (!cautions.is_empty()).then(|| format!("because {cause}, and {}", cautions.join("; "))),
            next_xid: sample.next_xid.cast_signed(),
            may_skip_rows: comparison.has_held_rows || doubts.iter().any(Doubt::may_skip_rows),
            compared_from_ms: diagnosis.assessment.bound.time_ms,
            scope: super::start::mark_scope(connector),
            have_rejoined,
            has_new_history: diagnosis.assessment.bound.xid.is_none()
                || diagnosis.assessment.has_lost_commits
                || publisher.progress().is_none_or(|it| it.system_id != diagnosis.server.system_id),
        });
        commit(publisher, &Progress::recovering(&diagnosis.server)).await?;
        if !self.is_polled() {
            slot::remove(self).await?;
        }
        if *missing_rows > 0 {
            let mut connector = connector.clone();
            (connector.adopt_slot, connector.accept_timeline, connector.slot_start_lsn) = (false, false, None);
            let done = CancellationToken::new();
            let rows = source::MissingRows {
                outbox: &outbox,
                missing: &comparison.missing,
                server: &diagnosis.server,
                sample,
                done: &done,
            };
            Box::pin(super::run::run(connector, rows, &self.cluster, done.clone())).await?;
        }
        Ok(comparison)
    }

    /// Adds a risk if the gap may have had events that are in no table. Returns the anchor, which records the finding.
    async fn check_events_without_rows(
        &self,
        diagnosis: &Diagnosis,
        outbox: &Outbox<'_>,
        sample: Sample,
        risks: &mut Vec<String>,
    ) -> Result<Anchor> {
        let mut anchor = diagnosis.anchor.clone().unwrap_or_else(|| diagnosis.assessment.bound.as_anchor());
        if anchor.is_restored && !anchor.has_events_without_rows() {
            // The first such event may have followed the backup, or the loss of the broker.
            let finding = if DatabaseNote::EventsWithoutRows.load(&self.control, self.connector).await? > 0 {
                EventsWithoutRows::Found
            } else {
                probe::events_without_rows(self, outbox, Lsn::new(sample.lsn)).await?
            };
            anchor.lacks_rows = finding == EventsWithoutRows::Found;
            if finding == EventsWithoutRows::Unknown {
                risks.push(UNREAD_SLOT.to_owned());
            }
        }
        if anchor.lacks_rows {
            risks.push(EVENTS_WITHOUT_ROWS.to_owned());
        }
        Ok(anchor)
    }

    /// Takes the transactional id for the last commit.
    async fn fence(&self, name: &SourceName) -> Result<<KafkaCluster as Cluster>::Publisher> {
        let publisher = self.cluster.connect(name).await?;
        // The lock is still held after the fence, so nobody else has recovered meanwhile.
        self.control.client().batch_execute("COMMIT").await?;
        Ok(publisher)
    }

    /// Step 5.
    async fn finish(&self, mut slot: NewSlot, diagnosis: Diagnosis, comparison: &Comparison) -> Result<()> {
        let (connector, publisher) = (self.connector, self.fence(&self.name(&diagnosis.server.system_id)).await?);
        slot.keep(self).await?;
        let end = Progress::up_to(&diagnosis.server, Lsn::new(slot.sample.lsn));
        let progress = Progress { commit_lsn: Lsn::new(slot.sample.lsn - 1), ordinal: 1, ..end };
        let former = diagnosis.anchor.unwrap_or_default();
        // If the service deletes its rows, the missing witnesses must show that at the next gap too.
        let has_no_rows = diagnosis.assessment.witnesses.is_empty() && comparison.last_rows.is_empty();
        let witnesses = if has_no_rows && !diagnosis.assessment.doubts.is_empty() {
            former.current.witnesses
        } else {
            diagnosis.assessment.witnesses
        };
        let earlier = Point { horizon: slot.sample.horizon(&progress), witnesses };
        let anchor = Anchor {
            address: connector.postgres.location(),
            since_ms: diagnosis.assessment.bound.since_ms,
            current: earlier.clone(),
            earlier,
            is_restored: false,
            ..former
        };
        connector.status.progress().recovered(anchor, &comparison.last_rows);
        commit(publisher, &progress).await?;
        DatabaseNote::Claim.store(&self.control, connector, slot.sample.time_ms).await;
        Ok(())
    }

    fn is_polled(&self) -> bool {
        self.connector.source_options.mode == SourceMode::Polling
    }

    fn name(&self, system_id: &str) -> SourceName {
        SourceName { system_id: system_id.to_owned(), slot: self.connector.slot.clone() }
    }
}

/// Fails if the diagnosis has a doubt that a person has not accepted.
fn require_consent(diagnosis: &Diagnosis, accepted: &[Doubt], lineage: &Lineage) -> Result<()> {
    let doubts = &diagnosis.assessment.doubts;
    if doubts.iter().all(|doubt| accepted.contains(doubt)) {
        return Ok(());
    }
    let advice = match lineage {
        Lineage::Rewound(advice) => advice,
        _ => "Run `pillion recover`, which shows its plan and asks",
    };
    Err(RecoveryError::Doubtful { advice: advice.to_owned(), cause: diagnosis.cause.clone(), doubts: doubts.clone() })
}

async fn commit(mut publisher: impl Publisher, progress: &Progress) -> Result<()> {
    publisher.commit(progress).await?.await?;
    publisher.close().await;
    Ok(())
}
