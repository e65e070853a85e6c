//! A secured connection until it has authenticated: the TLS handshake, then SASL.
//!
//! Nothing here reaches a handler or the memory of requests. Frames are small and are handled one at a time, each after
//! the previous response has been sent, and one deadline covers everything.
//!
//! A client with the wrong protocol is disconnected without a reply. librdkafka then suggests the right
//! `security.protocol`, whereas a TLS alert makes a plaintext Java client read it as a length and allocate 350 MB.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Connection;
use super::refusal::Refusal;
use super::sasl::{Peer, Sasl};
use crate::api::dispatch::RequestResources;
use crate::api::network::ResponseQueue;
use crate::api::network::frame_reader::looks_like;
use crate::api::network::login_memory::{LoginMemory, LoginShare};
use crate::api::network::session::Session;
use crate::api::network::tls::{HANDSHAKE_BYTES_MAX, TlsSession};
use crate::security::Principal;
use crate::security::authentication::{ListenerSecurity, SaslSettings, TlsSettings};
use crate::state::BrokerState;

/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;
/// The largest frame that needs no share of the login memory.
const SMALL_FRAME_BYTES: usize = 1024;
/// The memory of a handshake's state, or of a TLS record, besides the message itself.
const OVERHEAD_BYTES: usize = 20 << 10;
/// How long a refused client may take to read the last response or alert.
const LINGER: Duration = Duration::from_secs(1);

/// A connection that has not authenticated yet.
pub(super) struct Login {
    pub(super) broker: Arc<BrokerState>,
    pub(super) resources: Arc<RequestResources>,
    pub(super) session: Session,
}

impl Login {
    /// Returns the authenticated connection, or `None` if it has been closed.
    pub(super) async fn run(mut self, security: &ListenerSecurity, stream: TcpStream) -> Option<Connection> {
        let timed_out = |_| Err(Refusal::Failed("it took longer than connection.authentication.timeout.ms".to_owned()));
        match timeout(security.timeout, self.authenticate(security, stream)).await.unwrap_or_else(timed_out) {
            Ok((queue, sasl)) => Some(Connection::new(self.broker, self.resources, self.session, queue, sasl)),
            Err(refusal) => {
                self.report(&refusal);
                None
            }
        }
    }

    fn report(&self, refusal: &Refusal) {
        refusal.report(&self.broker, &self.resources, &self.session);
    }

    /// Returns the SASL state too, if the session expires.
    async fn authenticate(
        &mut self,
        security: &ListenerSecurity,
        stream: TcpStream,
    ) -> Result<(Arc<ResponseQueue>, Option<Box<Sasl>>), Refusal> {
        let mut tls = None;
        if let Some(settings) = &security.tls {
            let handshake = self.handshake(settings, &stream).await;
            if let Err(refusal) = &handshake {
                self.report(refusal);
                // It fails only if the client was quicker.
                let _ = timeout(LINGER, discard_input(&stream)).await;
            }
            tls = Some(handshake.map_err(|_| Refusal::Closed)?);
        }
        if let (Some(settings), Some(tls), None) = (&security.tls, &tls, &security.sasl) {
            self.session.principal = settings.principal(tls.client_certificate()).map_err(Refusal::Failed)?;
            self.broker.metrics.authentications.add(u64::from(self.session.principal != Principal::Anonymous));
        }
        let (metrics, backlog) = (Arc::clone(&self.broker.metrics), self.resources.accounts.backlog.clone());
        let queue = Arc::new(ResponseQueue::new(stream, tls, metrics, self.session.id, backlog));
        let Some(settings) = &security.sasl else { return Ok((queue, None)) };
        match self.sasl(settings, &queue).await {
            Ok(sasl) => Ok((queue, sasl.expires().then(|| Box::new(sasl)))),
            Err(refusal) => {
                self.report(&refusal);
                let _ = timeout(LINGER, queue.drain()).await;
                queue.close();
                Err(Refusal::Closed)
            }
        }
    }

    async fn handshake(&self, settings: &TlsSettings, stream: &TcpStream) -> Result<TlsSession, Refusal> {
        let mut first = [0; 4];
        if stream.peek(&mut first).await? == 0 {
            return Err(Refusal::Closed);
        }
        if first[0] != TLS_HANDSHAKE {
            let protocol = match first {
                [0, ..] => "this looks like a Kafka client without TLS; set its security.protocol to SSL or SASL_SSL",
                _ if first.iter().all(u8::is_ascii_uppercase) || &first == b"GET " => "this looks like HTTP",
                _ => "the client did not begin a TLS handshake",
            };
            return Err(Refusal::WrongProtocol(format!("the listener requires TLS, but {protocol}")));
        }
        let share = self.resources.accounts.logins.take(HANDSHAKE_BYTES_MAX + OVERHEAD_BYTES).await;
        let mut tls = TlsSession::new(settings.server.current())?;
        while tls.is_handshaking() {
            unless_revoked(Some(&share), stream.readable()).await?;
            match tls.read_handshake(stream) {
                Ok(0) => return Err(Refusal::Closed),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                read => read?,
            };
            let processing = self.broker.authentication.compute(move || (tls.continue_handshake(), tls));
            let processed;
            (processed, tls) = processing.await.ok_or(Refusal::Closed)?;
            let flushed = unless_revoked(Some(&share), flush(&mut tls, stream)).await;
            processed?;
            flushed?;
        }
        Ok(tls)
    }

    async fn sasl(&mut self, settings: &Arc<SaslSettings>, queue: &Arc<ResponseQueue>) -> Result<Sasl, Refusal> {
        let (broker, resources) = (&*self.broker, &*self.resources);
        let mut sasl = Sasl::new(Arc::clone(settings));
        let share_bytes = settings.message_bytes_max + OVERHEAD_BYTES;
        let mut frames = Frames { queue, memory: &resources.accounts.logins, share_bytes, share: None };
        while !sasl.is_complete() {
            let frame = frames.next(sasl.frame_bytes_max()).await?;
            sasl.handle(Peer { broker, resources, queue, session: &mut self.session }, &frame).await?;
            unless_revoked(frames.share.as_ref(), queue.flush()).await?;
        }
        Ok(sasl)
    }
}

/// Reads frames exactly, so that the bytes after the last one are left for the authenticated connection.
struct Frames<'a> {
    queue: &'a ResponseQueue,
    memory: &'a LoginMemory,
    /// One share covers the largest frame, so that a connection never waits while it holds one.
    share_bytes: usize,
    share: Option<LoginShare<'a>>,
}

impl Frames<'_> {
    async fn next(&mut self, bytes_max: usize) -> Result<Bytes, Refusal> {
        let mut prefix = [0; 4];
        prefix.copy_from_slice(&self.read(size_of::<u32>()).await?);
        let size = u32::from_be_bytes(prefix) as usize;
        if size > bytes_max {
            return Err(match looks_like(prefix) {
                "" => Refusal::Failed(format!(
                    "a frame of {size} bytes exceeds the limit of {bytes_max} before authentication. Check the \
                     client's security.protocol, and for a large token raise sasl.server.max.receive.size"
                )),
                protocol => Refusal::WrongProtocol(format!("invalid frame length{protocol}")),
            });
        }
        Ok(self.read(size).await?.into())
    }

    async fn read(&mut self, size: usize) -> Result<Vec<u8>, Refusal> {
        let mut bytes = Vec::new();
        while bytes.len() < size {
            unless_revoked(self.share.as_ref(), self.queue.readable()).await?;
            let needs_memory = size > SMALL_FRAME_BYTES || self.queue.tls().is_some_and(|tls| tls.needs_memory());
            if needs_memory && self.share.is_none() {
                self.share = Some(self.memory.take(self.share_bytes).await);
            }
            let (stream, room) = (self.queue.stream(), size - bytes.len());
            bytes.reserve_exact(room);
            let read = match self.queue.tls() {
                Some(mut tls) => tls.read(stream, (&mut bytes, room), true),
                None => stream.try_read_buf(&mut (&mut bytes).limit(room)),
            };
            match read {
                Ok(0) => return Err(Refusal::Closed),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => self.queue.metrics().received_bytes.add(read? as u64),
            }
        }
        Ok(bytes)
    }
}

/// Waits for the client, unless the connection has to give up its share first.
async fn unless_revoked(
    share: Option<&LoginShare<'_>>,
    wait: impl Future<Output = io::Result<()>>,
) -> Result<(), Refusal> {
    let Some(share) = share else { return Ok(wait.await?) };
    tokio::select! {
        biased;
        outcome = wait => Ok(outcome?),
        () = share.revoked() => Err(Refusal::Failed("the client stalled while other connections waited to log in".to_owned())),
    }
}

async fn flush(tls: &mut TlsSession, stream: &TcpStream) -> io::Result<()> {
    loop {
        match tls.flush(stream) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.writable().await?,
            flushed => return flushed,
        }
    }
}

/// Ends the stream and reads until the client does too. Closing with unread input would send a reset, which can
/// overtake the alert.
async fn discard_input(stream: &TcpStream) -> io::Result<()> {
    const READS_MAX: usize = 64;
    rustix::net::shutdown(stream, rustix::net::Shutdown::Write)?;
    for _ in 0..READS_MAX {
        stream.readable().await?;
        match stream.try_read(&mut [0; 1024]) {
            Ok(0) => break,
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
