//! Lets the leader apply the edits of a follower's list of SCRAM users, as in a rolling restart.
//!
//! A request is an [`Offer`], and its response is empty. The follower learns the outcome from the catalogue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pillion_wire::{Message, Reader};

use super::handle::Shared;
use crate::replication::{PeerId, RequestKind};
use crate::security::authentication::bootstrap::{Offer, Users};
use crate::server::serving::Serving;
use crate::state::BrokerState;
use crate::state::cluster::Phase;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Offers the users at the start of a follower's term, and after each reload.
pub(super) fn start(shared: &Arc<Shared>, serving: &Serving) {
    let (shared, state) = (Arc::clone(shared), Arc::clone(&serving.state));
    serving.spawn(async move {
        loop {
            tokio::select! {
                () = shared.reloaded.notified() => {}
                _ = shared.offer_users(&state) => shared.reloaded.notified().await,
            }
        }
    });
}

impl Shared {
    /// Returns when all edits are applied, or the file cannot be read, which a start or a reload reports.
    async fn offer_users(&self, state: &Arc<BrokerState>) -> Option<()> {
        let tasks = self.links.lock().tasks.clone()?;
        let broker = Arc::clone(state);
        let users = Arc::new(tasks.spawn_blocking(move || Users::load(&broker.config)).await.ok()?.ok()?);
        let mut delay = DELAY_MIN;
        loop {
            tokio::time::sleep(delay).await;
            let Some((leader, _)) = self.links.lock().leader.clone() else { continue };
            let (users, state) = (Arc::clone(&users), Arc::clone(state));
            let offer = tasks
                .spawn_blocking(move || users.offer(&state.authentication.credentials, &state.catalogue))
                .await
                .ok()??;
            let request = pillion_wire::frame::encode_body(&offer, 0).ok()?;
            // The next attempt finds the edits that are still missing.
            let _ = leader.call(RequestKind::Users, &request, REQUEST_TIMEOUT).await;
            delay = DELAY_MAX.min(delay * 2);
        }
    }

    pub(super) async fn accept_users(&self, caller: PeerId, request: Bytes) -> Option<Bytes> {
        self.check_member(caller)?;
        let offer = Offer::read(&mut Reader::for_request(&request), 0).ok()?;
        let storing = {
            let (links, state) = (self.links.lock(), self.observed.state.upgrade()?);
            // Before it serves, a leader may not have applied the records that say which users exist.
            state.cluster.as_ref().filter(|cluster| cluster.phase() == Phase::Serving)?;
            let store = move || offer.accept(&state.authentication.credentials, &state.catalogue);
            links.tasks.as_ref()?.spawn_blocking(store)
        };
        if let Err(error) = storing.await.ok()? {
            tracing::warn!(%error, follower = caller.node_id, "cannot store the SCRAM users of a follower");
        }
        Some(Bytes::new())
    }
}
