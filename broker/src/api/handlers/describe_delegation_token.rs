//! DescribeDelegationToken (41), versions 1 to 3: delegation tokens are not supported, so there is nothing to authorize.

use pillion_wire::ErrorCode;
use pillion_wire::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

use crate::api::dispatch::{Call, Flow};
use crate::security::Principal;

/// Answers.
pub(crate) fn handle(call: Call, _request: DescribeDelegationTokenRequest) -> Flow {
    let error_code = match call.session.principal {
        Principal::Anonymous => ErrorCode::DelegationTokenRequestNotAllowed.code(),
        Principal::User(_) | Principal::Internal => ErrorCode::DelegationTokenAuthDisabled.code(),
    };
    call.answer(&DescribeDelegationTokenResponse { error_code, ..DescribeDelegationTokenResponse::default() })
}
