//! Kafka's framing of SASL: the handshake (KIP-43), tokens as bare frames or as requests (KIP-152), and
//! re-authentication (KIP-368).
//!
//! Any failure is reported after a delay and ends the connection, so each guess costs a connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pillion_wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use pillion_wire::{ApiMessage, Chunk, ErrorCode, Message, Reader, frame};
use tokio::time::Instant;

use super::refusal::Refusal;
use crate::api::dispatch::{self, Parsed, RequestResources};
use crate::api::handlers::api_versions;
use crate::api::network::ResponseQueue;
use crate::api::network::response_queue::Part;
use crate::api::network::session::Session;
use crate::security::authentication::SaslSettings;
use crate::security::authentication::credentials::UserLink;
use crate::security::authentication::exchange::{Exchange, Failure, Identity, Step};
use crate::state::BrokerState;

/// The largest ApiVersions or SaslHandshake request before authentication.
const HANDSHAKE_BYTES_MAX: usize = 4 << 10;
/// Array elements in one request before authentication.
const ELEMENTS_MAX: usize = 32;
/// A session that would last longer never expires.
const LIFETIME_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The connection that an exchange runs on.
pub(super) struct Peer<'a> {
    pub(super) broker: &'a BrokerState,
    pub(super) resources: &'a RequestResources,
    pub(super) queue: &'a Arc<ResponseQueue>,
    pub(super) session: &'a mut Session,
}

/// The SASL state of one connection.
pub(super) struct Sasl {
    settings: Arc<SaslSettings>,
    state: State,
    /// After a SaslHandshake of version 0, tokens are frames without a header.
    has_bare_tokens: bool,
    /// The mechanism of the last successful exchange.
    mechanism: Option<&'static str>,
    expires_at: Option<Instant>,
    link: Option<UserLink>,
}

enum State {
    Start,
    VersionsSent,
    Exchange(Exchange),
    /// The failure has been sent as a challenge, and is repeated as an error when the client has acknowledged it.
    Rejected(String),
    Complete,
}

impl Sasl {
    pub(super) fn new(settings: Arc<SaslSettings>) -> Self {
        Self { settings, state: State::Start, has_bare_tokens: false, mechanism: None, expires_at: None, link: None }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.state, State::Complete)
    }

    /// Whether the session can end before the connection does.
    pub(super) fn expires(&self) -> bool {
        self.expires_at.is_some() || self.link.is_some()
    }

    fn is_user_deleted(&self) -> bool {
        self.link.as_ref().is_some_and(UserLink::is_deleted)
    }

    /// Whether ordinary requests may be handled now. As in Kafka, an idle connection stays open after its session has
    /// expired, because clients authenticate again only before their next request.
    pub(super) fn is_valid(&self) -> bool {
        self.is_complete()
            && !self.is_user_deleted()
            && self.expires_at.is_none_or(|expires_at| Instant::now() < expires_at)
    }

    /// Whether a frame of an authenticated connection belongs to [`Sasl::handle`] instead of a handler.
    pub(super) fn intercepts(&self, frame: &[u8]) -> bool {
        !self.is_valid() || frame.starts_with(&SaslHandshakeRequest::KEY.to_be_bytes())
    }

    pub(super) fn frame_bytes_max(&self) -> usize {
        match self.state {
            State::Exchange(_) => self.settings.message_bytes_max,
            _ => HANDSHAKE_BYTES_MAX,
        }
    }

    /// Handles a frame. After an error, the connection must be closed once its responses have been sent.
    pub(super) async fn handle(&mut self, mut peer: Peer<'_>, frame: &Bytes) -> Result<(), Refusal> {
        if self.is_complete() && !frame.starts_with(&SaslHandshakeRequest::KEY.to_be_bytes()) {
            return Err(Refusal::Failed(if self.is_user_deleted() {
                format!("user {:?} has been deleted", peer.session.principal.name())
            } else {
                "the session has expired, and the client did not authenticate again".to_owned()
            }));
        }
        if frame.len() > self.frame_bytes_max() {
            return Err(Refusal::Failed(format!("a frame of {} bytes is too large for a login", frame.len())));
        }
        let expects_token = matches!(self.state, State::Exchange(_) | State::Rejected(_));
        if expects_token && self.has_bare_tokens {
            return self.token(&mut peer, None, frame).await;
        }
        let request = dispatch::parse(frame).map_err(|error| Refusal::WrongProtocol(error.to_string()))?;
        let error_code = ErrorCode::IllegalSaslState.code();
        match (request.api.key, &self.state) {
            (SaslAuthenticateRequest::KEY, _) if expects_token => {
                let token = decode::<SaslAuthenticateRequest>(&request)?.auth_bytes;
                return self.token(&mut peer, Some(&request), &token).await;
            }
            (SaslHandshakeRequest::KEY, _) if !expects_token => return self.handshake(&peer, &request).await,
            (ApiVersionsRequest::KEY, State::Start) => return self.versions(&peer, &request),
            (SaslHandshakeRequest::KEY, _) => {
                peer.respond(&request, &SaslHandshakeResponse { error_code, mechanisms: Vec::new() })
            }
            (ApiVersionsRequest::KEY, _) if expects_token => {
                peer.respond(&request, &ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() });
            }
            (SaslAuthenticateRequest::KEY | ApiVersionsRequest::KEY, _) => {}
            _ if expects_token => {}
            _ => {
                return Err(Refusal::NoLogin(format!(
                    "the listener requires SASL, but the client sent {} without logging in; set its \
                     security.protocol to SASL_PLAINTEXT or SASL_SSL. `pillion add client NAME --consume TOPIC` gives it \
                     a user and prints its settings",
                    request.api.name
                )));
            }
        }
        Err(Refusal::Failed(format!("{} is out of order in a SASL exchange", request.api.name)))
    }

    fn versions(&mut self, peer: &Peer<'_>, request: &Parsed) -> Result<(), Refusal> {
        let response = match request.body {
            Some(_) => api_versions::response(peer.broker, peer.session, &decode(request)?, request.header.api_version),
            None => api_versions::unsupported(),
        };
        if response.error_code == 0 {
            self.state = State::VersionsSent;
        }
        peer.respond(request, &response);
        Ok(())
    }

    async fn handshake(&mut self, peer: &Peer<'_>, request: &Parsed) -> Result<(), Refusal> {
        let name = decode::<SaslHandshakeRequest>(request)?.mechanism;
        // A connection keeps its mechanism when it authenticates again.
        let offered =
            self.settings.mechanisms.iter().filter(|offer| self.mechanism.is_none_or(|used| used == offer.name));
        let mechanisms: Vec<_> = offered.clone().map(|offer| offer.name.to_owned()).collect();
        let Some(mechanism) = offered.clone().find(|offer| offer.name == name).cloned() else {
            let name: String = name.chars().take(40).collect();
            let reason = format!("the client asked for the mechanism {name:?} instead of {}", mechanisms.join(" or "));
            tokio::time::sleep(self.settings.failure_delay).await;
            let error_code = ErrorCode::UnsupportedSaslMechanism.code();
            peer.respond(request, &SaslHandshakeResponse { error_code, mechanisms });
            return Err(Refusal::Failed(reason));
        };
        self.has_bare_tokens = request.header.api_version == 0;
        self.state = State::Exchange(Exchange::new(mechanism));
        peer.respond(request, &SaslHandshakeResponse { error_code: 0, mechanisms });
        Ok(())
    }

    /// `request` is `None` for a bare token.
    async fn token(&mut self, peer: &mut Peer<'_>, request: Option<&Parsed>, token: &[u8]) -> Result<(), Refusal> {
        let exchange = match &mut self.state {
            State::Exchange(exchange) => exchange,
            State::Rejected(message) => return peer.reject(request, std::mem::take(message)),
            _ => return Err(Refusal::Closed),
        };
        let mechanism = exchange.mechanism.name;
        let failure = match exchange.step(&peer.broker.authentication, token).await {
            Step::Challenge(challenge) => {
                peer.send_token(request, challenge, None);
                return Ok(());
            }
            Step::Success(_, identity) if self.mechanism.is_some() && identity.principal != peer.session.principal => {
                let message = "Authentication failed: the principal cannot change during re-authentication".to_owned();
                let (old, new) = (peer.session.principal.name(), identity.principal.name());
                Failure { message, reason: format!("user {old:?} authenticated again as {new:?}"), is_challenge: false }
            }
            Step::Success(response, Identity { principal, lifetime, address, link }) => {
                let lifetime = lifetime.filter(|lifetime| *lifetime < LIFETIME_MAX);
                (self.state, self.mechanism, self.link) = (State::Complete, Some(mechanism), link);
                self.expires_at = lifetime.map(|lifetime| Instant::now() + lifetime);
                peer.session.principal = principal;
                peer.session.peer.set_ip(address.unwrap_or(peer.session.peer.ip()));
                peer.broker.metrics.authentications.add(1);
                peer.send_token(request, response, lifetime);
                return Ok(());
            }
            Step::Failure(failure) => failure,
        };
        Refusal::Failed(format!("{mechanism}: {}", failure.reason)).report(peer.broker, peer.resources, peer.session);
        tokio::time::sleep(self.settings.failure_delay).await;
        if !failure.is_challenge {
            return peer.reject(request, failure.message);
        }
        peer.send_token(request, failure.message.clone().into(), None);
        self.state = State::Rejected(failure.message);
        Ok(())
    }
}

impl Peer<'_> {
    fn respond<M: ApiMessage>(&self, request: &Parsed, response: &M) {
        // Only ApiVersions is answered in a version that is not supported, and then in version 0.
        let version = if request.body.is_some() { request.header.api_version } else { 0 };
        let Ok(chunks) = frame::encode_response(response, version, request.header.correlation_id) else {
            return self.queue.close();
        };
        let part = |chunk| match chunk {
            Chunk::Bytes(bytes) => Some(Part::Bytes(bytes)),
            Chunk::External { .. } => None,
        };
        self.queue.complete(self.queue.reserve(), chunks.into_iter().filter_map(part).collect());
    }

    fn send_token(&self, request: Option<&Parsed>, auth_bytes: Bytes, lifetime: Option<Duration>) {
        let Some(request) = request else {
            let frame = [&(auth_bytes.len() as u32).to_be_bytes()[..], &auth_bytes].concat();
            return self.queue.complete(self.queue.reserve(), [Part::Bytes(frame.into())].into());
        };
        let session_lifetime_ms = lifetime.map_or(0, |lifetime| lifetime.as_millis() as i64);
        self.respond(request, &SaslAuthenticateResponse { auth_bytes, session_lifetime_ms, ..Default::default() });
    }

    /// Sends the error of a failure that has been reported. With bare tokens, the only error is the disconnect.
    fn reject(&self, request: Option<&Parsed>, message: String) -> Result<(), Refusal> {
        if let Some(request) = request {
            let (error_code, error_message) = (ErrorCode::SaslAuthenticationFailed.code(), Some(message));
            self.respond(request, &SaslAuthenticateResponse { error_code, error_message, ..Default::default() });
        }
        Err(Refusal::Closed)
    }
}

fn decode<M: Message>(request: &Parsed) -> Result<M, Refusal> {
    let (api, version) = (request.api.name, request.header.api_version);
    let invalid = |problem: String| Refusal::Failed(format!("{api} version {version}: {problem}"));
    let body = request.body.as_ref().ok_or_else(|| invalid("this version is not supported".to_owned()))?;
    M::read(&mut Reader::for_request(body).with_elements_max(ELEMENTS_MAX), version)
        .map_err(|error| invalid(error.to_string()))
}
