//! The `authorized_operations` fields of responses (KIP-430).

use crate::security::{Access, Operation, Resource};

/// The value of a field that was not requested.
pub(super) const NOT_ASKED: i32 = i32::MIN;

/// The operations on the cluster. A client that may not describe the cluster learns of none.
pub(super) fn on_cluster(access: &Access, is_requested: bool) -> i32 {
    if !is_requested {
        NOT_ASKED
    } else if access.is_allowed_quietly(Operation::Describe, Resource::Cluster) {
        access.authorized_operations(Resource::Cluster)
    } else {
        0
    }
}
