//! What `send` gives: a future of the record's fate. Its other half may go into a batch of records first.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;

use super::dispatch::Dispatch;
use super::{Delivered, ProduceError};

/// Tells a record's fate: what [`Transaction::send_all`](crate::Transaction::send_all) gets beside the record. Dropped, it
/// tells that the record was not sent.
#[derive(Debug)]
pub struct Watch(oneshot::Sender<Result<(i32, i64), ProduceError>>);

impl Watch {
    /// Tells that the record was refused before it was queued.
    pub(super) fn refuse(self, error: ProduceError) {
        // Nobody may be waiting any more.
        let _ = self.0.send(Err(error));
    }

    pub(super) fn into_sender(self) -> oneshot::Sender<Result<(i32, i64), ProduceError>> {
        self.0
    }
}

/// Resolves once the record is delivered or has failed. Dropping it changes nothing for the record.
#[derive(Debug)]
#[must_use = "a failed delivery is reported only through this value"]
pub struct DeliveryHandle {
    topic: Arc<str>,
    fate: oneshot::Receiver<Result<(i32, i64), ProduceError>>,
    /// Until the first poll: whoever begins to wait sends what is queued itself, which saves waking another task.
    dispatch: Option<Arc<Dispatch>>,
}

impl DeliveryHandle {
    pub(super) fn new(
        topic: Arc<str>,
        fate: oneshot::Receiver<Result<(i32, i64), ProduceError>>,
        dispatch: Arc<Dispatch>,
    ) -> Self {
        Self { topic, fate, dispatch: Some(dispatch) }
    }

    /// The two halves of the fate of a record that is still to be queued.
    pub(super) fn watching(topic: Arc<str>, dispatch: Arc<Dispatch>) -> (Watch, Self) {
        let (sender, fate) = oneshot::channel();
        (Watch(sender), Self::new(topic, fate, dispatch))
    }
}

impl Future for DeliveryHandle {
    type Output = Result<Delivered, ProduceError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(dispatch) = self.dispatch.take() {
            dispatch.drive();
        }
        let fate = std::task::ready!(Pin::new(&mut self.fate).poll(context));
        Poll::Ready(match fate {
            Ok(Ok((partition, offset))) => Ok(Delivered { topic: self.topic.clone(), partition, offset }),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ProduceError::Closed),
        })
    }
}
