//! The login of this process's own connectors and console, on a loopback listener that is not advertised.
//!
//! Every password on that listener starts with a random token, which the process shares only with commands of its own
//! user. The token alone logs in as [`Principal::Internal`]. `TOKEN ADDRESS PASSWORD` logs in as one of the broker's users, from that address.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::plain::Secret;
use crate::security::Principal;

/// The address and the credentials with which code in the broker's process connects to a secured broker. The
/// protocol is SASL_PLAINTEXT, and the mechanism is PLAIN.
#[derive(Clone)]
pub struct InternalAccess {
    address: SocketAddr,
    token: String,
}

impl InternalAccess {
    /// The loopback address of the internal listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The user that may do everything, and has no quota.
    #[must_use]
    pub fn username(&self) -> &'static str {
        const INTERNAL: &Principal = &Principal::Internal;
        INTERNAL.name()
    }

    /// The password for [`InternalAccess::username`]. It is valid until the broker stops.
    #[must_use]
    pub fn password(&self) -> &str {
        &self.token
    }

    /// The password with which to log in as one of the broker's PLAIN or SCRAM users, whose own is `password`. The
    /// connection has that user's ACLs, and `address` as its host.
    #[must_use]
    pub fn password_for(&self, address: IpAddr, password: &str) -> String {
        format!("{} {address} {password}", self.token)
    }
}

impl fmt::Debug for InternalAccess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("InternalAccess").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The broker's side of an [`InternalAccess`].
pub(crate) struct InternalToken(Secret);

/// The meaning of a password that starts with the token.
pub(super) enum InternalLogin<'a> {
    Process,
    User { address: IpAddr, password: &'a str },
}

impl InternalToken {
    pub(crate) fn generate(address: SocketAddr) -> (Self, InternalAccess) {
        let token = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        (Self(Secret::new(&token)), InternalAccess { address, token })
    }

    /// Returns `None` if the password does not start with the token.
    pub(super) fn check<'a>(&self, password: &'a str) -> Option<InternalLogin<'a>> {
        let mut parts = password.splitn(3, ' ');
        if !self.0.matches(parts.next()?) {
            return None;
        }
        match parts.next() {
            None => Some(InternalLogin::Process),
            Some(address) => Some(InternalLogin::User { address: address.parse().ok()?, password: parts.next()? }),
        }
    }
}
