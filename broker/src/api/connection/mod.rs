//! One connection: reads frames, hands each request to its handler, minds deadlines.

mod accept;
mod login;
mod produce_parser;
mod refusal;
mod sasl;
mod streamed_produce;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::TlsFailure;
use pillion_wire::ApiMessage;
use pillion_wire::messages::{ApiVersionsRequest, FetchRequest, HeartbeatRequest, MetadataRequest, ProduceRequest};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::accounting::{Account, Charge};
use crate::api::dispatch::{self, DispatchError, Flow, Parked, RequestResources};
use crate::api::network::frame_reader::{Frame, FrameReader, Next};
use crate::api::network::request_memory::{Grant, MemoryWait};
use crate::api::network::response_queue::ResponseQueue;
use crate::api::network::session::Session;
use crate::api::replica_set::admit_request;
use crate::state::BrokerState;
pub(crate) use accept::{SecuredListener, serve};
use sasl::{Peer, Sasl};
use streamed_produce::{Progress, StreamedProduce};

/// How long answers in flight may take to be sent once the broker stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The same at the end of a member's term, for which the whole replica set may be waiting.
const TERM_DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// The memory of a request that waits for a blocking thread, or has one.
const WAITING_BYTES: usize = 32 << 10;
/// The largest request that is handled while other requests wait for memory.
const URGENT_BYTES_MAX: usize = 512;

/// A connection and what is in flight on it.
pub(crate) struct Connection {
    broker: Arc<BrokerState>,
    resources: Arc<RequestResources>,
    session: Session,
    queue: Arc<ResponseQueue>,
    frames: FrameReader,
    /// The memory of the read buffer.
    buffer_charge: Charge,
    /// The memory of the input that the TLS session holds.
    tls_charge: Charge,
    /// The SASL state, if the session expires.
    sasl: Option<Box<Sasl>>,
    /// The Produce request that is being read batch by batch.
    streamed: Option<Box<StreamedProduce>>,
    /// The large frame's place among those who wait for memory; nothing is read meanwhile.
    waiting: Option<MemoryWait>,
    /// Requests that wait for something until a deadline.
    parked: Vec<Arc<dyn Parked>>,
    /// When bytes last came, or went.
    last_active: Instant,
    /// When the frame that is arriving began, or could first be read.
    frame_began: Instant,
    /// The first of the latest requests that found the replica set without a leader.
    leaderless_since: Option<Instant>,
}

/// What woke the connection.
enum Event {
    Readable,
    Memory(Grant),
    Tended,
    Deadline,
    Stop,
}

impl Connection {
    fn new(
        broker: Arc<BrokerState>,
        resources: Arc<RequestResources>,
        session: Session,
        queue: Arc<ResponseQueue>,
        sasl: Option<Box<Sasl>>,
    ) -> Self {
        Self {
            queue,
            buffer_charge: resources.accounts.buffers.charge(0),
            tls_charge: resources.accounts.tls_buffers.charge(0),
            sasl,
            streamed: None,
            broker,
            resources,
            session,
            frames: FrameReader::default(),
            waiting: None,
            parked: Vec::new(),
            last_active: Instant::now(),
            frame_began: Instant::now(),
            leaderless_since: None,
        }
    }

    /// Serves the connection until either end closes it or `stop` is cancelled.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        if let Err(error) = self.serve(&stop).await.map_err(TlsFailure::explain) {
            tracing::debug!(peer = %self.session.peer, %error, "connection ended");
        }
        if stop.is_cancelled() {
            self.drain().await;
        }
    }

    async fn serve(&mut self, stop: &CancellationToken) -> io::Result<()> {
        let queue = Arc::clone(&self.queue);
        let deadline = sleep_until(self.next_deadline());
        let stopped = stop.cancelled();
        tokio::pin!(deadline, stopped);
        while !queue.is_closed() {
            if !self.handle_frames().await {
                return Ok(());
            }
            let next = self.next_deadline();
            // An early wake-up is cheaper than moving the timer at every request.
            if next < deadline.deadline() || deadline.is_elapsed() {
                deadline.as_mut().reset(next);
            }
            let awaits_tls_memory = self.awaits_tls_memory();
            let may_read = self.may_read() && !awaits_tls_memory;
            let event = tokio::select! {
                biased;
                () = &mut stopped => Event::Stop,
                readable = queue.readable(), if may_read => readable.map(|()| Event::Readable)?,
                () = within_limit(&self.resources.accounts.tls_buffers, awaits_tls_memory) => Event::Tended,
                grant = memory(&mut self.waiting) => Event::Memory(grant),
                tended = queue.tend() => tended.map(|()| Event::Tended)?,
                () = &mut deadline => Event::Deadline,
            };
            match event {
                Event::Stop => return Ok(()),
                Event::Tended => {
                    self.last_active = Instant::now();
                    if !may_read {
                        self.frame_began = self.last_active;
                    }
                }
                Event::Memory(grant) => self.go_on(grant),
                Event::Readable => {
                    if !self.read()? {
                        return Ok(());
                    }
                }
                Event::Deadline => {
                    if !self.expire() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads what has arrived; false at the end of the stream.
    fn read(&mut self) -> io::Result<bool> {
        let is_between_frames = !self.has_part();
        self.frames.set_memory_short(self.resources.accounts.buffers.is_exceeded());
        let received = match self.queue.tls() {
            Some(mut tls) => {
                let is_memory_short = !self.frames.has_large() && self.resources.accounts.tls_buffers.is_exceeded();
                let received = tls.read(self.queue.stream(), self.frames.next_room(), is_memory_short);
                self.tls_charge.set(tls.charged_bytes());
                received
            }
            None => self.frames.read_from(self.queue.stream()),
        };
        match received {
            Ok(0) => return Ok(false),
            Ok(received) => {
                self.last_active = Instant::now();
                self.broker.metrics.received_bytes.add(received as u64);
            }
            // Part of a TLS record may have arrived, which begins a frame too.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if is_between_frames {
                    self.frame_began = Instant::now();
                }
                return Ok(true);
            }
            Err(error) => return Err(error),
        }
        if is_between_frames {
            self.frame_began = self.last_active;
        }
        Ok(true)
    }

    /// Handles the requests that are here, as far as there is room for their answers; false when the connection is to
    /// be closed. The others wait in the buffer, and deadlines go on.
    async fn handle_frames(&mut self) -> bool {
        while self.may_read() && !self.queue.is_closed() {
            match self.prepare_frame() {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => return self.refuse(&error),
            }
            match self.frames.next_frame(self.broker.config.request_bytes_max) {
                Ok(Next::Frame(frame)) => {
                    if !self.handle(frame).await {
                        return false;
                    }
                    self.frame_began = Instant::now();
                }
                Ok(Next::Large { held, size }) => self.ask_for_memory(held, size),
                Ok(Next::Part) => break,
                Err(error) => {
                    self.broker.metrics.protocol_errors.add(1);
                    if !error.is_other_protocol() || self.resources.accounts.wrong_protocols.is_due() {
                        tracing::warn!(peer = %self.session.peer, listener = self.session.listener.name, "{error}");
                    }
                    return false;
                }
            }
        }
        self.release_buffer();
        true
    }

    fn release_buffer(&mut self) {
        self.frames.release();
        self.buffer_charge.set(self.frames.buffer_bytes());
    }

    /// Applies the memory budget to the next frame: a large Produce request is read batch by batch, and any other large
    /// request is refused. Returns false if more bytes must arrive before a frame can begin.
    fn prepare_frame(&mut self) -> Result<bool, DispatchError> {
        let Some(limits) = &self.broker.limits.requests else { return Ok(true) };
        loop {
            if let Some(streamed) = &mut self.streamed {
                match streamed.advance(&self.session, &mut self.frames).map_err(DispatchError::StreamedProduce)? {
                    Progress::NeedsBytes => return Ok(false),
                    Progress::Batch => return Ok(true),
                    Progress::Finished => (self.streamed, self.frame_began) = (None, Instant::now()),
                }
            }
            match self.frames.peek().filter(|(size, _)| *size <= self.broker.config.request_bytes_max) {
                Some((size, ProduceRequest::KEY))
                    if size > limits.whole_produce_bytes && self.sasl.as_ref().is_none_or(|sasl| sasl.is_valid()) =>
                {
                    self.frames.consume(size_of::<i32>());
                    self.streamed =
                        Some(Box::new(StreamedProduce::new(&self.broker, &self.resources, &self.queue, *limits, size)));
                }
                Some((size, _)) if size > limits.other_request_bytes => {
                    return Err(DispatchError::TooLarge { size, max: limits.other_request_bytes });
                }
                _ => return Ok(true),
            }
        }
    }

    /// Whether a request has begun to arrive and has not ended.
    fn has_part(&self) -> bool {
        self.frames.has_part() || self.streamed.is_some() || self.queue.tls().is_some_and(|tls| tls.has_part())
    }

    /// Whether a large TLS record has begun, for the rest of which there is no memory now.
    fn awaits_tls_memory(&self) -> bool {
        self.queue.tls().is_some_and(|tls| tls.needs_memory())
            && !self.frames.has_large()
            && self.resources.accounts.tls_buffers.is_exceeded()
    }

    /// Whether the connection holds TLS input that it cannot process until its client has taken responses.
    fn hoards_tls_memory(&self) -> bool {
        self.queue.tls().is_some_and(|tls| tls.charged_bytes() > 0) && !self.may_read() && self.waiting.is_none()
    }

    fn ask_for_memory(&mut self, held: usize, size: usize) {
        let memory = &self.resources.memory;
        let reserved = || {
            (self.streamed.is_none() && self.frames.is_other_than_produce())
                .then(|| memory.take_reserved(held, size))?
        };
        match memory.take(held, size).or_else(reserved) {
            Some(grant) => self.frames.give(grant),
            None => self.waiting = Some(memory.wait(held, size)),
        }
    }

    /// Goes on with the large frame that waited for memory; its time runs from here.
    fn go_on(&mut self, grant: Grant) {
        self.waiting = None;
        self.frames.give(grant);
        self.last_active = Instant::now();
        self.frame_began = self.last_active;
    }

    /// Whether bytes may come: there is memory for them, room for an answer, and no quota mutes the connection. A large
    /// frame that has begun is read to its end whatever answers wait, so that it gives its memory back.
    fn may_read(&self) -> bool {
        let is_open = || self.queue.has_room() && self.queue.muted_until().is_none();
        self.waiting.is_none() && (self.frames.has_large() || is_open())
    }

    /// Hands one request to its handler; false when the connection is to be closed.
    async fn handle(&mut self, frame: Frame) -> bool {
        if self.streamed.is_none() && self.sasl.as_ref().is_some_and(|sasl| sasl.intercepts(&frame.bytes)) {
            return Box::pin(self.reauthenticate(frame)).await;
        }
        if self.resources.accounts.pending.is_exceeded() && !self.is_urgent(&frame) {
            self.release_buffer();
            self.resources.accounts.pending.within_limit().await;
        }
        if let Some(cluster) = &self.broker.cluster
            && !admit_request(&self.broker, cluster, &mut self.leaderless_since).await
        {
            return false;
        }
        let flow = match &mut self.streamed {
            Some(streamed) => Ok(streamed.dispatch(&self.session, frame)),
            None => dispatch::dispatch(&self.broker, &self.resources, &self.session, &self.queue, frame),
        };
        match flow {
            Ok(Flow::Done) => {}
            Ok(Flow::Wait(work)) => {
                let _charge = self.resources.accounts.pending.charge(WAITING_BYTES);
                work.await;
            }
            Ok(Flow::Pause(pause)) => {
                self.release_buffer();
                tokio::time::sleep(pause).await;
            }
            Ok(Flow::Parked(parked)) => {
                if self.resources.accounts.parked.is_exceeded() {
                    // Each connection keeps only its latest parked request.
                    self.parked.drain(..).for_each(|earlier| earlier.expire());
                }
                self.parked.retain(|parked| !parked.is_done());
                self.parked.push(parked);
            }
            Err(error) => return self.refuse(&error),
        }
        true
    }

    /// Handles a frame of a connection that authenticates again, or should have; false when it is to be closed.
    async fn reauthenticate(&mut self, frame: Frame) -> bool {
        let Self { broker, resources, queue, session, sasl: Some(sasl), .. } = self else { return false };
        let Err(refusal) = sasl.handle(Peer { broker, resources, queue, session }, &frame.bytes).await else {
            return true;
        };
        refusal.report(broker, resources, session);
        drop(frame);
        self.drain().await;
        false
    }

    /// Whether a request need not wait for memory: it is small, it is its connection's only one, and it is of an API that
    /// keeps consumers running while the disk holds up writers.
    fn is_urgent(&self, frame: &Frame) -> bool {
        let key = frame.bytes.first_chunk().map(|key| i16::from_be_bytes(*key));
        let is_urgent_api = matches!(
            key,
            Some(FetchRequest::KEY | HeartbeatRequest::KEY | MetadataRequest::KEY | ApiVersionsRequest::KEY)
        );
        is_urgent_api && frame.bytes.len() <= URGENT_BYTES_MAX && self.queue.is_empty()
    }

    /// Logs why the connection is closed, and returns false.
    fn refuse(&self, error: &DispatchError) -> bool {
        self.broker.metrics.protocol_errors.add(1);
        let is_over_budget = matches!(error, DispatchError::TooLarge { .. } | DispatchError::TooManyElements(_));
        if !is_over_budget || self.resources.accounts.size_refusals.is_due() {
            tracing::warn!(peer = %self.session.peer, "closing the connection: {error}");
        }
        false
    }

    /// When something is due: a parked request, a frame that should have arrived, or the end of an idle connection.
    fn next_deadline(&self) -> Instant {
        let parked = self.parked.iter().filter(|parked| !parked.is_done()).map(|parked| parked.deadline());
        let quiet = self.last_active + self.broker.config.connection_idle_max;
        parked.chain(self.frame_deadline()).chain(self.queue.muted_until()).fold(quiet, Instant::min)
    }

    /// When the frame that is arriving must be whole; the time does not run while the broker itself does not read.
    fn frame_deadline(&self) -> Option<Instant> {
        let is_arriving = self.has_part() && self.may_read() && !self.awaits_tls_memory();
        (is_arriving || self.hoards_tls_memory()).then(|| self.frame_began + self.broker.config.frame_timeout)
    }

    /// Answers parked requests that are due; false when the connection has been silent for too long.
    fn expire(&mut self) -> bool {
        let now = Instant::now();
        if self.queue.unmute(now) {
            (self.frame_began, self.last_active) = (now, now);
        }
        self.parked.retain(|parked| {
            if parked.deadline() <= now {
                parked.expire();
            }
            !parked.is_done()
        });
        if self.hoards_tls_memory() && !self.resources.accounts.tls_buffers.is_exceeded() {
            // Nobody needs that memory.
            self.frame_began = now;
        }
        if self.frame_deadline().is_some_and(|deadline| deadline <= now) {
            tracing::warn!(peer = %self.session.peer, "closing the connection: a request did not arrive completely within socket.frame.timeout.ms");
            return false;
        }
        if now.duration_since(self.last_active) < self.broker.config.connection_idle_max {
            return true;
        }
        // Someone who waits for us is not idle: the time runs again from here. Someone who takes no answer is gone.
        self.last_active = now;
        (self.waiting.is_some() || !self.queue.is_empty()) && !self.queue.is_blocked()
    }

    /// Sends the responses in flight before the connection is closed.
    async fn drain(&mut self) {
        for parked in self.parked.drain(..) {
            parked.expire();
        }
        if self.queue.detach() {
            return;
        }
        let has_term_ended = self.broker.cluster.as_ref().is_some_and(|cluster| cluster.term_end().is_cancelled());
        let timeout = if has_term_ended { TERM_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
        if tokio::time::timeout(timeout, self.queue.drain()).await.is_err() {
            tracing::debug!(peer = %self.session.peer, "the client did not read its pending responses in time");
        }
    }
}

/// Waits for the memory asked for; for ever where none was.
async fn memory(waiting: &mut Option<MemoryWait>) -> Grant {
    match waiting {
        Some(wait) => wait.await,
        None => std::future::pending().await,
    }
}

/// Waits until an account has room; for ever unless the connection `is_waiting` for that.
async fn within_limit(account: &Account, is_waiting: bool) {
    // Boxed, so that it adds nothing to the size of connections that never wait.
    if is_waiting { Box::pin(account.within_limit()).await } else { std::future::pending().await }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if !self.queue.detach() {
            self.queue.close();
        }
        for parked in self.parked.drain(..) {
            parked.abandon();
        }
        self.resources.fetches.disconnected(self.session.id);
        self.resources.share_sessions.disconnected(self.session.id, &self.broker.shares);
    }
}
