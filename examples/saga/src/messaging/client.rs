//! A consumer whose end nobody has to wait for.
//!
//! Closing one commits what is finished and leaves the group, so that others take over at once. That takes a broker that
//! answers, and `librdkafka` waits for it without a limit: a service that is told to stop while the broker is away would
//! never end. Invariant: dropping a [`Client`] takes no longer than [`CLOSE_LIMIT`].

use std::ops::Deref;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::StreamConsumer;
use tracing::warn;

/// How long a broker that is away is waited for. What is not committed by then comes again, and the inbox knows it.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

/// A consumer that is closed on a thread of its own.
pub(super) struct Client(Option<Arc<StreamConsumer>>);

impl Client {
    /// For a call that blocks, on another thread.
    pub(super) fn shared(&self) -> &Arc<StreamConsumer> {
        match &self.0 {
            Some(consumer) => consumer,
            None => unreachable!("it is taken only when this is dropped"),
        }
    }
}

impl From<StreamConsumer> for Client {
    fn from(consumer: StreamConsumer) -> Client {
        Client(Some(Arc::new(consumer)))
    }
}

impl Deref for Client {
    type Target = StreamConsumer;

    fn deref(&self) -> &StreamConsumer {
        self.shared()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let consumer = self.0.take();
        let (closed, is_closed) = mpsc::channel();
        thread::spawn(move || {
            drop(consumer);
            // Nobody listens any more after the limit.
            let _ = closed.send(());
        });
        if is_closed.recv_timeout(CLOSE_LIMIT).is_err() {
            warn!("the broker does not respond, so the consumer was not closed cleanly");
        }
    }
}
