//! Replaces a member's damaged batches by another member's intact ones.

use std::sync::Arc;

use bytes::Bytes;

use super::handle::Shared;
use crate::replication::PeerId;
use crate::server::serving::Serving;

pub(super) fn start(_shared: &Arc<Shared>, _serving: &Serving) {}

impl Shared {
    pub(super) async fn serve_intact_batches(&self, _caller: PeerId, _request: Bytes) -> Option<Bytes> {
        None
    }
}
