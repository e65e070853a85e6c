//! Decodes an OTLP request into spans.

use std::io::Read as _;
use std::sync::Arc;

use flate2::read::GzDecoder;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use prost::Message as _;
use thiserror::Error;

use super::store::{StoredSpan, TraceId, label};

/// The largest request, before and after decompression.
pub(super) const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The reason why a request is rejected.
#[derive(Debug, Error)]
pub(super) enum IntakeError {
    #[error("the request body is not valid gzip")]
    Gzip,
    #[error("the request exceeds {REQUEST_BYTES_MAX} bytes; lower OTEL_BSP_MAX_EXPORT_BATCH_SIZE")]
    TooLarge,
    #[error("the content encoding is not supported; use gzip or no compression")]
    Encoding,
    #[error("the body is not an OTLP trace request in protobuf; set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf")]
    NotOtlp,
}

/// Decodes a request. Spans without valid ids are ignored.
pub(super) fn spans(body: &[u8], encoding: Option<&str>) -> Result<Vec<(TraceId, StoredSpan)>, IntakeError> {
    let request = match encoding {
        None | Some("identity") => ExportTraceServiceRequest::decode(body),
        Some("gzip") => {
            let mut unpacked = Vec::new();
            let mut reader = GzDecoder::new(body).take(REQUEST_BYTES_MAX as u64 + 1);
            reader.read_to_end(&mut unpacked).map_err(|_| IntakeError::Gzip)?;
            if unpacked.len() > REQUEST_BYTES_MAX {
                return Err(IntakeError::TooLarge);
            }
            ExportTraceServiceRequest::decode(&*unpacked)
        }
        Some(_) => return Err(IntakeError::Encoding),
    };
    let mut found = Vec::new();
    for resource in request.map_err(|_| IntakeError::NotOtlp)?.resource_spans {
        let attributes = resource.resource.map(|resource| resource.attributes).unwrap_or_default();
        let named = attributes.into_iter().find(|attribute| attribute.key == "service.name");
        let service: Arc<str> = match named.and_then(|attribute| attribute.value?.value) {
            Some(Value::StringValue(name)) => label(&name),
            _ => "unknown".into(),
        };
        for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
            let trace_id = TraceId::try_from(&*span.trace_id).ok().filter(|id| *id != [0; 16]);
            found.extend(trace_id.zip(StoredSpan::new(&service, &span)));
        }
    }
    Ok(found)
}
