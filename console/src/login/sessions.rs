//! The sessions of logged-in browsers, bounded in number and lifetime.
//!
//! A session keeps its password in memory, because the console connects to the cluster as its user. Tokens are stored
//! as digests, so the time of a lookup reveals nothing about them.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{Digest, SHA256, digest};
use ring::rand::{SystemRandom, generate};
use tokio::time::Instant;

use super::credentials::Credentials;

const SESSIONS_MAX: usize = 128;
/// One user's logins end only that user's sessions.
const SESSIONS_OF_USER_MAX: usize = 8;
const LIFETIME: Duration = Duration::from_secs(8 * 3600);
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);

struct Session {
    token: Digest,
    credentials: Credentials,
    /// The version of the user's password at the login, if the broker runs in this process.
    password_version: Option<u64>,
    started: Instant,
    used: Instant,
}

/// A random token; `None` if the system has no random numbers.
pub(super) fn new_token() -> Option<String> {
    Some(URL_SAFE_NO_PAD.encode(generate::<[u8; 32]>(&SystemRandom::new()).ok()?.expose()))
}

/// The sessions, oldest first.
#[derive(Default)]
pub(super) struct Sessions(Vec<Session>);

impl Sessions {
    /// Starts a session, in place of the oldest one if a limit is reached. `None` if the system has no random numbers.
    pub(super) fn start(
        &mut self,
        credentials: Credentials,
        password_version: Option<u64>,
        now: Instant,
    ) -> Option<String> {
        let token = new_token()?;
        self.expire(now);
        let is_own = |session: &Session| session.credentials.username == credentials.username;
        if self.0.iter().filter(|session| is_own(session)).count() >= SESSIONS_OF_USER_MAX {
            self.0.remove(self.0.iter().position(is_own)?);
        } else if self.0.len() >= SESSIONS_MAX {
            self.0.remove(0);
        }
        let hash = digest(&SHA256, token.as_bytes());
        self.0.push(Session { token: hash, credentials, password_version, started: now, used: now });
        Some(token)
    }

    /// The credentials and the password's version of a session, which counts as used.
    pub(super) fn find(&mut self, token: &str, now: Instant) -> Option<(Credentials, Option<u64>)> {
        self.expire(now);
        let index = self.position(token)?;
        let session = &mut self.0[index];
        session.used = now;
        Some((session.credentials.clone(), session.password_version))
    }

    pub(super) fn end(&mut self, token: &str) {
        if let Some(index) = self.position(token) {
            self.0.remove(index);
        }
    }

    fn position(&self, token: &str) -> Option<usize> {
        let token = digest(&SHA256, token.as_bytes());
        self.0.iter().position(|session| session.token.as_ref() == token.as_ref())
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|session| now < session.started + LIFETIME && now < session.used + IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(sessions: &mut Sessions, name: &str, now: Instant) -> String {
        sessions.start(Credentials { username: name.to_owned(), password: "secret".to_owned() }, None, now).unwrap()
    }

    #[test]
    fn a_session_ends_when_it_is_idle_or_old() {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        let (idle, busy) = (start(&mut sessions, "a", now), start(&mut sessions, "a", now));
        for minutes in (20..480).step_by(20) {
            let later = now + Duration::from_secs(60 * minutes);
            assert!(sessions.find(&busy, later).is_some(), "{minutes}");
            assert!(minutes < 40 || sessions.find(&idle, later).is_none());
        }
        assert!(sessions.find(&busy, now + LIFETIME).is_none());
    }

    #[test]
    fn sessions_are_bounded_and_one_user_cannot_end_those_of_others() {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        let other = start(&mut sessions, "other", now);
        let tokens: Vec<String> = (0..2 * SESSIONS_MAX).map(|_| start(&mut sessions, "busy", now)).collect();
        assert_eq!(tokens.iter().filter(|token| sessions.find(token, now).is_some()).count(), SESSIONS_OF_USER_MAX);
        assert_eq!(sessions.find(&other, now).unwrap().0.username, "other");
        for number in 0..2 * SESSIONS_MAX {
            start(&mut sessions, &number.to_string(), now);
        }
        assert_eq!(sessions.0.len(), SESSIONS_MAX);
    }
}
