//! Moves a group's offset past the hidden batches on which it rests, before retention deletes them.
//!
//! Retention normally keeps those batches (`partition/trimming.rs`). It deletes them if they are too large, if the disk is
//! full, or if the committed view has been turned off. A consumer would then reset its offset, and might skip new records.

use std::collections::BTreeMap;
use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::{Expiring, SUBSCRIPTION, record};
use crate::partition::scan::has_records;
use crate::state::BrokerState;
use crate::state::group_offsets::Advance;
use crate::storage::losses::LossKind;

/// The activity time at which every group counts as active.
const ALL_GROUPS: i64 = 0;

type ByTopic<'a> = BTreeMap<&'a str, Vec<Expiring<'a>>>;

/// Advances the groups, and reports the active ones whose consumers may reset nevertheless. Blocks.
pub(super) fn advance_groups(broker: &BrokerState, by_topic: &ByTopic<'_>, activity_ms: i64) -> Result<(), ErrorCode> {
    if by_topic.is_empty() {
        return Ok(());
    }
    let advances = find_resting(broker, by_topic, ALL_GROUPS)?;
    if advances.is_empty() {
        return Ok(());
    }
    let active = find_resting(broker, by_topic, activity_ms)?;
    // A commit that fails must not keep retention from freeing a full disk.
    let remaining = broker.advance_offsets(&advances).and_then(|()| find_resting(broker, by_topic, activity_ms));
    // A running consumer keeps its own position, which cannot pass hidden batches in the view.
    let has_view = by_topic.values().flatten().any(|expiring| expiring.partition.has_view());
    let at_risk = if has_view { active } else { remaining.unwrap_or(active) };
    for advance in &at_risk {
        report(broker, advance);
    }
    Ok(())
}

fn find_resting(broker: &BrokerState, by_topic: &ByTopic<'_>, activity_ms: i64) -> Result<Vec<Advance>, ErrorCode> {
    let mut advances = Vec::new();
    for shard in broker.groups.shards() {
        let groups = shard.ask(|core, _| core.list())?.into_iter().map(|group| group.group_id);
        // A subscription keeps its position in its database.
        for group in groups.filter(|group| !group.starts_with(SUBSCRIPTION)) {
            for (topic, reading) in shard.ask(|core, _| core.readings(&group, activity_ms))? {
                for expiring in by_topic.get(&*topic).into_iter().flatten() {
                    let partition = expiring.partition.index();
                    if reading.offsets.get(&partition).is_some_and(|offset| rests_in(expiring, *offset)) {
                        let offset = expiring.offsets.end;
                        advances.push(Advance {
                            group: Arc::clone(&group),
                            topic: Arc::clone(&topic),
                            partition,
                            offset,
                        });
                    }
                }
            }
        }
    }
    Ok(advances)
}

/// Whether only hidden batches expire from `offset` on. Without the view, offsets expire as in Kafka, except for one at the
/// log's start, which is where the view leaves a group.
fn rests_in(Expiring { partition, offsets }: &Expiring<'_>, offset: i64) -> bool {
    offsets.contains(&offset)
        && (partition.has_view() || offset == offsets.start)
        && !has_records(partition, offset..offsets.end)
}

fn report(broker: &BrokerState, Advance { group, topic, partition, offset }: &Advance) {
    let detail = format!(
        "Only markers and aborted records expired at the group's position, so nothing needs to be republished. If a consumer \
         has skipped later records, reset partition {partition} of the group to offset {offset}, which delivers all of them again."
    );
    // A failure is logged. No record is lost, so retention continues.
    let _ = record(broker, LossKind::Unattended, topic, Some(group), &detail);
}
