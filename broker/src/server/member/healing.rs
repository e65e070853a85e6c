//! Replaces a member's damaged batches by another member's intact ones.
//!
//! A request has a topic id, a partition (int32), an offset (int64) and the bytes wanted (int32). Its response has one byte,
//! which is 1 if the donor's log could replace the caller's, and then verified batches from that offset on. The last may be cut.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use uuid::Uuid;

use super::handle::Shared;
use crate::membership::Member;
use crate::metadata::catalogue::CATALOGUE_ID;
use crate::partition::LogKey;
use crate::replication::{PeerClient, PeerId, RequestKind};
use crate::server::maintenance::verification::{Finding, Verifier, pace};
use crate::server::serving::Serving;
use crate::storage::log::{Cursor, LogError};

/// The sizes that are requested in turn. Larger damage, or a larger batch, needs a new copy of the log.
const PATCH_BYTES: [u32; 2] = [64 << 10, 3 << 20];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Damage that no patch fits is kept for this long. Meanwhile the donor may find, or heal, damage of its own.
const NEW_COPY_DELAY: Duration = Duration::from_secs(3);

/// The result of asking one member.
enum Outcome {
    Healed,
    /// No patch fits, but the member's log could replace this one.
    Replaceable,
    Unavailable,
}

/// Verifies and heals the logs until the term ends.
pub(super) fn start(shared: &Arc<Shared>, serving: &Serving) {
    let (shared, verifier) = (Arc::clone(shared), serving.start_verifier());
    serving.spawn(async move {
        loop {
            shared.heal(&verifier, verifier.next_finding().await).await;
        }
    });
}

impl Shared {
    pub(super) async fn serve_intact_batches(&self, caller: PeerId, mut request: Bytes) -> Option<Bytes> {
        let view = Arc::clone(&self.view.borrow());
        view.members.iter().find(|it| (it.node_id, it.directory_id) == (caller.node_id, caller.directory_id))?;
        let log = (Uuid::from_u128(request.try_get_u128().ok()?), request.try_get_i32().ok()?);
        let (offset, bytes_max) = (request.try_get_i64().ok()?, request.try_get_u32().ok()?.min(PATCH_BYTES[1]));
        let reading = {
            let links = self.links.lock();
            let tasks = links.tasks.as_ref()?;
            let verifier = Verifier::new(self.observed.state.upgrade()?, tasks.clone());
            tasks.spawn_blocking(move || intact_batches(&verifier, log, offset, bytes_max.into()))
        };
        reading.await.ok()
    }

    async fn heal(&self, verifier: &Verifier, Finding { log, offset, age }: Finding) {
        let (view, mut is_replaceable) = (Arc::clone(&self.view.borrow()), false);
        for donor in view.members.iter().filter(|member| member.node_id != view.node_id) {
            match self.patch_from(donor, verifier, log, offset).await {
                Outcome::Healed => return,
                Outcome::Replaceable => is_replaceable |= view.live_in_sync().any(|node_id| node_id == donor.node_id),
                Outcome::Unavailable => {}
            }
        }
        if is_replaceable && age >= NEW_COPY_DELAY {
            verifier.run_blocking(move |verifier| request_new_copy(verifier, log, offset)).await;
        }
    }

    async fn patch_from(&self, donor: &Member, verifier: &Verifier, log: LogKey, offset: i64) -> Outcome {
        let Some(endpoint) = self.endpoint(donor.node_id, donor.peer_address.clone()) else {
            return Outcome::Unavailable;
        };
        let (client, mut outcome) = (PeerClient::new(endpoint), Outcome::Unavailable);
        for bytes_max in PATCH_BYTES {
            let (topic_id, index) = (log.0.as_bytes(), log.1.to_be_bytes());
            let request = [&topic_id[..], &index, &offset.to_be_bytes(), &bytes_max.to_be_bytes()].concat();
            let Ok(mut batches) = client.call(RequestKind::Heal, &request, REQUEST_TIMEOUT).await else {
                return Outcome::Unavailable;
            };
            outcome = if batches.try_get_u8() == Ok(1) { Outcome::Replaceable } else { Outcome::Unavailable };
            let length = batches.len() as u64;
            let donor_id = donor.node_id;
            // The end of a term cancels this task but lets the blocking work finish, so that work records its own result.
            let patch = move |verifier: &Verifier| {
                let patched = verifier.with_segment(log, offset, |segment| segment.patch(offset, &batches));
                match &patched {
                    Some(Ok(true)) => record_healing(verifier, log, offset, donor_id),
                    Some(Err(error)) => {
                        let log = log_name(verifier, log);
                        tracing::warn!(log, %error, "cannot replace damaged batches. Check the disk");
                    }
                    Some(Ok(false)) | None => {}
                }
                patched
            };
            match verifier.run_blocking(patch).await {
                Some(Ok(true)) => return Outcome::Healed,
                Some(Ok(false)) => pace(length).await,
                Some(Err(_)) => break,
                None => return Outcome::Unavailable,
            }
            if length < u64::from(bytes_max) {
                break;
            }
        }
        outcome
    }
}

fn record_healing(verifier: &Verifier, log: LogKey, offset: i64, donor: i32) {
    tracing::info!(log = log_name(verifier, log), offset, donor, "replaced damaged batches by another member's");
    let register = &verifier.broker.partitions.metrics.damage;
    register.clear(log, offset);
    register.healed.add(1);
    // The pass has skipped the batches that follow the damage.
    register.suspect(log, offset);
}

/// The response to a request. Blocks.
fn intact_batches(verifier: &Verifier, log: LogKey, offset: i64, bytes_max: u64) -> Bytes {
    let (mut response, mut cursor) = (vec![0], Some(Cursor::at(offset)));
    while let (Some(from), room @ 1..) = (cursor, bytes_max + 1 - response.len() as u64) {
        let read = verifier.with_segment(log, from.offset, |segment| {
            let verified = segment.verify(from, room, true);
            let batches = segment.read(verified.intact.start..verified.intact.end.min(verified.intact.start + room))?;
            Some((batches, verified))
        });
        let Some((batches, verified)) = read.flatten() else { break };
        response.extend(batches);
        cursor = match verified.damage {
            Some(damage) => {
                verifier.broker.partitions.metrics.damage.suspect(log, damage.offset);
                return response.into();
            }
            None => Some(verified.next),
        };
    }
    let positions = verifier.broker.replica_log(log.0, log.1).and_then(|replica| replica.positions().ok());
    // The caller's copy may be the only intact one of a range that is damaged here.
    let is_intact = !verifier.broker.partitions.metrics.damage.damaged_logs().contains(&log);
    response[0] = u8::from(is_intact && response.len() > 1 && positions.is_some_and(|it| offset < it.high_watermark));
    response.into()
}

/// Treats the log as failed, so that the member hands over and copies all of it again. Blocks.
fn request_new_copy(verifier: &Verifier, (topic_id, index): LogKey, offset: i64) {
    let Some(replica) = verifier.broker.replica_log(topic_id, index) else { return };
    if topic_id == CATALOGUE_ID {
        // The catalogue is only opened again, and the damage may be in this file instead of the batch.
        let _ = verifier.broker.catalogue.with_log(|log| log.remove_saved_epochs());
    }
    let source = io::Error::other(format!("no other member's batches fit the damage at offset {offset}"));
    replica.read_failed(&LogError::Io { path: log_name(verifier, (topic_id, index)).into(), source });
}

fn log_name(verifier: &Verifier, (topic_id, index): LogKey) -> String {
    let topics = verifier.broker.topics.snapshot();
    topics.by_id(&topic_id).map_or_else(|| "the catalogue".to_owned(), |topic| format!("{}-{index}", topic.name))
}
