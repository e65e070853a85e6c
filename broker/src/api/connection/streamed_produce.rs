//! A Produce request that is too large to buffer, handled batch by batch as it arrives.
//!
//! Each batch becomes a frame and a request of its own for the produce handler, and their results are collected into one
//! response. A batch that is too large by itself is discarded as it arrives and gets MESSAGE_TOO_LARGE. If the request
//! breaks off, its earlier batches stay appended, as they do after any request whose response is lost.

use std::sync::Arc;

use pillion_wire::frame::RequestHeader;
use pillion_wire::messages::ProduceRequest;
use pillion_wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, TopicProduceData, TopicProduceResponse,
};
use pillion_wire::{DecodeError, ErrorCode, Records};

use super::produce_parser::{Item, ProduceParser};
use crate::api::dispatch::{self, Flow, RequestResources};
use crate::api::network::produce_collector::{Collector, PartitionSlot};
use crate::api::network::session::Session;
use crate::api::network::{Frame, FrameReader, Responder, ResponseQueue};
use crate::config::topic::TopicConfig;
use crate::config::{MemoryBudget, RequestLimits};
use crate::security::{Access, Operation, Resource};
use crate::state::BrokerState;

/// The memory of one topic or partition in the collected response, including an error message.
const RESULT_BYTES: usize = 256;

/// The state of a request that is arriving.
pub(super) struct StreamedProduce {
    broker: Arc<BrokerState>,
    resources: Arc<RequestResources>,
    queue: Arc<ResponseQueue>,
    limits: RequestLimits,
    /// The size of the whole request.
    size: usize,
    parser: ProduceParser,
    /// The header, the request without its topics, and the response, once the header has arrived.
    start: Option<(RequestHeader, ProduceRequest, Arc<Collector>)>,
    /// The current topic, without partitions.
    topic: TopicProduceData,
    /// The partition whose batch is the next frame.
    batch: Option<(i32, PartitionSlot)>,
    /// Bytes still to discard.
    discarding: usize,
    collected_bytes: usize,
    has_ended: bool,
}

/// The reason that [`StreamedProduce::advance`] stopped.
pub(super) enum Progress {
    /// More bytes must arrive.
    NeedsBytes,
    /// The next frame is a batch for [`StreamedProduce::dispatch`].
    Batch,
    /// The whole request has been read.
    Finished,
}

impl StreamedProduce {
    /// Starts on a frame of `size` bytes whose length has been consumed.
    pub(super) fn new(
        broker: &Arc<BrokerState>,
        resources: &Arc<RequestResources>,
        queue: &Arc<ResponseQueue>,
        limits: RequestLimits,
        size: usize,
    ) -> Self {
        Self {
            broker: Arc::clone(broker),
            resources: Arc::clone(resources),
            queue: Arc::clone(queue),
            limits,
            size,
            parser: ProduceParser::new(size, limits.elements),
            start: None,
            topic: TopicProduceData::default(),
            batch: None,
            discarding: 0,
            collected_bytes: 0,
            has_ended: false,
        }
    }

    /// Consumes the buffered bytes up to the next batch.
    ///
    /// # Errors
    /// [`DecodeError`] if the request is malformed; the connection must be closed.
    pub(super) fn advance(&mut self, session: &Session, frames: &mut FrameReader) -> Result<Progress, DecodeError> {
        while self.batch.is_none() {
            let discarded = self.discarding.min(frames.buffered().len());
            frames.consume(discarded);
            self.discarding -= discarded;
            if self.discarding > 0 {
                return Ok(Progress::NeedsBytes);
            }
            if self.has_ended {
                self.queue.set_collected_bytes(0);
                self.start.iter().for_each(|(.., collector)| collector.complete());
                return Ok(Progress::Finished);
            }
            let Some((item, length)) = self.parser.next(frames.buffered())? else { return Ok(Progress::NeedsBytes) };
            frames.consume(length);
            match item {
                Item::Start(header, request) => self.begin(session, header, request),
                Item::Topic(topic) => self.add_topic(topic),
                Item::Partition { index, bytes } => self.add_partition(session, index, bytes, frames),
                Item::Separator => {}
                Item::End { bytes } => (self.discarding, self.has_ended) = (bytes, true),
            }
        }
        Ok(Progress::Batch)
    }

    /// Hands the frame that follows [`Progress::Batch`] to the produce handler.
    pub(super) fn dispatch(&mut self, session: &Session, frame: Frame) -> Flow {
        let (Some((index, slot)), Some((header, request, _))) = (self.batch.take(), &self.start) else {
            return Flow::Done;
        };
        let partition = PartitionProduceData { index, records: Some(Records::Bytes(frame.bytes.clone())) };
        let topic = TopicProduceData { partition_data: vec![partition], ..self.topic.clone() };
        let request = ProduceRequest { topic_data: vec![topic], ..request.clone() };
        let responder = Responder::for_partition(Arc::clone(&self.queue), slot, header.api_version);
        dispatch::dispatch_batch(&self.broker, &self.resources, session, (header.clone(), request), responder, frame)
    }

    fn begin(&mut self, session: &Session, header: RequestHeader, request: ProduceRequest) {
        let queue = Arc::clone(&self.queue);
        let responder = Responder::new(queue, dispatch::PRODUCE, header.correlation_id, header.api_version);
        let throttle = dispatch::APIS[dispatch::PRODUCE].throttle(&self.broker, session, &header, self.size);
        let collector = Collector::new(responder.with_throttle(throttle), request.acks);
        self.start = Some((header, request, collector));
    }

    fn add_topic(&mut self, topic: TopicProduceData) {
        self.count(RESULT_BYTES + topic.name.len());
        let result = TopicProduceResponse { name: topic.name.clone(), topic_id: topic.topic_id, ..Default::default() };
        if let Some((.., collector)) = &self.start {
            collector.add_topic(result);
        }
        self.topic = topic;
    }

    fn add_partition(&mut self, session: &Session, index: i32, bytes: u32, frames: &mut FrameReader) {
        self.count(RESULT_BYTES);
        let refusal = self.refusal(session, bytes as usize);
        let Some((.., collector)) = &self.start else { return };
        let mut result = PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
        let is_refused = refusal.is_some();
        if let Some((error, message)) = refusal {
            (result.error_code, result.error_message) = (error.code(), Some(message));
        }
        let Some(slot) = collector.add_partition(result) else { return };
        if is_refused {
            self.discarding = bytes as usize;
        } else {
            self.batch = Some((index, slot));
            frames.begin_frame(bytes);
        }
    }

    /// The error for a batch of the current topic that is not to be buffered.
    fn refusal(&self, session: &Session, bytes: usize) -> Option<(ErrorCode, String)> {
        if bytes <= self.limits.whole_produce_bytes {
            return None;
        }
        let topics = self.broker.topics.snapshot();
        let topic = topics.by_name(&self.topic.name).or_else(|| topics.by_id(&self.topic.topic_id));
        // A client that may not write learns nothing about the topic, and cannot use its limit to take memory.
        let name = topic.map(|topic| &*topic.name).or(self.topic.topic_id.is_nil().then_some(&self.topic.name));
        let access = Access::new(self.broker.authorizer.as_ref(), &session.principal, session.peer.ip());
        if let Some(denied) = name.and_then(|name| access.authorize(Operation::Write, Resource::Topic(name)).err()) {
            return Some(denied.into());
        }
        let of_broker = TopicConfig::inherited(&self.broker.topic_defaults()).batch_bytes_max();
        let of_topic = topic.map_or(0, |topic| topic.config.batch_bytes_max());
        let message = if bytes > of_topic {
            let limit = if topic.is_some() { of_topic } else { of_broker.min(self.limits.whole_produce_bytes) };
            format!("the batch has {bytes} bytes, and the limit is {limit}. Raise max.message.bytes of the topic")
        } else if bytes > self.limits.batch_bytes.max(of_broker) {
            format!("the batch has {bytes} bytes, more than {}. Raise that setting", MemoryBudget::KEY)
        } else {
            return None;
        };
        if self.resources.accounts.size_refusals.is_due() {
            tracing::warn!(topic = topic.map(|topic| &*topic.name), "discarding a batch: {message}");
        }
        Some((ErrorCode::MessageTooLarge, message))
    }

    fn count(&mut self, bytes: usize) {
        self.collected_bytes += bytes;
        self.queue.set_collected_bytes(self.collected_bytes);
    }
}
