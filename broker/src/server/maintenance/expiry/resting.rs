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

/// Advances the groups, and reports those whose consumers may reset nevertheless. Blocks.
pub(super) fn advance_groups(broker: &BrokerState, by_topic: &BTreeMap<&str, Vec<Expiring<'_>>>) {
    if by_topic.is_empty() {
        return;
    }
    let mut advances = Vec::new();
    let mut uncertain = Vec::new();
    for shard in broker.groups.shards() {
        let mut search = || {
            for group in shard.ask(|core, _| core.list())? {
                let group = group.group_id;
                // A subscription keeps its position in its database.
                if group.starts_with(SUBSCRIPTION) {
                    continue;
                }
                let has_members = shard.ask(|core, _| core.member_count(&group))? > 0;
                // At time 0, every group counts as active.
                for (topic, reading) in shard.ask(|core, _| core.readings(&group, 0))? {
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
                            // A member keeps its own position, which cannot pass hidden batches in the view.
                            uncertain.push(has_members && expiring.partition.has_view());
                        }
                    }
                }
            }
            Ok::<_, ErrorCode>(())
        };
        // The search for unread records has already reported a coordinator that cannot be read.
        let _ = search();
    }
    let has_failed = broker.advance_offsets(&advances).is_err();
    for (advance, is_uncertain) in advances.iter().zip(uncertain) {
        if has_failed || is_uncertain {
            report(broker, advance);
        }
    }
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
        "Only markers and aborted records expired at the group's position in partition {partition}, so nothing needs to be \
         republished. If a consumer has skipped later records, reset the group to offset {offset}."
    );
    // A failure is logged. No record is lost, so retention continues.
    let _ = record(broker, LossKind::Unattended, topic, Some(group), &detail);
}
