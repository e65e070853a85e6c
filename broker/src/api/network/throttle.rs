//! Applies quotas to a request's response (KIP-219): the response is sent at once with a throttle time, and the
//! connection is not read for that time.
//!
//! The time is written into the encoded response, because a fetch's time depends on the size of that encoding.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use pillion_wire::ApiMessage;
use pillion_wire::frame::RequestHeader;
use pillion_wire::messages::{
    ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeGroupsRequest,
    DescribeQuorumRequest, FetchRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest, ShareFetchRequest,
    SyncGroupRequest, WriteTxnMarkersRequest,
};

use super::response_queue::Part;
use crate::security::Principal;
use crate::security::quotas::{Meter, QuotaKind, Quotas};

/// The bytes of a response's length and correlation id.
const HEADER_BYTES: usize = 8;
const FIELD_BYTES: usize = size_of::<i32>();

/// The position of `throttle_time_ms` in a response body.
#[derive(Debug, Clone, Copy)]
enum Field {
    /// After this many bytes.
    At(usize),
    /// The last field before the tagged fields, of which there are none.
    Last,
}

impl Field {
    fn of(key: i16, version: i16) -> Option<Self> {
        let since = match key {
            ProduceRequest::KEY => return Some(Self::Last),
            OffsetDeleteRequest::KEY => return Some(Self::At(size_of::<i16>())),
            WriteTxnMarkersRequest::KEY | DescribeQuorumRequest::KEY => return None,
            FindCoordinatorRequest::KEY
            | HeartbeatRequest::KEY
            | LeaveGroupRequest::KEY
            | SyncGroupRequest::KEY
            | DescribeGroupsRequest::KEY
            | ListGroupsRequest::KEY => 1,
            ListOffsetsRequest::KEY | JoinGroupRequest::KEY => 2,
            MetadataRequest::KEY | OffsetCommitRequest::KEY | OffsetFetchRequest::KEY => 3,
            _ => 0,
        };
        (version >= since).then_some(Self::At(0))
    }
}

/// The quotas of one request.
pub(crate) struct Throttle {
    meter: Arc<Meter>,
    field: Option<Field>,
    /// The tagged fields of the response header, and those at the end of the body, take this many bytes each.
    tag_bytes: usize,
    request_bytes: usize,
    /// The handler withheld something because of this delay, so the response reports no less.
    delay_min: Duration,
}

impl Throttle {
    /// Returns `None` if no quota applies. The requests that set up a connection are exempt.
    pub(crate) fn of(
        quotas: &Arc<Quotas>,
        principal: &Principal,
        header: &RequestHeader,
        is_flexible: bool,
        request_bytes: usize,
    ) -> Option<Box<Self>> {
        let usage = match header.api_key {
            ApiVersionsRequest::KEY | SaslHandshakeRequest::KEY | SaslAuthenticateRequest::KEY => return None,
            ProduceRequest::KEY => Some(QuotaKind::Produce),
            FetchRequest::KEY | ShareFetchRequest::KEY => Some(QuotaKind::Fetch),
            CreateTopicsRequest::KEY | CreatePartitionsRequest::KEY | DeleteTopicsRequest::KEY => {
                Some(QuotaKind::Mutation)
            }
            _ => None,
        };
        let meter = quotas.meter(principal, header.client_id.as_deref().unwrap_or_default(), usage)?;
        let field = Field::of(header.api_key, header.api_version);
        Some(Box::new(Self { meter, field, tag_bytes: is_flexible.into(), request_bytes, delay_min: Duration::ZERO }))
    }

    pub(crate) fn meter(&self) -> &Arc<Meter> {
        &self.meter
    }

    /// Whether the client is over the quota of this kind. If it is, the response will have a throttle time.
    pub(crate) fn is_exceeded(&mut self, kind: QuotaKind) -> bool {
        let delay = self.meter.record(kind, 0);
        self.delay_min = self.delay_min.max(delay);
        !delay.is_zero()
    }

    /// Charges the request and its response, and writes the throttle time into the response. Returns that time.
    pub(super) fn apply(&self, parts: &mut VecDeque<Part>) -> Option<Duration> {
        let length = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len(),
            Part::File(slice) => slice.length,
        };
        let response_bytes = parts.iter().map(length).sum();
        self.meter.record(QuotaKind::Produce, self.request_bytes);
        self.meter.record(QuotaKind::Fetch, response_bytes);
        let delay = self.meter.delay().max(self.delay_min);
        let milliseconds = delay.as_micros().div_ceil(1_000).min(i32::MAX as u128) as u32;
        if milliseconds == 0 {
            return None;
        }
        self.meter.count_throttled(milliseconds);
        let mut position = match self.field {
            Some(Field::At(offset)) => Some(HEADER_BYTES + self.tag_bytes + offset),
            Some(Field::Last) => response_bytes.checked_sub(FIELD_BYTES + self.tag_bytes),
            None => None,
        };
        for part in parts {
            let Some(at) = position else { break };
            position = at.checked_sub(length(part));
            if let Part::Bytes(bytes) = part
                && at + FIELD_BYTES <= bytes.len()
            {
                let mut patched = BytesMut::from(std::mem::take(bytes));
                patched[at..at + FIELD_BYTES].copy_from_slice(&milliseconds.to_be_bytes());
                *bytes = patched.freeze();
            }
        }
        Some(delay)
    }
}
