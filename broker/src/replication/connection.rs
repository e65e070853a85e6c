//! An authenticated connection, which carries frames: a four-byte length and that many bytes.

use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};
use tokio::time::timeout;

use super::PeerError;

/// The smallest read buffer. One read usually takes in every frame that has arrived.
const READ_BYTES_MIN: usize = 8 << 10;
/// The most memory that a frame's length alone reserves. Beyond it, the buffer grows with the bytes that arrive.
const READ_BYTES_TRUSTED: usize = 2 << 20;
/// How long a peer may accept no bytes at all.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A TCP or TLS stream.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// The two directions of a connection, which can be used at the same time.
pub(super) struct Connection {
    pub(super) reader: FrameReader,
    pub(super) writer: FrameWriter,
}

impl Connection {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        let (read_half, write_half) = tokio::io::split(stream);
        Self { reader: FrameReader { stream: read_half, buffer: BytesMut::new() }, writer: FrameWriter(write_half) }
    }
}

pub(super) struct FrameReader {
    stream: ReadHalf<Box<dyn Stream>>,
    buffer: BytesMut,
}

impl FrameReader {
    /// Reads the next frame, and fails if no byte arrives for `silence`. A cancelled call loses nothing. The frame's
    /// memory is reused if the caller has dropped it by the next call.
    pub(super) async fn read(&mut self, bytes_max: usize, silence: Duration) -> Result<Bytes, PeerError> {
        self.fill(4, silence).await?;
        let length = (&self.buffer[..]).get_u32() as usize;
        if length > bytes_max {
            return Err(PeerError::TooLarge(length));
        }
        self.fill(4 + length, silence).await?;
        self.buffer.advance(4);
        Ok(self.buffer.split_to(length).freeze())
    }

    async fn fill(&mut self, length: usize, silence: Duration) -> Result<(), PeerError> {
        while self.buffer.len() < length {
            let filled = self.buffer.len();
            let wanted = length.clamp(READ_BYTES_MIN, READ_BYTES_TRUSTED.max(2 * filled)) - filled;
            if !self.buffer.try_reclaim(wanted) {
                // An eighth to spare fits the next frames too. `reserve` would double the capacity.
                let mut larger = BytesMut::with_capacity((filled + wanted) / 8 * 9 + 8);
                larger.extend_from_slice(&self.buffer);
                self.buffer = larger;
            }
            // Reading far past the frame's end would leave bytes that have to be moved to make room for the next.
            let mut stream = (&mut self.stream).take(wanted as u64);
            if timeout(silence, stream.read_buf(&mut self.buffer)).await?? == 0 {
                return Err(PeerError::Closed);
            }
        }
        Ok(())
    }

    /// Frees the memory that large frames have left.
    pub(super) fn shrink(&mut self) {
        self.buffer = BytesMut::from(&self.buffer[..]);
    }

    /// Whether the peer has neither sent anything nor closed the connection. Otherwise the connection is unusable.
    pub(super) fn is_idle(&mut self) -> bool {
        let (mut context, mut byte) = (Context::from_waker(Waker::noop()), [0]);
        Pin::new(&mut self.stream).poll_read(&mut context, &mut ReadBuf::new(&mut byte)).is_pending()
    }
}

pub(super) struct FrameWriter(WriteHalf<Box<dyn Stream>>);

impl FrameWriter {
    /// Writes `parts` as one frame. The connection is unusable after a failed or cancelled call.
    pub(super) async fn write(&mut self, parts: &[&[u8]]) -> Result<(), PeerError> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let prefix = u32::try_from(length).map_err(|_| PeerError::TooLarge(length))?.to_be_bytes();
        let mut slices: Vec<_> = [&prefix[..]].into_iter().chain(parts.iter().copied()).map(IoSlice::new).collect();
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            match timeout(WRITE_TIMEOUT, self.0.write_vectored(rest)).await?? {
                0 => return Err(PeerError::Closed),
                written => IoSlice::advance_slices(&mut rest, written),
            }
        }
        Ok(timeout(WRITE_TIMEOUT, self.0.flush()).await??)
    }
}
