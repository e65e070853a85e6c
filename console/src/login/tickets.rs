//! The tickets of `pillion console`, each of which starts one session without a password.

use std::collections::VecDeque;
use std::time::Duration;

use ring::digest::{Digest, SHA256, digest};
use tokio::time::Instant;

use super::credentials::Credentials;

const LIFETIME: Duration = Duration::from_secs(300);
const TICKETS_MAX: usize = 16;

/// Oldest first. Only a ticket's hash is kept, so the time of a comparison reveals nothing.
#[derive(Default)]
pub(super) struct Tickets(VecDeque<(Digest, Credentials, Instant)>);

impl Tickets {
    pub(super) fn add(&mut self, ticket: &str, credentials: Credentials, now: Instant) {
        if self.0.len() == TICKETS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((digest(&SHA256, ticket.as_bytes()), credentials, now + LIFETIME));
    }

    /// The credentials of a ticket, which is then used up.
    pub(super) fn redeem(&mut self, ticket: &str, now: Instant) -> Option<Credentials> {
        self.0.retain(|(_, _, expiry)| now < *expiry);
        let hash = digest(&SHA256, ticket.as_bytes());
        let index = self.0.iter().position(|(known, ..)| known.as_ref() == hash.as_ref())?;
        self.0.remove(index).map(|(_, credentials, _)| credentials)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_works_once_and_expires() {
        let (mut tickets, now) = (Tickets::default(), Instant::now());
        for ticket in ["first", "second"] {
            tickets.add(ticket, Credentials { username: ticket.to_owned(), password: String::new() }, now);
        }
        assert!(tickets.redeem("other", now).is_none());
        assert_eq!(tickets.redeem("first", now).unwrap().username, "first");
        assert!(tickets.redeem("first", now).is_none());
        assert!(tickets.redeem("second", now + LIFETIME).is_none());
    }
}
