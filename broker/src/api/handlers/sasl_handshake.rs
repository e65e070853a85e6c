//! SaslHandshake (17), versions 0 and 1, outside of a login: the listener has no SASL, or the connection has
//! authenticated and its session does not expire. Logins are handled in `connection::sasl`.

use pillion_wire::ErrorCode;
use pillion_wire::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::api::dispatch::{Call, Flow};

/// Refuses the handshake, with no mechanisms.
pub(crate) fn handle(call: Call, _request: SaslHandshakeRequest) -> Flow {
    let listener = call.session.listener.name.as_str();
    let protocol = call.broker.config.security_protocol(listener).filter(|protocol| !protocol.uses_sasl());
    if let Some(protocol) = protocol.filter(|_| call.resources.accounts.wrong_protocols.is_due()) {
        tracing::warn!(
            peer = %call.session.peer,
            listener,
            "a client tried to log in with SASL, but the listener has none; set its security.protocol to {}",
            protocol.name()
        );
    }
    call.answer(&SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() })
}
