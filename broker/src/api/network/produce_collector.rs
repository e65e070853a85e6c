//! Collects the results of a Produce request whose batches are handled one by one.

use std::sync::Arc;

use parking_lot::Mutex;
use pillion_wire::messages::ProduceResponse;
use pillion_wire::messages::produce::{PartitionProduceResponse, TopicProduceResponse};
use pillion_wire::{ApiMessage, Message, Reader, frame};

use super::Responder;

/// The `acks` of a request that gets no response.
const ACKS_NONE: i16 = 0;

/// Collects the response, and sends it when the request and all its batches have dropped their references.
pub(crate) struct Collector(Mutex<Collected>);

struct Collected {
    responder: Option<Responder>,
    response: ProduceResponse,
    acks: i16,
    /// Whether the whole request was read. Otherwise the connection is closed without a response.
    is_complete: bool,
}

/// One partition's place in the response.
pub(crate) struct PartitionSlot {
    collector: Arc<Collector>,
    topic: usize,
    partition: usize,
}

impl Collector {
    pub(crate) fn new(responder: Responder, acks: i16) -> Arc<Self> {
        let response = ProduceResponse::default();
        Arc::new(Self(Mutex::new(Collected { responder: Some(responder), response, acks, is_complete: false })))
    }

    /// Begins the results of another topic.
    pub(crate) fn add_topic(&self, topic: TopicProduceResponse) {
        self.0.lock().response.responses.push(topic);
    }

    /// Adds a result to the last topic, and returns the slot through which it can be replaced.
    pub(crate) fn add_partition(self: &Arc<Self>, result: PartitionProduceResponse) -> Option<PartitionSlot> {
        let mut collected = self.0.lock();
        let topic = collected.response.responses.len().checked_sub(1)?;
        let results = &mut collected.response.responses[topic].partition_responses;
        results.push(result);
        Some(PartitionSlot { collector: Arc::clone(self), topic, partition: results.len() - 1 })
    }

    /// Records that the whole request has been read.
    pub(crate) fn complete(&self) {
        self.0.lock().is_complete = true;
    }
}

impl PartitionSlot {
    /// Stores the produce handler's response to this partition's batch; false if it is no such response.
    pub(super) fn fill<M: ApiMessage>(&self, response: &M, version: i16) -> bool {
        // A responder takes any message, so the way back to a `ProduceResponse` leads through its encoding.
        let body = frame::encode_body(response, version).ok();
        let response = body.and_then(|body| ProduceResponse::read(&mut Reader::new(&body), version).ok());
        let result = response.and_then(|mut response| response.responses.pop()?.partition_responses.pop());
        let Some(mut result) = result else { return false };
        // The handler's limit on these holds for each batch here, not for the whole response.
        result.record_errors.truncate(1);
        result.record_errors.shrink_to_fit();
        // The leader's address is not collected, so the client asks for metadata instead.
        result.current_leader = Default::default();
        self.collector.0.lock().response.responses[self.topic].partition_responses[self.partition] = result;
        true
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let Collected { responder, response, acks, is_complete } = self.0.get_mut();
        let Some(responder) = responder.take().filter(|_| *is_complete) else { return };
        let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        match *acks {
            ACKS_NONE if results.any(|result| result.error_code != 0) => responder.close(),
            ACKS_NONE => responder.silent(),
            _ => responder.answer(&*response),
        }
    }
}
