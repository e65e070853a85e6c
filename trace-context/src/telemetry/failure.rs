//! Chooses the reason and the fix that are logged for a failed export. The exporters report their errors only as text.

use http::StatusCode;

/// The reason of a failed gRPC export, given the status with which the same endpoint has refused an HTTP export.
pub(super) fn with_http_status(grpc_reason: &str, status: StatusCode) -> String {
    const TRANSPORT_ERRORS: [&str; 4] = ["http2 error", "h2 protocol error", "transport error", "code: Cancelled"];
    let http_reason = format!("status code: {}", status.as_u16());
    if is_about_credentials(grpc_reason) {
        grpc_reason.to_owned()
    } else if is_about_credentials(&http_reason) || TRANSPORT_ERRORS.iter().any(|text| grpc_reason.contains(text)) {
        http_reason
    } else {
        // A gateway can speak both protocols, so either response may be the relevant one.
        format!("{http_reason} over HTTP, and over gRPC: {grpc_reason}")
    }
}

/// The sentence that names the variables to check.
pub(super) fn fix(reason: &str) -> &'static str {
    if is_about_credentials(reason) {
        "It requires valid credentials; check OTEL_EXPORTER_OTLP_HEADERS"
    } else {
        "If it is running, check OTEL_EXPORTER_OTLP_ENDPOINT and OTEL_EXPORTER_OTLP_PROTOCOL"
    }
}

fn is_about_credentials(reason: &str) -> bool {
    const REFUSALS: [&str; 4] =
        ["status code: 401", "status code: 403", "gRPC code: Unauthenticated", "gRPC code: PermissionDenied"];
    REFUSALS.iter().any(|refusal| reason.starts_with(refusal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_comes_from_the_protocol_that_the_collector_speaks() {
        for (grpc, status, expected) in [
            ("gRPC code: Unknown: http2 error", 503, "status code: 503"),
            ("no response within 10s", 401, "status code: 401"),
            ("gRPC code: PermissionDenied", 404, "gRPC code: PermissionDenied"),
            ("gRPC code: Unavailable", 415, "status code: 415 over HTTP, and over gRPC: gRPC code: Unavailable"),
        ] {
            assert_eq!(with_http_status(grpc, StatusCode::from_u16(status).unwrap()), expected);
        }
    }
}
