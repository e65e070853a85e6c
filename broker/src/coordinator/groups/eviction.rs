//! The records that remove every member from the groups of a restored log.
//!
//! A restored broker reuses offsets, so the position of a consumer that outlives the restore may be past records that it never
//! read. As an unknown member it cannot commit that position, and it reads the committed offsets when it rejoins.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::modern::record::{Kind, ModernRecord};
use super::record::{GroupMetadata, GroupRecord};

/// The epochs that a group may have used after the backup. The step is small, because librdkafka 2.16 corrupts its member id
/// in an epoch that needs more than three bytes.
const SKIPPED_EPOCHS: i32 = 10_000;

/// The membership in one partition of `__consumer_offsets`.
#[derive(Default)]
pub(crate) struct Eviction {
    /// The classic groups that have members, as they will be without them.
    classic: BTreeMap<Arc<str>, GroupMetadata>,
    modern: BTreeMap<Arc<str>, Membership>,
}

struct Membership {
    kind: Kind,
    epoch: i32,
    members: BTreeSet<Arc<str>>,
}

impl Eviction {
    /// Applies the log's next record. As in the coordinator, a value decides a group's type, and a tombstone does not.
    pub(crate) fn replay(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::Offset { .. } => {}
            GroupRecord::Modern { group_id, kind, record } => self.replay_modern(&group_id, kind, record),
            GroupRecord::Metadata { group_id, metadata } => {
                self.classic.remove(&group_id);
                let Some(metadata) = metadata else { return };
                self.modern.remove(&group_id);
                if !metadata.members.is_empty() {
                    let empty = GroupMetadata { protocol_name: None, leader: None, members: Vec::new(), ..metadata };
                    self.classic.insert(group_id, empty);
                }
            }
        }
    }

    fn replay_modern(&mut self, group_id: &Arc<str>, kind: Kind, record: ModernRecord) {
        if !record.is_tombstone() && self.modern.get(group_id).is_none_or(|group| group.kind != kind) {
            self.classic.remove(group_id);
            self.modern.insert(Arc::clone(group_id), Membership { kind, epoch: 0, members: BTreeSet::new() });
        }
        let Some(group) = self.modern.get_mut(group_id).filter(|group| group.kind == kind) else { return };
        match record {
            ModernRecord::Epoch(Some((epoch, _))) => group.epoch = epoch,
            ModernRecord::Epoch(None) => _ = self.modern.remove(group_id),
            ModernRecord::Member(id, Some(_)) => _ = group.members.insert(id),
            ModernRecord::Member(id, None) => _ = group.members.remove(&id),
            _ => {}
        }
    }

    /// The records to append. The retention of the groups' offsets counts from `now_ms`.
    ///
    /// A classic member rejoins under a new id. The others keep theirs, so their groups skip epochs.
    pub(crate) fn records(self, now_ms: i64) -> Vec<GroupRecord> {
        use ModernRecord::{AssignmentEpoch, Current, Epoch, Member, Target};
        let mut records = Vec::new();
        for (group_id, empty) in self.classic {
            let metadata = Some(GroupMetadata { state_since_ms: Some(now_ms), ..empty });
            records.push(GroupRecord::Metadata { group_id, metadata });
        }
        for (group_id, Membership { kind, epoch, members }) in self.modern {
            let epoch = epoch.saturating_add(SKIPPED_EPOCHS);
            // Kafka's replay insists on this order.
            let remove = |id| [Current(Arc::clone(&id), None), Target(Arc::clone(&id), None), Member(id, None)];
            let epochs = [Epoch(Some((epoch, 0))), AssignmentEpoch(Some((epoch, now_ms)))];
            let changes = members.into_iter().flat_map(remove).chain(epochs).collect();
            records.extend(GroupRecord::modern(&group_id, kind, changes));
        }
        records
    }
}
