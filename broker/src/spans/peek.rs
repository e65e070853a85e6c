//! A look at the trace headers of a batch's records, without decompressing, copying or decoding anything else.
//!
//! Records are walked by their lengths: some ten variable-length integers each. Of a compressed batch nothing is seen.

use pillion_trace_context::{Propagators, TRACEPARENT, TRACEPARENT_LENGTH, TraceParent};
use pillion_wire::records::{BatchHeader, Compression, HEADER_BYTES};

/// Sampled records that are noted: a span has no more links.
const CONTEXTS_MAX: usize = 128;
/// Trace headers of one record that are looked at; the context is told by one, or by B3's four.
const CANDIDATES_MAX: usize = 8;

/// The contexts of the sampled records, in their order. What cannot be read has none: it is told elsewhere.
pub(super) fn sampled(header: &BatchHeader, batch: &[u8]) -> Vec<TraceParent> {
    let mut found = Vec::new();
    let (Some(body), Ok(Compression::None)) = (batch.get(HEADER_BYTES..), header.compression()) else { return found };
    let mut records = Cursor(body);
    while found.len() < CONTEXTS_MAX
        && let Some(record) = records.bytes()
    {
        if let Some(headers) = headers_of(Cursor(record))
            && may_be_sampled(headers)
        {
            found.extend(context(headers).filter(TraceParent::is_sampled));
        }
    }
    found
}

/// Steps over attributes, timestamp, offset, key, value and the count of headers: they fill the rest.
fn headers_of(record: Cursor<'_>) -> Option<Cursor<'_>> {
    let mut record = Cursor(record.0.get(1..)?);
    record.varint()?;
    record.varint()?;
    record.bytes()?;
    record.bytes()?;
    record.varint()?;
    Some(record)
}

/// Nearly every record that tells of a trace has a `traceparent` and nothing else, and most of those say in their last
/// digit that nobody records it.
fn may_be_sampled(mut headers: Cursor<'_>) -> bool {
    while let Some((name, value)) = headers.header() {
        // As an array it is compared without a call.
        let is_w3c = name.as_array::<{ TRACEPARENT.len() }>() == TRACEPARENT.as_bytes().as_array();
        let is_unsampled = is_w3c && matches!(value.get(TRACEPARENT_LENGTH - 1), Some(b'0' | b'2'));
        if !is_unsampled && may_tell(name) {
            return true;
        }
    }
    false
}

fn context(mut headers: Cursor<'_>) -> Option<TraceParent> {
    let candidates = std::iter::from_fn(|| headers.header()).filter(|(name, _)| may_tell(name)).take(CANDIDATES_MAX);
    let candidates = candidates.map(|(name, value)| (std::str::from_utf8(name).unwrap_or_default(), Some(value)));
    Some(Propagators::in_force().extract(candidates).into_context()?.traceparent)
}

fn may_tell(name: &[u8]) -> bool {
    match name.len() {
        2 => name.eq_ignore_ascii_case(b"b3"),
        // The shortest and the longest of B3's many.
        10..=14 => {
            let is_b3 = name.get(..5).is_some_and(|front| front.eq_ignore_ascii_case(b"x-b3-"));
            is_b3 || name.eq_ignore_ascii_case(b"traceparent")
        }
        _ => false,
    }
}

/// What is left to read. Not the protocol's `Reader`, which says what is wrong and lives in memory: this one stays in two
/// registers, as long as its methods are inlined, which a build for size does not do unasked.
#[derive(Clone, Copy)]
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    /// A variable-length integer, still zigzag-encoded.
    #[inline(always)]
    fn varint(&mut self) -> Option<u64> {
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Some(u64::from(*byte));
        }
        let (mut value, mut shift) = (0, 0);
        loop {
            let [byte, rest @ ..] = self.0 else { return None };
            self.0 = rest;
            value |= u64::from(byte & 0x7f).checked_shl(shift)?;
            if *byte < 0x80 {
                return Some(value);
            }
            shift += 7;
        }
    }

    /// Bytes behind their length; null is empty.
    #[inline(always)]
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.varint()? >> 1).ok()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    #[inline(always)]
    fn header(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        Some((self.bytes()?, self.bytes()?))
    }
}

#[cfg(test)]
mod tests;
