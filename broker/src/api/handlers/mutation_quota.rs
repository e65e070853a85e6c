//! `controller_mutation_rate` (KIP-599), for the APIs that create and delete partitions.

use pillion_wire::ErrorCode;

use super::config_resources::Refusal;
use crate::api::network::Responder;
use crate::security::quotas::QuotaKind;

/// Charges the partitions of one topic's change. A client that is already over its quota is refused from version
/// `refused_since` on. Older versions do not know the error, and are only throttled.
pub(super) fn charge(responder: &mut Responder, refused_since: i16, partitions: usize) -> Result<(), Refusal> {
    let may_refuse = responder.version() >= refused_since;
    let Some(throttle) = responder.throttle() else { return Ok(()) };
    if may_refuse && throttle.is_exceeded(QuotaKind::Mutation) {
        let message = "controller_mutation_rate is exceeded. Retry after the throttle time";
        return Err((ErrorCode::ThrottlingQuotaExceeded, message.to_owned()));
    }
    throttle.meter().record(QuotaKind::Mutation, partitions);
    Ok(())
}
