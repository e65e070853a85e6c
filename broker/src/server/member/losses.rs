//! The losses that only a replica set can establish: damage that no member has replaced, and members that it shuts out.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::handle::Shared;
use crate::membership::{ArbiterReading, NodeId, Row, document_field, with_document_field};
use crate::metadata::catalogue::CATALOGUE_ID;
use crate::partition::{Agreement, FetchPosition, Partition};
use crate::server::serving::Serving;
use crate::state::BrokerState;
use crate::storage::disk::Disk;
use crate::storage::losses::{self, FormerEnd, LossKind, Subject};

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The key of a [`Stranded`] in the arbiter's document.
const STRANDED: &str = "stranded";

/// Decides the suspected losses in the background. The member must have all that the set has.
pub(super) fn settle(serving: &Serving, is_only_copy: bool) {
    let (state, tasks) = (Arc::clone(&serving.state), serving.tasks.clone());
    let settle = move || {
        losses::settle(state.partitions.disk(), state.data_directory(), |topic, end| {
            end.map_or(!is_only_copy, |end| has_reached(&state, topic, end))
        })
    };
    serving.spawn(async move {
        while let Ok(Err(error)) = tasks.spawn_blocking(settle.clone()).await {
            tracing::warn!(%error, "cannot update the ledger of losses. Check the disk");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    });
}

/// Records the committed end of a damaged log that is about to be discarded. Blocks.
pub(super) fn suspect(state: &BrokerState, partition: &Partition) -> io::Result<()> {
    let end = FormerEnd { partition: partition.index(), offset: partition.committed_checkpoint(), epoch: i32::MAX };
    let detail = format!(
        "Partition {} was committed up to offset {}, but was damaged and replaced by a shorter copy. It is kept in \
         pillion-discarded as far as space allows.",
        end.partition, end.offset
    );
    losses::suspect(state.partitions.disk(), state.data_directory(), Some(partition.topic()), Some(end), &detail)
}

/// Reports a node with data that finds another cluster in its set's row, as after an empty node has founded a second set.
///
/// That node is refused, so it leaves a note beside the row. The other cluster's leader moves the note to its ledger.
pub(super) async fn report_stranded(
    shared: &Shared,
    disk: Arc<dyn Disk>,
    cluster_id: String,
    reading: &ArbiterReading,
) {
    let Some(stored) = &reading.row else { return };
    let Some((row, _)) = Row::decode(stored) else { return };
    let node_id = shared.view.borrow().node_id;
    let note = match document_field::<Option<Stranded>>(&stored.document, STRANDED) {
        None if row.cluster_id != cluster_id => Some(Stranded { node_id, cluster_id }),
        Some(note) if row.cluster_id == cluster_id && row.leader == node_id => {
            let detail = format!(
                "Node {} has the data of cluster {:.64}, and was refused because this set is cluster {cluster_id}.",
                note.node_id, note.cluster_id
            );
            let (root, subject) =
                (shared.config().data_directory, Subject { kind: LossKind::Stranded, ..Subject::default() });
            let record = move || losses::record(&*disk, &root, subject, &detail);
            let Ok(Ok(())) = tokio::task::spawn_blocking(record).await else { return };
            None
        }
        _ => return,
    };
    // The next reading repeats a change that has failed.
    let _ = shared.arbiter.amend(stored.clone(), with_document_field(&stored.document, STRANDED, &note)).await;
}

#[derive(Serialize, Deserialize)]
struct Stranded {
    node_id: NodeId,
    cluster_id: String,
}

/// Whether a log has its former records again, or the set has deleted them. The catalogue has no `topic`.
fn has_reached(state: &BrokerState, topic: Option<&str>, end: FormerEnd) -> bool {
    let topic_id = topic.map_or(Some(CATALOGUE_ID), |name| state.topics.by_name(name).map(|topic| topic.id));
    let Some(log) = topic_id.and_then(|id| state.replica_log(id, end.partition)) else { return true };
    match log.agreement(FetchPosition { offset: end.offset, last_epoch: end.epoch, log_start_offset: 0 }, true) {
        Ok(Agreement::Diverges { end_offset, .. }) => end_offset >= end.offset,
        agreement => agreement.is_ok(),
    }
}
