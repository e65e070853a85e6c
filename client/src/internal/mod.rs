//! Unstable items for pillion's other crates, such as the operations that the command line and the console share.

pub mod lag;
pub mod reset;

pub use crate::admin::topics::topic_operations;
pub use crate::client::{known_partitions, refresh_metadata};
pub use crate::consumer::continuity::{has_changed_source, positions, start_batches};
pub use crate::consumer::merging::merge_by_time;
pub use crate::consumer::rationing::{
    allow_large_fetches, has_backlog, has_reached_soft_limits, is_decompressing, needs_large_fetch, set_soft_limits,
};
pub use crate::producer::partition_of_key;
pub use crate::security::{redirect, security_settings};
pub use crate::transaction::epoch::epoch_lag;
pub use crate::transaction::send_last;

/// Whether ACLs may hide topics and groups from a listing. Kafka's protocol does not report that, but normally only a
/// user whom no ACL restricts may act as a broker.
pub async fn is_restricted(admin: &crate::Admin) -> bool {
    admin
        .cluster_operations()
        .await
        .is_ok_and(|allowed| allowed & (1 << crate::AclOperation::ClusterAction as i32) == 0)
}
