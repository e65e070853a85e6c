//! An elected member's comparison of its logs with another member's, and the copying of the tails that it lacks.
//!
//! Both members are in a follower's term without a leader, so neither log changes otherwise. Requests are JSON. A response
//! is a line of JSON, followed by batches if it has any.

mod donor;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pillion_trace_context::causes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use donor::respond;

use super::messages::{CATALOGUE, log_name};
use super::{PeerClient, RequestKind};
use crate::membership::{Donor, Standing};
use crate::partition::{Agreement, FetchPosition, LogKey, ReplicaError, ReplicaLog, ReplicaPositions};
use crate::state::BrokerState;

/// A request with the epoch of the election, and whether the donor must have stopped following earlier ones.
type Envelope<R> = (i32, bool, R);

#[derive(Serialize, Deserialize)]
enum Request {
    /// The response is [`Ends`].
    Ends { skip: usize },
    /// The response is a [`Read`]. `cleaned_offset` is that of the last response for this log.
    Read { log: (u128, i32), position: (i64, i32, i64), cleaned_offset: Option<i64> },
}

/// One page of the donor's logs, the catalogue first.
#[derive(Serialize, Deserialize)]
struct Ends {
    standing: Standing,
    logs: Vec<LogEnd>,
    /// The damaged logs, each with the offset up to which it was committed.
    #[serde(default)]
    damaged: Vec<((u128, i32), i64)>,
    /// The `skip` of the next page, if there is one.
    next: Option<usize>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LogEnd {
    log: (u128, i32),
    start: i64,
    high_watermark: i64,
    end: i64,
    epoch: i32,
}

impl LogEnd {
    fn key(&self) -> LogKey {
        (Uuid::from_u128(self.log.0), self.log.1)
    }

    /// Whether this log has records that `own` lacks, or has deleted all that it has.
    fn is_later_than(&self, own: &ReplicaPositions) -> bool {
        let is_later = (self.epoch, self.end) > (own.latest_epoch, own.log_end_offset) && self.end > own.high_watermark;
        is_later || self.start > own.log_end_offset
    }
}

#[derive(Serialize, Deserialize)]
struct Read {
    cleaned_offset: i64,
    step: Step,
}

/// An [`Agreement`] in a response.
#[derive(Serialize, Deserialize)]
enum Step {
    Append,
    Truncate { epoch: i32, end_offset: i64 },
    Restart { log_start_offset: i64 },
}

/// One comparison with a donor. Its public fields are the effects so far, also after a failure.
pub(crate) struct Comparison {
    pub(crate) has_copied: bool,
    /// Whether local records were removed, and have not been replaced.
    pub(crate) has_lost_records: bool,
    /// Whether the donor has records that could not be copied.
    pub(crate) is_incomplete: bool,
    /// Whether either member is known to have had records that the local logs would lack.
    pub(crate) has_more: bool,
    /// The damaged local logs that the donor has intact. The caller discards them, and compares again.
    pub(crate) replaceable: Vec<(Arc<str>, i32)>,
    has_moved_starts: bool,
    broker: Arc<BrokerState>,
    client: PeerClient,
    donor: Donor,
    stopping: CancellationToken,
}

impl Comparison {
    pub(crate) fn new(broker: Arc<BrokerState>, client: PeerClient, donor: Donor, stopping: CancellationToken) -> Self {
        Self {
            has_copied: false,
            has_lost_records: false,
            is_incomplete: false,
            has_more: false,
            has_moved_starts: false,
            replaceable: Vec::new(),
            broker,
            client,
            donor,
            stopping,
        }
    }

    /// Copies what the donor has beyond the local logs, and returns its standing. The future must not be dropped.
    ///
    /// # Errors
    /// The reason, for the log.
    pub(crate) async fn run(&mut self) -> Result<Standing, String> {
        let (mut standing, mut next) = (Standing::Verified, Some(0));
        let own_epoch =
            self.broker.catalogue.replica_log().and_then(|log| log.positions().ok()).map(|it| it.latest_epoch);
        // Each leader begins with a record in the catalogue, which shows whether the donor has missed one.
        let mut donor_epoch = None;
        let unclean_epoch = self.donor.unclean_epoch;
        let is_given_up = |donor_epoch| donor_epoch < unclean_epoch && own_epoch >= unclean_epoch;
        while let Some(skip) = next {
            let (ends, _): (Ends, _) = self.call(&Request::Ends { skip }).await?;
            (standing, next) = (standing.min(ends.standing), ends.next.filter(|next| *next > skip));
            for theirs in ends.logs {
                donor_epoch = donor_epoch.or((theirs.key() == CATALOGUE).then_some(theirs.epoch));
                let Some((log, own)) = self.local_log(&theirs) else { continue };
                // The tail of such a member was never committed, unless it knows better, or an operator gave it up.
                let is_outdated = !self.donor.is_in_sync && donor_epoch < own_epoch;
                if is_outdated && (is_given_up(donor_epoch) || theirs.high_watermark <= own.log_end_offset) {
                    continue;
                }
                let (copied, broker) = (self.copy(&log, own, &theirs).await, Arc::clone(&self.broker));
                self.has_more |= copied != Ok(true) && self.ends_before(theirs.log, theirs.end);
                if !copied.map_err(|error| format!("{}: {error}", log_name(&broker, theirs.key())))? {
                    let (log, donor) = (log_name(&broker, theirs.key()), self.donor.node_id);
                    tracing::error!(log, donor, "a member's copy of a log is later than this one's, but is damaged");
                    (standing, self.is_incomplete) = (Standing::InDoubt, true);
                }
                self.has_moved_starts |= log.adopt(theirs.high_watermark, theirs.start);
                if theirs.key() == CATALOGUE {
                    blocking(move || broker.apply_committed_catalogue())
                        .await?
                        .map_err(|error| causes::text(&error))?;
                }
            }
            self.has_more |=
                !is_given_up(donor_epoch) && ends.damaged.iter().any(|(log, end)| self.ends_before(*log, *end));
        }
        if self.has_moved_starts {
            let broker = Arc::clone(&self.broker);
            blocking(move || broker.write_checkpoints()).await?.map_err(|error| causes::text(&error))?;
        }
        Ok(standing)
    }

    fn ends_before(&self, (topic_id, index): (u128, i32), offset: i64) -> bool {
        let log = self.broker.replica_log(Uuid::from_u128(topic_id), index);
        log.and_then(|log| log.positions().ok()).is_some_and(|own| own.log_end_offset < offset)
    }

    /// The local log, if the donor's can add to it.
    fn local_log(&mut self, theirs: &LogEnd) -> Option<(Arc<dyn ReplicaLog>, ReplicaPositions)> {
        let (topic_id, index) = theirs.key();
        let topics = self.broker.topics.snapshot();
        if let Some(damaged) = topics.by_id(&topic_id).and_then(|it| it.partition(index)).filter(|it| it.is_damaged()) {
            if self.donor.is_in_sync && theirs.end < damaged.committed_checkpoint() {
                self.has_more = true;
            } else if self.donor.is_in_sync {
                self.replaceable.push((Arc::clone(damaged.topic()), index));
            }
            return None;
        }
        let log = self.broker.replica_log(topic_id, index)?;
        let own = log.positions().ok()?;
        // An unclean election has voided the offsets of a log that has not followed a leader since.
        let is_before = |epoch| Some(epoch) < self.donor.unclean_epoch;
        let is_emptied = self.donor.is_in_sync && theirs.start == theirs.end;
        (!is_before(theirs.epoch) || is_before(own.latest_epoch) || is_emptied).then_some((log, own))
    }

    /// Brings one log up to the donor's. Returns false if the donor cannot provide it, because its copy is corrupt.
    async fn copy(
        &mut self,
        log: &Arc<dyn ReplicaLog>,
        mut own: ReplicaPositions,
        theirs: &LogEnd,
    ) -> Result<bool, String> {
        let mut step = self.contradiction(&**log, &own, theirs).map(|step| (step, Bytes::new()));
        let (mut cleaned_offset, had_lost_records) = (None, self.has_lost_records);
        while step.is_some() || theirs.is_later_than(&own) {
            if step.is_none() {
                let position = (own.log_end_offset, own.latest_epoch, own.log_start_offset);
                let request = Request::Read { log: theirs.log, position, cleaned_offset };
                let (read, batches): (Read, _) = self.call(&request).await?;
                (cleaned_offset, step) = (Some(read.cleaned_offset), Some((read.step, batches)));
            }
            let Some((step, batches)) = step.take() else { break };
            let is_removal = !matches!(step, Step::Append);
            if matches!(step, Step::Truncate { .. }) && !self.donor.is_in_sync {
                return Ok(true);
            }
            self.broker.partitions.dirty.below_limit(batches.len()).await;
            let (broker, for_change) = (Arc::clone(&self.broker), Arc::clone(log));
            let applied =
                blocking(move || apply(&broker, for_change, step, &batches, cleaned_offset.unwrap_or(0))).await?;
            let before = std::mem::replace(&mut own, log.positions().map_err(|error| causes::text(&error))?);
            self.has_moved_starts |= own.log_start_offset != before.log_start_offset;
            self.has_copied |= !is_removal && own != before;
            self.has_lost_records |= is_removal && own.log_end_offset < before.log_end_offset;
            match applied {
                // The local records are committed, so the donor's epochs are wrong.
                Err(ReplicaError::BelowHighWatermark { .. } | ReplicaError::Invalid(_)) => return Ok(false),
                Err(ReplicaError::Local(error)) => return Err(causes::text(&error)),
                Ok(()) if own == before => return Ok(false),
                Ok(()) => {}
            }
        }
        self.has_lost_records = had_lost_records;
        if own.log_start_offset < theirs.start {
            // A log start moves only within what is synced.
            let (sender, synced) = tokio::sync::oneshot::channel();
            log.when_synced(own.log_end_offset, Box::new(move |outcome| drop(sender.send(outcome))));
            self.stopping.run_until_cancelled(synced).await;
        }
        Ok(true)
    }

    /// The truncation of a local tail whose epoch must be damaged, because the donor has seen records of an earlier epoch
    /// committed at its offsets.
    fn contradiction(&self, log: &dyn ReplicaLog, own: &ReplicaPositions, theirs: &LogEnd) -> Option<Step> {
        if theirs.epoch >= own.latest_epoch || theirs.end < own.log_end_offset || theirs.epoch < 0 {
            return None;
        }
        let position = FetchPosition { offset: theirs.end, last_epoch: theirs.epoch, log_start_offset: theirs.start };
        let Ok(Agreement::Diverges { epoch, end_offset }) = log.agreement(position, true) else { return None };
        let is_contradicted = epoch == theirs.epoch && end_offset < theirs.high_watermark;
        is_contradicted.then_some(Step::Truncate { epoch, end_offset: theirs.end })
    }

    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<(T, Bytes), String> {
        let request: Envelope<_> = (self.donor.epoch, self.donor.is_in_sync, request);
        let request = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
        let timeout = Duration::max(self.broker.config.cluster.session_timeout, Duration::from_secs(1));
        let call = self.stopping.run_until_cancelled(self.client.call(RequestKind::Recover, &request, timeout));
        let mut line = call.await.ok_or("this member no longer leads")?.map_err(|error| error.to_string())?;
        let batches = line.split_off(line.iter().position(|byte| *byte == b'\n').map_or(line.len(), |at| at + 1));
        Ok((serde_json::from_slice(&line).map_err(|_| "the response is not understood")?, batches))
    }
}

/// Blocks.
fn apply(
    broker: &BrokerState,
    log: Arc<dyn ReplicaLog>,
    step: Step,
    batches: &[u8],
    cleaned_offset: i64,
) -> Result<(), ReplicaError> {
    let write_checkpoints = || broker.write_checkpoints().map_err(std::io::Error::other);
    match step {
        Step::Append => log.append_copies(batches, cleaned_offset).map(drop),
        Step::Truncate { epoch, end_offset } => {
            log.keep_tail(epoch, end_offset, false);
            log.truncate(epoch, end_offset, false, &write_checkpoints)
        }
        Step::Restart { log_start_offset } => {
            // Unless the donor has deleted them, the local records may be the only ones if it fails now.
            if log.positions()?.log_end_offset > log_start_offset {
                log.keep_tail(-1, 0, true);
            }
            log.restart_at(log_start_offset, &write_checkpoints)
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())
}
