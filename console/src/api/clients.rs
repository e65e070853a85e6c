//! The console's clients of the cluster: one without a login, and otherwise one for each recently active user.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::cluster::ClusterClient;
use crate::memory::{Cost, Memory};
use crate::viewer::UserId;
use crate::watched::Watched;

/// The clients that are kept between requests. Further users take turns, and connect again.
const CLIENTS_MAX: usize = 4;
/// A user's client is closed after one to two times this long without a request.
const IDLE_MAX: Duration = Duration::from_secs(30);

struct Kept {
    user: UserId,
    used: Instant,
    client: Arc<ClusterClient>,
}

pub(crate) struct Clients {
    /// The client of a console without a login.
    shared: Arc<ClusterClient>,
    /// The least recently used first.
    of_users: Mutex<VecDeque<Kept>>,
    request_bytes: usize,
}

impl Clients {
    /// `watched` is the view of a request without a user.
    pub(crate) fn new(watched: Watched, memory: &Memory) -> Arc<Self> {
        let request_bytes = memory.bytes_for(Cost::Search);
        let shared = Arc::new(ClusterClient::new(watched, request_bytes, 1));
        Arc::new(Self { shared, of_users: Mutex::default(), request_bytes })
    }

    /// The client for a view's user. It connects when it is first used.
    pub(super) fn of(&self, view: &Watched) -> Arc<ClusterClient> {
        let Some(user) = view.viewer().user() else { return Arc::clone(&self.shared) };
        let mut kept = self.of_users.lock();
        let own = kept.iter().position(|kept| kept.user == user.id).and_then(|index| kept.remove(index));
        let new = || Arc::new(ClusterClient::new(view.clone(), self.request_bytes, CLIENTS_MAX));
        let client = own.map_or_else(new, |own| own.client);
        if kept.len() == CLIENTS_MAX {
            kept.pop_front();
        }
        kept.push_back(Kept { user: user.id, used: Instant::now(), client: Arc::clone(&client) });
        client
    }

    /// Closes the clients of users that have left, until `stop`.
    pub(crate) async fn close_idle(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(IDLE_MAX)).await.is_some() {
            self.of_users.lock().retain(|kept| kept.used.elapsed() < IDLE_MAX);
        }
    }
}
