//! ApiVersions (18), versions 0 to 5: which APIs there are, and the cluster's features.
//!
//! The list is the dispatch table. A version above what is known gets version 0 with UNSUPPORTED_VERSION on the same
//! connection; a client name that is not one gets INVALID_REQUEST (KIP-511). Features are those of the table; clients
//! of version 3 cannot read one whose lowest level is 0 (KAFKA-17011). Clients of version 5 may say whom they expect:
//! where an address has become another broker's, they are sent back to their bootstrap addresses (KIP-1242).

use std::sync::atomic::Ordering;

use pillion_wire::ErrorCode;
use pillion_wire::messages::api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use pillion_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};

use crate::api::dispatch::{APIS, Call, Flow};
use crate::api::features::{self, FEATURES, Feature};
use crate::api::network::Responder;
use crate::api::network::session::Session;
use crate::state::BrokerState;

/// The node id of a client that takes whichever it reaches.
const ANY_NODE: i32 = -1;
/// The software name of pillion's connectors and subscriptions, which need the real offsets of markers and open transactions.
/// Every release sends it, so an older connector also works with a broker that has the committed view.
const WHOLE_LOG_READER: &str = "pillion";
/// The software name of pillion's command line, console and client library.
const OWN_CLIENT: &str = "pillion-client";

/// Answers the list.
pub(crate) fn handle(call: Call, request: ApiVersionsRequest) -> Flow {
    let response = response(&call.broker, &call.session, &request, call.version());
    call.answer(&response)
}

/// The response to a request in a supported version. It also records the kind of client in its session.
pub(crate) fn response(
    broker: &BrokerState,
    session: &Session,
    request: &ApiVersionsRequest,
    version: i16,
) -> ApiVersionsResponse {
    if let Err(error) = check(request, version, broker) {
        return ApiVersionsResponse { error_code: error.code(), ..ApiVersionsResponse::default() };
    }
    let is_connector = request.client_software_name == WHOLE_LOG_READER;
    session.reads_whole_log.store(is_connector, Ordering::Relaxed);
    session.is_own_client.store(request.client_software_name == OWN_CLIENT, Ordering::Relaxed);
    let extension = (is_connector && broker.supports_conditional_commits()).then_some(&features::CONDITIONAL_COMMIT);
    let announced = || FEATURES.iter().chain(extension);
    let lowest = if version == 3 { 1 } else { 0 };
    ApiVersionsResponse {
        supported_features: announced().filter(|feature| feature.min >= lowest).map(supported).collect(),
        finalized_features_epoch: features::EPOCH,
        finalized_features: announced().filter(|feature| feature.finalized > 0).map(finalized).collect(),
        ..list(ErrorCode::None)
    }
}

/// Whether the client says who it is, and has reached whom it expects, if it says so: both cluster and node, or neither.
fn check(request: &ApiVersionsRequest, version: i16, broker: &BrokerState) -> Result<(), ErrorCode> {
    let names = [&request.client_software_name, &request.client_software_version];
    if version >= 3 && !names.into_iter().all(|name| is_valid(name)) {
        return Err(ErrorCode::InvalidRequest);
    }
    match (&request.cluster_id, request.node_id) {
        (None, ANY_NODE) => Ok(()),
        (None, _) | (Some(_), ANY_NODE) => Err(ErrorCode::InvalidRequest),
        (Some(cluster_id), node_id) if *cluster_id == broker.cluster_id && node_id == broker.config.node_id => Ok(()),
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

/// Tells a newer client what it may ask.
pub(crate) fn answer_unsupported(responder: Responder) {
    responder.answer_in_version(&unsupported(), 0);
}

/// The response, in version 0, to a request in a version that is not supported.
pub(crate) fn unsupported() -> ApiVersionsResponse {
    list(ErrorCode::UnsupportedVersion)
}

fn list(error: ErrorCode) -> ApiVersionsResponse {
    let version = |api: &crate::api::dispatch::Api| ApiVersion {
        api_key: api.key,
        min_version: *api.advertised.start(),
        max_version: *api.advertised.end(),
    };
    ApiVersionsResponse { error_code: error.code(), api_keys: APIS.iter().map(version).collect(), ..Default::default() }
}

fn supported(feature: &Feature) -> SupportedFeatureKey {
    SupportedFeatureKey { name: feature.name.to_owned(), min_version: feature.min, max_version: feature.max }
}

fn finalized(feature: &Feature) -> FinalizedFeatureKey {
    let (max_version_level, min_version_level) = (feature.finalized, feature.finalized);
    FinalizedFeatureKey { name: feature.name.to_owned(), max_version_level, min_version_level }
}

/// Letters, digits, dots and dashes, with a letter or digit at both ends (KIP-511).
fn is_valid(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric();
    let bytes = name.as_bytes();
    bytes.first().copied().is_some_and(plain)
        && bytes.last().copied().is_some_and(plain)
        && bytes.iter().all(|byte| plain(*byte) || matches!(byte, b'.' | b'-'))
}
