//! SaslAuthenticate (36), versions 0 to 2, outside of a login. Logins are handled in `connection::sasl`.

use pillion_wire::ErrorCode;
use pillion_wire::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::api::dispatch::{Call, Flow};

/// Refuses the token.
pub(crate) fn handle(call: Call, _request: SaslAuthenticateRequest) -> Flow {
    call.answer(&SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("the listener has no SASL, or the connection has already authenticated".to_owned()),
        ..SaslAuthenticateResponse::default()
    })
}
