//! Authenticates a connection: SaslHandshake names the mechanism, SaslAuthenticate carries its tokens (KIP-43, KIP-152).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use bytes::Bytes;
use pillion_wire::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use pillion_wire::{ErrorCode, Request};
use thiserror::Error;

use super::{Connection, ConnectionError};
use crate::security::{Credentials, Exchange, Hash, OAUTHBEARER, Password, SaslMechanism, ScramError, Secret, Tokens};

/// From here on tokens travel in SaslAuthenticate rather than bare.
const HANDSHAKE_OLDEST: i16 = 1;
/// Random bytes in a nonce.
const NONCE_BYTES: usize = 24;
/// The most of a broker's OAUTHBEARER status that an error repeats.
const STATUS_CHARACTERS_MAX: usize = 300;

/// Why a client was not let in.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AuthenticationError {
    /// The listener has other mechanisms.
    #[error("sasl.mechanism {mechanism} is not enabled on the broker; use one of: {enabled}")]
    MechanismNotEnabled {
        /// The mechanism asked for.
        mechanism: &'static str,
        /// Those there are, separated by commas.
        enabled: String,
    },
    /// The listener does not authenticate.
    #[error("this listener does not use SASL; set security.protocol=PLAINTEXT or SSL, or connect to a SASL listener")]
    NoSasl,
    /// The broker does not accept the name and password, or the token.
    #[error("{}", rejection(mechanism, username, message))]
    Refused {
        /// The mechanism.
        mechanism: &'static str,
        /// The user; empty for OAUTHBEARER.
        username: String,
        /// The broker's words.
        message: Option<String>,
    },
    /// The broker does not keep to the mechanism.
    #[error("{mechanism} authentication failed")]
    Scram {
        /// The mechanism.
        mechanism: &'static str,
        /// What the broker said that it must not.
        #[source]
        source: ScramError,
    },
    /// The broker answered with another error.
    #[error("{mechanism} authentication failed with {code}")]
    Broker {
        /// The mechanism.
        mechanism: &'static str,
        /// Kafka's error.
        code: ErrorCode,
    },
}

impl AuthenticationError {
    /// Kafka's error that says the same.
    pub(super) fn error_code(&self) -> ErrorCode {
        match self {
            Self::MechanismNotEnabled { .. } => ErrorCode::UnsupportedSaslMechanism,
            Self::NoSasl => ErrorCode::IllegalSaslState,
            Self::Refused { .. } | Self::Scram { .. } => ErrorCode::SaslAuthenticationFailed,
            Self::Broker { code, .. } => *code,
        }
    }
}

fn rejection(mechanism: &str, username: &str, message: &Option<String>) -> String {
    let detail = crate::error::detail(message);
    if mechanism == OAUTHBEARER {
        return format!(
            "the OAUTHBEARER token was rejected{detail}; check its issuer, audience, scope and expiry, and \
             sasl.oauthbearer.extensions"
        );
    }
    format!(
        "{mechanism} authentication as {username:?} was rejected{detail}; check sasl.username and sasl.password, and \
         that the user exists for this mechanism"
    )
}

/// Everything that one authentication needs, so that it waits only for the broker.
pub(super) enum Login<'a> {
    Password(&'a Password),
    Bearer { tokens: &'a Tokens, initial_response: Secret },
}

impl<'a> Login<'a> {
    /// Fetches a token if one is needed to connect to `address`.
    pub(super) async fn prepare(
        credentials: &'a Credentials,
        address: &str,
        timeout: Duration,
    ) -> Result<Self, ConnectionError> {
        match credentials {
            Credentials::Password(password) => Ok(Self::Password(password)),
            Credentials::Bearer(tokens) => match tokens.initial_response(timeout).await {
                Ok(initial_response) => Ok(Self::Bearer { tokens, initial_response }),
                Err(error) => Err(ConnectionError::Connect {
                    address: address.to_owned(),
                    source: Arc::new(io::Error::other(error)),
                }),
            },
        }
    }

    fn mechanism(&self) -> &'static str {
        match self {
            Self::Password(password) => password.mechanism.name(),
            Self::Bearer { .. } => OAUTHBEARER,
        }
    }

    fn rejected(&self, message: Option<String>) -> AuthenticationError {
        let username = match self {
            Self::Password(password) => password.username.clone(),
            Self::Bearer { .. } => String::new(),
        };
        AuthenticationError::Refused { mechanism: self.mechanism(), username, message }
    }
}

/// Authenticates; gives how long that holds, if not forever (KIP-368).
pub(super) async fn authenticate(
    connection: &Connection,
    login: &Login<'_>,
) -> Result<Option<Duration>, ConnectionError> {
    let mechanism = login.mechanism();
    let handshake = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
    let response = ask(connection, HANDSHAKE_OLDEST, &handshake).await?;
    let refused = match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => None,
        ErrorCode::UnsupportedSaslMechanism => {
            let enabled =
                if response.mechanisms.is_empty() { "none".to_owned() } else { response.mechanisms.join(", ") };
            Some(AuthenticationError::MechanismNotEnabled { mechanism, enabled })
        }
        ErrorCode::IllegalSaslState => Some(AuthenticationError::NoSasl),
        code => Some(AuthenticationError::Broker { mechanism, code }),
    };
    if let Some(refused) = refused {
        return Err(failed(connection, refused));
    }
    let last = match login {
        Login::Password(credentials) => match credentials.mechanism {
            SaslMechanism::Plain => {
                let token = format!("\0{}\0{}", credentials.username, credentials.password.expose());
                exchange(connection, login, token).await?
            }
            SaslMechanism::ScramSha256 => scram(connection, credentials, Hash::sha256()).await?,
            SaslMechanism::ScramSha512 => scram(connection, credentials, Hash::sha512()).await?,
        },
        Login::Bearer { tokens, initial_response } => {
            let result = bearer(connection, login, initial_response).await;
            if matches!(result, Err(ConnectionError::Authentication { .. })) {
                tokens.invalidate().await;
            }
            result?
        }
    };
    let lifetime = u64::try_from(last.session_lifetime_ms).unwrap_or(0);
    Ok((lifetime > 0).then(|| Duration::from_millis(lifetime)))
}

/// A broker accepts a token with an empty response. It rejects one with a JSON status, which the client acknowledges
/// before the exchange fails (RFC 7628, section 3.2.3).
async fn bearer(
    connection: &Connection,
    login: &Login<'_>,
    initial_response: &Secret,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let response = exchange(connection, login, initial_response.expose().to_owned()).await?;
    if response.auth_bytes.is_empty() {
        return Ok(response);
    }
    if let Err(rejected @ ConnectionError::Authentication { .. }) =
        exchange(connection, login, "\u{1}".to_owned()).await
    {
        return Err(rejected);
    }
    let status = String::from_utf8_lossy(&response.auth_bytes).chars().take(STATUS_CHARACTERS_MAX).collect();
    Err(failed(connection, login.rejected(Some(status))))
}

async fn scram(
    connection: &Connection,
    credentials: &Password,
    hash: Hash,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let (login, mechanism) = (&Login::Password(credentials), credentials.mechanism.name());
    let malformed = |source| failed(connection, AuthenticationError::Scram { mechanism, source });
    // Base64 has no comma.
    let nonce = BASE64.encode(rand::random::<[u8; NONCE_BYTES]>());
    let ours = Exchange::new(hash, &credentials.username, &credentials.password, nonce);
    let first = exchange(connection, login, ours.first()).await?;
    let (token, expected) = ours.answer(&first.auth_bytes).map_err(malformed)?;
    let last = exchange(connection, login, token).await?;
    expected.verify(&last.auth_bytes).map_err(malformed)?;
    Ok(last)
}

/// Sends one token and gives the answer that brings the next.
async fn exchange(
    connection: &Connection,
    login: &Login<'_>,
    token: String,
) -> Result<SaslAuthenticateResponse, ConnectionError> {
    let response = ask(connection, 0, &SaslAuthenticateRequest { auth_bytes: Bytes::from(token) }).await?;
    let mechanism = login.mechanism();
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response),
        ErrorCode::SaslAuthenticationFailed => Err(failed(connection, login.rejected(response.error_message))),
        ErrorCode::IllegalSaslState => Err(failed(connection, AuthenticationError::NoSasl)),
        code => Err(failed(connection, AuthenticationError::Broker { mechanism, code })),
    }
}

/// Asks outside the turns that other requests wait for: while the client authenticates anew these may all be taken.
async fn ask<R: Request>(connection: &Connection, oldest: i16, message: &R) -> Result<R::Response, ConnectionError> {
    let version = connection.version_from::<R>(oldest, i16::MAX)?;
    let answer = connection.exchange_later(message, version, connection.request_timeout).await;
    connection.decode::<R>(&answer.unwrap_or_else(|_| Err(connection.closed()))?, version)
}

fn failed(connection: &Connection, source: AuthenticationError) -> ConnectionError {
    ConnectionError::Authentication { address: connection.address.to_string(), source: source.into() }
}
