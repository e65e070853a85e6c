//! Pillion's extensions of Kafka's protocol. These items are unstable, and meant for pillion's other crates.

use crate::Message;
use crate::messages::produce::TopicProduceData;
use crate::messages::{ProduceRequest, ProduceResponse};

/// The finalized feature with which a broker announces that it reads [`ExtendedProduceRequest::commits`].
pub const CONDITIONAL_COMMIT_FEATURE: &str = "pillion.conditional.commit";

/// A [`ProduceRequest`] with one more tagged field. While that field is false, both have the same bytes.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(key = 0, name = "Produce", versions = "3-13", flexible = "9+", response = "ProduceResponse")]
pub struct ExtendedProduceRequest {
    #[field(nullable = "0+", default = None)]
    transactional_id: Option<String>,
    acks: i16,
    timeout_ms: i32,
    topic_data: Vec<TopicProduceData>,
    /// Whether the request holds a whole transaction, which the broker may commit without waiting for EndTxn. The producer
    /// still sends EndTxn, whose response has the outcome and the next epoch.
    #[field(versions = "12+", tag = 28780, ignorable)]
    pub commits: bool,
}

impl ExtendedProduceRequest {
    /// Extends a standard request.
    #[must_use]
    pub fn new(request: ProduceRequest, commits: bool) -> Self {
        let ProduceRequest { transactional_id, acks, timeout_ms, topic_data } = request;
        Self { transactional_id, acks, timeout_ms, topic_data, commits }
    }

    /// Returns the standard request.
    #[must_use]
    pub fn into_standard(self) -> ProduceRequest {
        let Self { transactional_id, acks, timeout_ms, topic_data, .. } = self;
        ProduceRequest { transactional_id, acks, timeout_ms, topic_data }
    }
}
