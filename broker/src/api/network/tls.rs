//! A connection's TLS session, on rustls' unbuffered API so that it holds no buffer while it is idle.
//!
//! Invariant: every complete record that has been read is processed at once. So only part of a record is ever kept as
//! ciphertext, and a thread that sends never finds input to handle.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus, WriteTraffic};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::scratch::Scratch;

const HEADER_BYTES: usize = 5;
/// The largest record (RFC 5246, section 6.2.3).
const RECORD_BYTES_MAX: usize = HEADER_BYTES + (16 << 10) + 2048;
/// The input that a connection may hold without a charge. While memory is short, it reads no more than this at first.
const UNCHARGED_BYTES: usize = 1024;
/// The longest handshake message, which in practice is the client's certificate chain.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 32 << 10;

/// The TLS state of one connection.
pub(crate) struct TlsSession {
    connection: UnbufferedServerConnection,
    /// Ciphertext that cannot be processed until more arrives.
    received: Vec<u8>,
    /// Plaintext for which the reader had no room.
    plaintext: BytesMut,
    /// The size of that buffer, which is freed only with its last byte.
    plaintext_bytes: usize,
    /// Ciphertext for which the socket had no room.
    unsent: Vec<u8>,
    /// The client has sent `close_notify`.
    has_ended: bool,
    /// rustls has reported an error, and must not be given input again.
    has_failed: bool,
}

impl TlsSession {
    pub(crate) fn new(config: Arc<ServerConfig>) -> io::Result<Self> {
        Ok(Self {
            connection: UnbufferedServerConnection::new(config).map_err(invalid)?,
            received: Vec::new(),
            plaintext: BytesMut::new(),
            plaintext_bytes: 0,
            unsent: Vec::new(),
            has_ended: false,
            has_failed: false,
        })
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// The client's own certificate, which the handshake has verified.
    pub(crate) fn client_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.connection.peer_certificates()?.first()
    }

    /// Reads bytes of the handshake for [`TlsSession::continue_handshake`]. It reads few, so that little of what
    /// follows the handshake is left over. Returns 0 at the end of the stream.
    pub(crate) fn read_handshake(&mut self, stream: &TcpStream) -> io::Result<usize> {
        if self.received.len() >= HANDSHAKE_BYTES_MAX {
            return Err(invalid(format!("a handshake message is larger than {HANDSHAKE_BYTES_MAX} bytes")));
        }
        let mut buffer = [0; UNCHARGED_BYTES];
        let length = if self.has_ended { 0 } else { stream.try_read(&mut buffer)? };
        self.received.extend_from_slice(&buffer[..length]);
        Ok(length)
    }

    /// Processes the bytes that were read, which can take milliseconds. The reply or an alert is left to be flushed.
    pub(crate) fn continue_handshake(&mut self) -> io::Result<()> {
        let mut input = std::mem::take(&mut self.received);
        self.process(&mut input, &mut &mut [0; 0][..], 0).map(drop)
    }

    /// Moves up to `room` bytes of plaintext to `buffer`, reading from the socket at most once. Returns 0 at the end
    /// of the stream, and [`io::ErrorKind::WouldBlock`] until a record is complete.
    pub(crate) fn read(
        &mut self,
        stream: &TcpStream,
        (buffer, room): (&mut dyn BufMut, usize),
        is_memory_short: bool,
    ) -> io::Result<usize> {
        if self.has_input() {
            let length = room.min(self.plaintext.len());
            buffer.put_slice(&self.plaintext[..length]);
            self.plaintext.advance(length);
            if self.plaintext.is_empty() {
                (self.plaintext, self.plaintext_bytes) = (BytesMut::new(), 0);
            }
            return Ok(length);
        }
        let mut scratch = Scratch::take();
        let (held, limit) = (self.received.len(), self.read_limit(room, is_memory_short).min(scratch.len()));
        if held >= limit {
            return Err(invalid("a message after the handshake is too large"));
        }
        let length = read_once(stream, &mut scratch[held..limit])?;
        if length == 0 {
            return Ok(0);
        }
        scratch[..held].copy_from_slice(&self.received);
        match self.process(&mut scratch[..held + length], buffer, room)? {
            0 if !self.has_ended => Err(io::ErrorKind::WouldBlock.into()),
            delivered => Ok(delivered),
        }
    }

    /// The ciphertext to have after a read. At most one record's worth of it is left over for this session to hold.
    fn read_limit(&self, room: usize, is_memory_short: bool) -> usize {
        match self.received.first_chunk::<HEADER_BYTES>() {
            _ if !is_memory_short => room.max(RECORD_BYTES_MAX),
            Some([.., high, low]) if self.received.len() >= UNCHARGED_BYTES => {
                let end = HEADER_BYTES + usize::from(u16::from_be_bytes([*high, *low]));
                if end > self.received.len() { end } else { RECORD_BYTES_MAX }
            }
            _ => UNCHARGED_BYTES,
        }
    }

    /// Processes the complete records of `input` and keeps the rest. Returns the bytes moved to `buffer`.
    fn process(&mut self, input: &mut [u8], buffer: &mut dyn BufMut, room: usize) -> io::Result<usize> {
        let (mut consumed, mut delivered, mut failure) = (0, 0, None);
        // After an error, rustls is only asked for the alert that it has queued.
        while !self.has_failed || self.connection.wants_write() {
            let UnbufferedStatus { discard, state } = self.connection.process_tls_records(&mut input[consumed..]);
            let mut needs_input = false;
            match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(Ok(record)) = traffic.next_record() {
                        let (now, later) = record.payload.split_at(record.payload.len().min(room - delivered));
                        buffer.put_slice(now);
                        delivered += now.len();
                        self.plaintext.extend_from_slice(later);
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                        let start = self.unsent.len();
                        self.unsent.resize(start + size.required_size, 0);
                        data.encode(&mut self.unsent[start..]).map_err(invalid)?;
                    }
                }
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::PeerClosed | ConnectionState::Closed) => {
                    (self.has_ended, needs_input) = (true, true)
                }
                Ok(_) => needs_input = true,
                Err(error) => (self.has_failed, failure) = (true, Some(error)),
            }
            consumed += discard;
            if needs_input {
                break;
            }
        }
        self.received = input[consumed..].to_vec();
        self.plaintext_bytes = self.plaintext.capacity();
        failure.map_or(Ok(delivered), |error| Err(invalid(error)))
    }

    /// Whether a read returns something without the socket.
    pub(crate) fn has_input(&self) -> bool {
        !self.plaintext.is_empty() || self.has_ended
    }

    /// Whether bytes have arrived that the reader has not been given.
    pub(crate) fn has_part(&self) -> bool {
        !self.plaintext.is_empty() || !self.received.is_empty()
    }

    /// Whether the next read would make the session hold more than it may without a charge.
    pub(crate) fn needs_memory(&self) -> bool {
        !self.has_input() && self.received.len() == UNCHARGED_BYTES
    }

    /// The memory to charge for the input that it holds.
    pub(crate) fn charged_bytes(&self) -> usize {
        [self.received.len(), self.plaintext_bytes].into_iter().filter(|bytes| *bytes > UNCHARGED_BYTES).sum()
    }

    /// The memory of ciphertext that waits for [`TlsSession::flush`].
    pub(super) fn unsent_bytes(&self) -> usize {
        self.unsent.capacity()
    }

    /// Encrypts up to one chunk, and writes as much of it as the socket takes. The rest waits to be flushed.
    pub(super) fn send(&mut self, stream: &TcpStream, plaintext: &[u8]) -> io::Result<()> {
        let mut scratch = Scratch::take();
        let length = self.writer()?.encrypt(plaintext, &mut scratch).map_err(invalid)?;
        let written = match self.unsent.is_empty().then(|| stream.try_write(&scratch[..length])) {
            Some(Ok(written)) => written,
            Some(Err(error)) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => 0,
        };
        self.unsent.extend_from_slice(&scratch[written..length]);
        Ok(())
    }

    /// Writes the ciphertext that waits. Returns [`io::ErrorKind::WouldBlock`] if some remains.
    pub(crate) fn flush(&mut self, stream: &TcpStream) -> io::Result<()> {
        while !self.unsent.is_empty() {
            let written = stream.try_write(&self.unsent)?;
            self.unsent.drain(..written);
        }
        self.unsent = Vec::new();
        Ok(())
    }

    /// Sends a pending alert or `close_notify` if the socket has room, and frees the buffers.
    pub(super) fn close(&mut self, stream: &TcpStream) {
        let mut alert = [0; 128];
        if self.flush(stream).is_ok()
            && let Ok(Ok(length)) = self.writer().map(|mut writer| writer.queue_close_notify(&mut alert))
        {
            // The connection ends either way.
            let _ = stream.try_write(&alert[..length]);
        }
        (self.has_ended, self.has_failed) = (true, true);
        (self.received, self.plaintext, self.plaintext_bytes, self.unsent) = Default::default();
    }

    fn writer(&mut self) -> io::Result<WriteTraffic<'_, ServerConnectionData>> {
        if self.has_failed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        // rustls may hold positions in the kept ciphertext, so it gets that even here.
        match self.connection.process_tls_records(&mut self.received).state {
            Ok(ConnectionState::WriteTraffic(writer)) => Ok(writer),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// Reads once. A read that leaves room has emptied the socket, and tokio is told so, which saves a system call.
fn read_once(stream: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    let mut received = None;
    let result = stream.try_io(Interest::READABLE, || {
        let length = *received.insert(stream.try_read(buffer)?);
        if length > 0 && length < buffer.len() { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(length) }
    });
    received.map_or(result, Ok)
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
