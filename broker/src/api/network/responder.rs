//! The right to answer one request, from any thread, once.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_wire::{ApiMessage, Chunk, Codec, EncodeError, Writer, frame};
use tokio::sync::oneshot;

use super::produce_collector::PartitionSlot;
use super::response_queue::{Part, ResponseQueue};
use super::throttle::Throttle;
use crate::accounting::Charge;
use crate::storage::log::LogSlice;

/// The size from which the encoded elements of an array become a part of their own.
const ARRAY_PART_BYTES: usize = 32 << 10;

/// Answers one request. Dropped without an answer it closes the connection, so that the client does not wait.
pub(crate) struct Responder {
    destination: Destination,
    correlation_id: i32,
    version: i16,
    answered: bool,
    /// The API's place in the table, and when the request was read.
    api: usize,
    began: Instant,
    /// The memory that the request holds until it is answered.
    charge: Charge,
    /// The quotas that apply to the request.
    throttle: Option<Box<Throttle>>,
}

/// The place that a response goes to.
enum Destination {
    /// A slot of the connection's queue.
    Slot(Arc<ResponseQueue>, u64),
    /// One partition of the response to a Produce request that is read batch by batch.
    Partition(Arc<ResponseQueue>, PartitionSlot),
    /// The member that forwarded the request. It gets the frame, and the time for which to mute its client.
    Peer(Option<oneshot::Sender<(Bytes, Duration)>>),
}

impl Destination {
    fn queue(&self) -> Option<&ResponseQueue> {
        match self {
            Self::Slot(queue, _) | Self::Partition(queue, _) => Some(queue),
            Self::Peer(_) => None,
        }
    }

    fn close(&self) {
        self.queue().into_iter().for_each(ResponseQueue::close);
    }
}

impl Responder {
    /// For a request to the API at `api` in the table of APIs, which was read just now.
    pub(crate) fn new(queue: Arc<ResponseQueue>, api: usize, correlation_id: i32, version: i16) -> Self {
        let slot = queue.reserve();
        Self::to(Destination::Slot(queue, slot), api, correlation_id, version)
    }

    /// For one batch of a Produce request that is read batch by batch.
    pub(crate) fn for_partition(queue: Arc<ResponseQueue>, slot: PartitionSlot, version: i16) -> Self {
        Self::to(Destination::Partition(queue, slot), 0, 0, version)
    }

    /// For a request that another member forwarded. The receiver gets the response frame and its throttle time.
    pub(crate) fn for_peer(correlation_id: i32, version: i16) -> (Self, oneshot::Receiver<(Bytes, Duration)>) {
        let (sender, receiver) = oneshot::channel();
        (Self::to(Destination::Peer(Some(sender)), 0, correlation_id, version), receiver)
    }

    fn to(destination: Destination, api: usize, correlation_id: i32, version: i16) -> Self {
        let (began, charge) = (Instant::now(), Charge::default());
        Self { destination, correlation_id, version, answered: false, api, began, charge, throttle: None }
    }

    /// Applies quotas to the response.
    pub(crate) fn with_throttle(mut self, throttle: Option<Box<Throttle>>) -> Self {
        self.throttle = throttle;
        self
    }

    /// The quotas that apply to the request, if any do.
    pub(crate) fn throttle(&mut self) -> Option<&mut Throttle> {
        self.throttle.as_deref_mut()
    }

    /// Holds a charge until the request is answered, in place of the previous one.
    pub(crate) fn hold(&mut self, charge: Charge) {
        self.charge = charge;
    }

    /// Adds to the charge that it holds.
    pub(crate) fn charge(&mut self, bytes: usize) {
        self.charge.add(bytes);
    }

    /// Keeps the socket open for this response when a member's term ends, which closes its connections.
    pub(crate) fn outlast_term(&self) {
        if let Destination::Slot(queue, slot) = &self.destination {
            queue.set_lasting(*slot);
        }
    }

    /// The request's version.
    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    /// Whether the connection is gone, so that no answer is worth any work.
    pub(crate) fn is_closed(&self) -> bool {
        self.destination.queue().is_some_and(ResponseQueue::is_closed)
    }

    /// Sends the answer in the request's version.
    pub(crate) fn answer<M: ApiMessage>(self, response: &M) {
        let version = self.version;
        self.send(response, version, &[]);
    }

    /// Sends the answer in another version than the request's: ApiVersions does.
    pub(crate) fn answer_in_version<M: ApiMessage>(self, response: &M, version: i16) {
        self.send(response, version, &[]);
    }

    /// Sends an answer whose external records are `slices`, by their numbers.
    pub(crate) fn answer_with_slices<M: ApiMessage>(self, response: &M, slices: &[LogSlice]) {
        let version = self.version;
        self.send(response, version, slices);
    }

    /// Sends a response that consists of a throttle time and one array. Each element is encoded and dropped before the
    /// next is built, because elements can take ten times more memory than their encoding.
    pub(crate) fn answer_array<M: ApiMessage, T: Codec>(self, elements: impl Iterator<Item = T>) {
        let parts = encode_array(elements, M::is_flexible(self.version), self.version, self.correlation_id);
        self.finish(M::API, parts);
    }

    /// Sends the frame with which the leader answered a forwarded request, and applies the leader's throttle time.
    pub(crate) fn relay(mut self, frame: Bytes, delay: Duration) {
        self.answered = true;
        if let Some(queue) = self.destination.queue().filter(|_| !delay.is_zero()) {
            queue.mute(delay);
        }
        self.throttle = None;
        self.complete(VecDeque::from([Part::Bytes(frame)]));
    }

    /// Ends a request that gets no answer (acks=0).
    pub(crate) fn silent(mut self) {
        self.answered = true;
        self.complete(VecDeque::new());
    }

    /// Closes the connection, which is the protocol's answer to what cannot be answered.
    pub(crate) fn close(mut self) {
        self.answered = true;
        self.destination.close();
    }

    fn send<M: ApiMessage>(mut self, response: &M, version: i16, slices: &[LogSlice]) {
        if let Destination::Partition(_, slot) = &self.destination {
            self.answered = slot.fill(response, version);
            return;
        }
        let chunks = frame::encode_response(response, version, self.correlation_id);
        self.finish(M::API, chunks.map(|chunks| parts_of(chunks, slices)));
    }

    fn finish(mut self, api: &str, parts: Result<VecDeque<Part>, EncodeError>) {
        self.answered = true;
        match parts {
            Ok(parts) => self.complete(parts),
            Err(error) => {
                tracing::error!(api, version = self.version, %error, "cannot encode a response; closing the connection");
                self.destination.close();
            }
        }
    }

    fn complete(&mut self, mut parts: VecDeque<Part>) {
        let delay = self.throttle.as_ref().and_then(|throttle| throttle.apply(&mut parts));
        match &mut self.destination {
            Destination::Slot(queue, slot) => {
                if let Some(delay) = delay {
                    queue.mute(delay);
                }
                queue.metrics().answered(self.api, self.began.elapsed());
                queue.complete(*slot, parts);
            }
            Destination::Partition(..) => {}
            Destination::Peer(sender) => {
                let bytes = |part| if let Part::Bytes(bytes) = part { Some(bytes) } else { None };
                let parts: Option<Vec<Bytes>> = parts.into_iter().map(bytes).collect();
                if let Some((sender, parts)) = sender.take().zip(parts) {
                    // It fails only if the peer's connection is gone.
                    let _ = sender.send((parts.concat().into(), delay.unwrap_or_default()));
                }
            }
        }
    }
}

/// Encodes the frame of [`Responder::answer_array`].
fn encode_array<T: Codec>(
    elements: impl Iterator<Item = T>,
    is_flexible: bool,
    version: i16,
    correlation_id: i32,
) -> Result<VecDeque<Part>, EncodeError> {
    let (mut parts, mut part, mut count) = (VecDeque::new(), Vec::new(), 0_u32);
    for element in elements {
        let mut writer = Writer::new();
        writer.set_flexible(is_flexible);
        element.encode(&mut writer, version)?;
        part.extend_from_slice(&writer.into_bytes());
        count += 1;
        if part.len() >= ARRAY_PART_BYTES {
            parts.push_back(Bytes::copy_from_slice(&part));
            part.clear();
        }
    }
    let mut head = Writer::new();
    head.put_i32(correlation_id);
    if is_flexible {
        // No tagged fields in the header, no throttle time, the compact length; no tagged fields after the array.
        head.put_unsigned_varint(0);
        head.put_i32(0);
        head.put_unsigned_varint(count + 1);
        part.push(0);
    } else {
        head.put_i32(0);
        head.put_u32(count);
    }
    parts.push_back(Bytes::copy_from_slice(&part));
    parts.push_front(head.into_bytes());
    let length: usize = parts.iter().map(Bytes::len).sum();
    let prefix = i32::try_from(length).map_err(|_| EncodeError::TooLong(length))?;
    parts.push_front(Bytes::copy_from_slice(&prefix.to_be_bytes()));
    Ok(parts.into_iter().filter(|part| !part.is_empty()).map(Part::Bytes).collect())
}

impl Drop for Responder {
    fn drop(&mut self) {
        if !self.answered {
            self.destination.close();
        }
    }
}

/// Resolves each external chunk to the slices from its id on that make up its length.
fn parts_of(chunks: impl IntoIterator<Item = Chunk>, slices: &[LogSlice]) -> VecDeque<Part> {
    let mut parts = VecDeque::new();
    for chunk in chunks {
        match chunk {
            Chunk::Bytes(bytes) => parts.push_back(Part::Bytes(bytes)),
            Chunk::External { id, length } => {
                let mut missing = length as usize;
                for slice in slices.iter().skip(id as usize) {
                    parts.push_back(Part::File(slice.clone()));
                    missing = missing.saturating_sub(slice.length);
                    if missing == 0 {
                        break;
                    }
                }
            }
        }
    }
    parts
}
