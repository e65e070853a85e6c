//! The proof that an operator uses the members' database, and not a copy of it.
//!
//! The operator writes a random number, the *ticket*, beside the row, and a member runs a command only if it has read
//! that number in its own database.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::membership::{
    Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, SwapOutcome, document_field, with_document_field,
};

const KEY: &str = "tickets";
const TICKETS_MAX: usize = 16;
const ATTEMPTS_MAX: usize = 5;

/// A member's arbiter. It makes one call at a time, each within the session timeout, and keeps the tickets.
pub(super) struct MemberArbiter {
    arbiter: tokio::sync::Mutex<Arc<dyn Arbiter>>,
    timeout: Duration,
    /// Oldest first.
    tickets: Mutex<Vec<u64>>,
}

impl MemberArbiter {
    pub(super) fn new(arbiter: Arc<dyn Arbiter>, timeout: Duration) -> Self {
        Self { arbiter: arbiter.into(), timeout, tickets: Mutex::default() }
    }

    pub(super) async fn read(&self) -> Result<ArbiterReading, ArbiterError> {
        let reading = self.call(|arbiter| arbiter.read()).await?;
        let mut tickets = self.tickets.lock();
        reading.row.iter().flat_map(tickets_in).for_each(|ticket| add(&mut tickets, ticket));
        Ok(reading)
    }

    pub(super) async fn swap(
        &self,
        expected_version: Option<i64>,
        mut row: ArbiterRow,
    ) -> Result<SwapOutcome, ArbiterError> {
        let tickets = self.tickets.lock().clone();
        if !tickets.is_empty() {
            row.document = with_document_field(&row.document, KEY, &tickets);
        }
        self.call(|arbiter| arbiter.swap(expected_version, row)).await
    }

    pub(super) async fn amend(&self, stored: ArbiterRow, document: String) -> Result<SwapOutcome, ArbiterError> {
        self.call(|arbiter| arbiter.amend(stored, document)).await
    }

    /// Whether `ticket` was written to this member's database.
    pub(super) async fn accepts(&self, ticket: u64) -> Result<bool, ArbiterError> {
        let is_known = || self.tickets.lock().contains(&ticket);
        if is_known() {
            return Ok(true);
        }
        let reading = self.read().await?;
        // After a failover, an arbiter with the default `amend` takes no ticket, and its row could never be repaired.
        let Some(stored) = reading.row.clone().filter(|row| row.server != reading.server && !is_known()) else {
            return Ok(is_known());
        };
        let outcome = self.amend(stored.clone(), stored.document).await?;
        Ok(outcome == SwapOutcome::Conflict && self.read().await? == reading)
    }

    async fn call<T>(&self, call: impl FnOnce(&dyn Arbiter) -> ArbiterFuture<'_, T>) -> Result<T, ArbiterError> {
        let timed_out = |_| Err(ArbiterError::new("it did not respond within cluster.session.timeout.ms"));
        let call = async { call(&**self.arbiter.lock().await).await };
        tokio::time::timeout(self.timeout, call).await.unwrap_or_else(timed_out)
    }
}

/// Writes `ticket` beside the row, of which `stored` is the last reading.
pub(super) async fn post(arbiter: &dyn Arbiter, mut stored: ArbiterRow, ticket: u64) -> Result<(), ArbiterError> {
    for _ in 0..ATTEMPTS_MAX {
        let mut tickets = tickets_in(&stored);
        add(&mut tickets, ticket);
        let document = with_document_field(&stored.document, KEY, &tickets);
        if arbiter.amend(stored, document).await? == SwapOutcome::Written {
            return Ok(());
        }
        stored = arbiter.read().await?.row.ok_or_else(|| ArbiterError::new("the membership record was deleted"))?;
    }
    Err(ArbiterError::new("the membership record keeps changing"))
}

fn tickets_in(row: &ArbiterRow) -> Vec<u64> {
    document_field(&row.document, KEY)
}

fn add(tickets: &mut Vec<u64>, ticket: u64) {
    tickets.extend((!tickets.contains(&ticket)).then_some(ticket));
    tickets.drain(..tickets.len().saturating_sub(TICKETS_MAX));
}
