//! The server's bytes, cut into messages: `tag:u8  length:i32 (counting itself)  body`.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf, Take};

use super::WalsenderError;
use super::socket::Socket;
use crate::memory;
use crate::postgres::{pace, refusal};

pub(super) const AUTHENTICATION: u8 = b'R';
pub(super) const COPY_BOTH: u8 = b'W';
pub(super) const COPY_DATA: u8 = b'd';
pub(super) const DATA_ROW: u8 = b'D';
pub(super) const ERROR: u8 = b'E';
const NOTICE: u8 = b'N';
pub(super) const READY: u8 = b'Z';
/// CopyDone and CommandComplete: how a server that shuts down ends a stream.
const ENDS: [u8; 2] = *b"cC";
/// NoticeResponse, ParameterStatus and NegotiateProtocolVersion, which answer nothing.
const ASIDES: [u8; 3] = *b"NSv";

const HEADER_BYTES: usize = 5;
/// Longest message that holds no row; the description of a table with 1,600 columns has a tenth of it.
pub(super) const FRAME_BYTES_MAX: usize = 1 << 20;
/// Read at once at most, unless a message is longer: what the walsender sends in a millisecond or two.
const READ_BYTES: usize = 128 * 1024;

/// A message of the server's.
pub(super) struct Frame {
    pub(super) tag: u8,
    pub(super) body: Bytes,
}

/// What the bytes that are here amount to.
pub(super) enum Buffered {
    Frame(Frame),
    /// CopyData or a DataRow of so many bytes, more than are taken at once: see [`FrameReader::body`].
    Oversized(usize),
    /// So many more are needed.
    Lacking(usize),
}

/// The receiving half of a connection.
pub(super) struct FrameReader {
    socket: ReadHalf<Socket>,
    buffer: BytesMut,
    /// See [`Walsender::refuse_lost_changes`](super::Walsender::refuse_lost_changes).
    pub(super) refuses_missing_wal: bool,
    /// See [`Walsender::refuse_skipped_changes`](super::Walsender::refuse_skipped_changes).
    pub(super) refuses_skipped_changes: bool,
}

impl FrameReader {
    pub(super) fn new(socket: ReadHalf<Socket>) -> FrameReader {
        FrameReader { socket, buffer: BytesMut::new(), refuses_missing_wal: false, refuses_skipped_changes: false }
    }

    /// Waits for the next message outside of a stream.
    pub(super) async fn next(&mut self) -> Result<Frame, WalsenderError> {
        loop {
            match self.buffered(0)? {
                Buffered::Frame(frame) => return Ok(frame),
                Buffered::Oversized(_) => return Err(malformed("data outside of a stream")),
                Buffered::Lacking(bytes) => self.fill(bytes).await?,
            }
        }
    }

    /// The next message, without waiting; its body is a slice of what was read.
    pub(super) fn buffered(&mut self, data_bytes_max: usize) -> Result<Buffered, WalsenderError> {
        while let Some(&[tag, ref length @ ..]) = self.buffer.first_chunk::<HEADER_BYTES>() {
            let length = usize::try_from(i32::from_be_bytes(*length)).ok().and_then(|length| length.checked_sub(4));
            let length = length.filter(|length| matches!(tag, COPY_DATA | DATA_ROW) || *length <= FRAME_BYTES_MAX);
            let length = length.ok_or_else(|| malformed("a length"))?;
            if length > data_bytes_max && (tag == COPY_DATA || length > FRAME_BYTES_MAX) {
                return Ok(Buffered::Oversized(length));
            }
            if self.buffer.len() < HEADER_BYTES + length {
                return Ok(Buffered::Lacking(HEADER_BYTES + length - self.buffer.len()));
            }
            self.buffer.advance(HEADER_BYTES);
            let body = self.buffer.split_to(length).freeze();
            if matches!(tag, ERROR | NOTICE) && self.refuses(&body) {
                return Err(of_server(&body, false));
            }
            if !ASIDES.contains(&tag) {
                return Ok(Buffered::Frame(Frame { tag, body }));
            }
        }
        Ok(Buffered::Lacking(HEADER_BYTES - self.buffer.len()))
    }

    /// Whether a WAL file is missing, or the server skips changes from a time when their publication did not exist. The code and
    /// the routine's name do not depend on the server's language.
    fn refuses(&self, fields: &[u8]) -> bool {
        fields.split(|byte| *byte == 0).any(|field| match field {
            b"C58P01" => self.refuses_missing_wal,
            b"RLoadPublications" => self.refuses_skipped_changes,
            _ => false,
        })
    }

    /// Reads once, with room for the bytes that are `lacking`.
    pub(super) async fn fill(&mut self, lacking: usize) -> io::Result<()> {
        if self.buffer.capacity() - self.buffer.len() < lacking {
            // Not `reserve`, which would keep the memory of one large row for good.
            let read_bytes = READ_BYTES.min(memory::buffer_bytes());
            let mut next = BytesMut::with_capacity(read_bytes.max(self.buffer.len() + lacking));
            next.extend_from_slice(&self.buffer);
            self.buffer = next;
        }
        match self.socket.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => {
                pace::received(bytes);
                Ok(())
            }
        }
    }

    /// The first `bytes` of the body that [`Buffered::Oversized`] reported, which must have that many.
    pub(super) async fn peek(&mut self, bytes: usize) -> io::Result<&[u8]> {
        while self.buffer.len() < HEADER_BYTES + bytes {
            self.fill(HEADER_BYTES + bytes - self.buffer.len()).await?;
        }
        Ok(&self.buffer[HEADER_BYTES..][..bytes])
    }

    /// The body that [`Buffered::Oversized`] told of, as it arrives. It must be read to its end.
    pub(super) fn body(&mut self, length: usize) -> Take<impl AsyncRead + Unpin> {
        self.buffer.advance(HEADER_BYTES);
        let here = self.buffer.split_to(length.min(self.buffer.len()));
        AsyncReadExt::chain(io::Cursor::new(here), &mut self.socket).take(length as u64)
    }
}

impl Frame {
    /// What it means that this came where something else was waited for.
    pub(super) fn into_error(self) -> WalsenderError {
        match self.tag {
            ERROR => of_server(&self.body, true),
            tag if ENDS.contains(&tag) => WalsenderError::Lost("the server ended the stream".into()),
            tag => malformed(&format!("a message `{}`", tag.escape_ascii())),
        }
    }
}

/// ErrorResponse: `{ field:u8 text:cstring }`; its codes are in appendix A of PostgreSQL's documentation.
fn of_server(fields: &[u8], may_retry: bool) -> WalsenderError {
    let fields = String::from_utf8_lossy(fields);
    let field = |name: char| fields.split('\0').find_map(|field| field.strip_prefix(name));
    let (message, state) = (field('M').unwrap_or_default(), field('C').unwrap_or_default());
    let detail = field('D').map(|detail| format!(": {detail}")).unwrap_or_default();
    let reason = format!("{message}{detail} (SQLSTATE {state})");
    // Shutting down, crashed, starting up, terminated by idle limits; too many connections; connection exceptions;
    // cannot read its own log for the moment.
    let may_pass = ["57P01", "57P02", "57P03", "57P05", "53", "08", "58"].iter().any(|class| state.starts_with(class));
    match refusal::hint(&reason) {
        _ if state == "55006" => WalsenderError::SlotBusy { reason },
        "" if may_pass && may_retry => WalsenderError::Lost(reason.into()),
        hint => {
            WalsenderError::Refused { reason, hint, state: Some(tokio_postgres::error::SqlState::from_code(state)) }
        }
    }
}

pub(super) fn malformed(what: &str) -> WalsenderError {
    WalsenderError::Lost(format!("the server sent {what} that the PostgreSQL protocol does not allow").into())
}
