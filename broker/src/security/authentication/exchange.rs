//! One SASL exchange: the client's messages go in, and challenges, an identity or a failure come out.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Authentication;
use super::credentials::UserLink;
use super::internal::{InternalLogin, InternalToken};
use super::oauth::{self, TokenValidator};
use super::plain::{self, PlainUsers};
use super::scram::{Challenged, ClientFirst, ScramMechanism};
use crate::security::Principal;

/// The error that RFC 7628 has the server send for a token that it refuses.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// A mechanism that is enabled on a listener.
pub(crate) struct Mechanism {
    pub(crate) name: &'static str,
    pub(super) verifier: Verifier,
    /// `connections.max.reauth.ms`.
    pub(super) session_max: Option<Duration>,
}

pub(super) enum Verifier {
    Plain(PlainUsers),
    Scram(ScramMechanism),
    OAuth(Box<TokenValidator>),
    Internal(InternalToken),
}

/// The result of a successful exchange.
pub(crate) struct Identity {
    pub(crate) principal: Principal,
    /// The time after which the client must authenticate again.
    pub(crate) lifetime: Option<Duration>,
    /// The address of the user for whom the console logged in.
    pub(crate) address: Option<IpAddr>,
    /// `None` unless the user is one that can be deleted while the broker runs.
    pub(crate) link: Option<UserLink>,
}

/// The result of one message.
pub(crate) enum Step {
    Challenge(Bytes),
    Success(Bytes, Identity),
    Failure(Failure),
}

pub(crate) struct Failure {
    /// For the client. It is the same whether or not the user exists.
    pub(crate) message: String,
    /// For the log.
    pub(crate) reason: String,
    /// Whether the mechanism sends the message as a challenge first, which the client acknowledges.
    pub(crate) is_challenge: bool,
}

/// An exchange in progress.
pub(crate) struct Exchange {
    pub(crate) mechanism: Arc<Mechanism>,
    challenged: Option<Box<Challenged>>,
}

impl Exchange {
    pub(crate) fn new(mechanism: Arc<Mechanism>) -> Self {
        Self { mechanism, challenged: None }
    }

    pub(crate) async fn step(&mut self, shared: &Authentication, message: &[u8]) -> Step {
        let mechanism = Arc::clone(&self.mechanism);
        let step = match &mechanism.verifier {
            Verifier::Plain(users) => self.plain(users, message),
            Verifier::Scram(scram) => self.scram(shared, *scram, message),
            Verifier::OAuth(validator) => self.oauth(validator, message).await,
            Verifier::Internal(token) => internal(shared, token, message).await,
        };
        step.unwrap_or_else(|reason| {
            // Clients and their users know these messages from Kafka.
            let message = match &mechanism.verifier {
                Verifier::Plain(_) | Verifier::Internal(_) => {
                    "Authentication failed: Invalid username or password".to_owned()
                }
                Verifier::Scram(_) | Verifier::OAuth(_) => format!(
                    "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                    mechanism.name
                ),
            };
            Step::Failure(Failure { message, reason, is_challenge: false })
        })
    }

    fn success(&self, response: Bytes, user: &str, lifetime: Option<Duration>, link: Option<UserLink>) -> Step {
        let lifetime = lifetime.into_iter().chain(self.mechanism.session_max).min();
        Step::Success(response, Identity { principal: Principal::User(user.into()), lifetime, address: None, link })
    }

    fn plain(&self, users: &PlainUsers, message: &[u8]) -> Result<Step, String> {
        let (user, password) = plain::parse(message)?;
        if !users.verify(user, password) {
            return Err(wrong_password(user, users.contains(user)));
        }
        Ok(self.success(Bytes::new(), user, None, None))
    }

    fn scram(&mut self, shared: &Authentication, scram: ScramMechanism, message: &[u8]) -> Result<Step, String> {
        let Some(challenged) = self.challenged.take() else {
            let first = ClientFirst::parse(message)?;
            let credential = shared.credentials.for_login(scram, &first.user);
            let (challenge, challenged) = first.challenge(scram, credential);
            self.challenged = Some(Box::new(challenged));
            return Ok(Step::Challenge(challenge));
        };
        let (response, user) = match challenged.verify(message) {
            Ok(response) => (response, &challenged.user),
            // These problems do not depend on the user, and the client should not blame its password.
            Err(problem) => {
                let message = format!("Authentication failed: {problem}");
                return Ok(Step::Failure(Failure { message, reason: problem.to_owned(), is_challenge: false }));
            }
        };
        // The user may have been deleted since the first message.
        let exists = shared.credentials.iterations(scram, user).is_some();
        let response = response.filter(|_| exists).ok_or_else(|| wrong_password(user, exists))?;
        Ok(self.success(response, user, None, Some(shared.credentials.link(scram, user))))
    }

    async fn oauth(&self, validator: &TokenValidator, message: &[u8]) -> Result<Step, String> {
        let (authorization_id, token) = oauth::parse(message).ok_or("the message is malformed")?;
        match validator.validate(token).await {
            Ok((user, _)) if !authorization_id.is_empty() && authorization_id != user => {
                Err("the authorization id differs from the token's user".to_owned())
            }
            Ok((user, lifetime)) => Ok(self.success(Bytes::new(), &user, Some(lifetime), None)),
            Err(reason) => Ok(Step::Failure(Failure { message: INVALID_TOKEN.to_owned(), reason, is_challenge: true })),
        }
    }
}

async fn internal(shared: &Authentication, token: &InternalToken, message: &[u8]) -> Result<Step, String> {
    let success =
        |principal, address, link| Step::Success(Bytes::new(), Identity { principal, lifetime: None, address, link });
    let (user, password) = plain::parse(message)?;
    let (address, password) = match token.check(password) {
        Some(InternalLogin::Process) if user == Principal::Internal.name() => {
            return Ok(success(Principal::Internal, None, None));
        }
        // The console passes the local credential on like any password. No other user can have its name there.
        Some(InternalLogin::User { address, password }) if user == Principal::Internal.name() => {
            return match token.check(password) {
                Some(InternalLogin::Process) => Ok(success(Principal::Internal, Some(address), None)),
                _ => Err(format!("the local credential is wrong or has expired (web console, from {address})")),
            };
        }
        Some(InternalLogin::User { address, password }) => (address, password),
        _ => return Err("this listener is reserved for the broker's own process".to_owned()),
    };
    // Every source of users is checked, so that the time does not depend on which one has the user.
    let (mut is_plain_user, mut proved, mut exists, mut mechanisms) = (false, None, false, Vec::new());
    for verifier in shared.listeners.iter().flat_map(|listener| listener.verifiers()) {
        match verifier {
            Verifier::Plain(users) => {
                is_plain_user |= users.verify(user, password) && !password.is_empty();
                exists |= users.contains(user);
            }
            Verifier::Scram(scram) => mechanisms.push(*scram),
            Verifier::OAuth(_) | Verifier::Internal(_) => {}
        }
    }
    // Kafka's tools change one mechanism at a time, so the credential of a disabled one may be outdated. If no listener
    // offers SCRAM, the credentials exist only for the console.
    for scram in ScramMechanism::ALL.into_iter().filter(|scram| mechanisms.is_empty() || mechanisms.contains(scram)) {
        let (credential, password) = (shared.credentials.for_login(scram, user), password.to_owned());
        if shared.compute(move || scram.verify(&credential, &password)).await == Some(true) {
            proved = Some(scram);
        }
        exists |= shared.credentials.iterations(scram, user).is_some();
    }
    let proved = proved.filter(|_| !shared.credentials.is_unlisted(user));
    if !is_plain_user && proved.is_none() {
        return Err(format!("{} (web console, from {address})", wrong_password(user, exists)));
    }
    let link = proved.filter(|_| !is_plain_user).map(|scram| shared.credentials.link(scram, user));
    Ok(success(Principal::User(user.into()), Some(address), link))
}

/// An unknown name is not logged, because it may be a password that was typed into the wrong field.
fn wrong_password(user: &str, exists: bool) -> String {
    if exists { format!("wrong password for user {user:?}") } else { "the user does not exist".to_owned() }
}
