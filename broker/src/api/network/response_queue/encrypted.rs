//! Sends responses over TLS, where sendfile cannot be used.
//!
//! The ready parts, in memory or in files, are gathered into a chunk that is encrypted and written with one system
//! call. Ciphertext that the socket does not take counts in the backlog. Chunks shrink as the backlog fills, so that
//! many slow readers hold little memory each.

use std::collections::VecDeque;
use std::io;

use super::{BROUGHT_BYTES_MAX, Part, ResponseQueue, Slot, State, front_part, ready_parts};
use crate::api::network::scratch::{CHUNK_BYTES, Scratch};
use crate::api::network::tls::TlsSession;

/// The chunk while the backlog is full.
const CHUNK_BYTES_MIN: usize = 2 << 10;
/// The bytes after which a thread leaves the rest to the connection's task, which first lets other tasks run.
const TURN_BYTES: usize = 1 << 20;

impl ResponseQueue {
    /// Sends the responses in front, as far as they are ready, in memory, and the socket takes them.
    pub(super) fn send_encrypted(&self, tls: &mut TlsSession, state: &mut State) {
        match self.send_chunks(tls, state) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => state.blocked = true,
            Err(_) => state.closed = true,
        }
        state.encrypted_bytes = tls.unsent_bytes();
    }

    fn send_chunks(&self, tls: &mut TlsSession, state: &mut State) -> io::Result<()> {
        let allowance = self.backlog.as_ref().map_or(CHUNK_BYTES, |backlog| backlog.copy_allowance());
        let (mut scratch, mut sent) = (Scratch::take(), 0);
        let chunk = &mut scratch[..allowance.clamp(CHUNK_BYTES_MIN, CHUNK_BYTES)];
        let brought = match (std::mem::take(&mut state.is_brought), front_part(&state.slots)) {
            (true, Some(Part::File(slice))) => slice.length.min(BROUGHT_BYTES_MAX),
            _ => 0,
        };
        while !state.closed {
            state.pop_answered();
            tls.flush(&self.stream)?;
            let Some(front) = front_part(&state.slots) else { break };
            if sent >= TURN_BYTES {
                state.has_used_turn = true;
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let length = gather(&state.slots, chunk, brought.saturating_sub(sent))?;
            if let Part::File(slice) = front
                && length == 0
                && slice.length > 0
            {
                state.missing = Some(slice.clone());
                return Err(io::ErrorKind::WouldBlock.into());
            }
            tls.send(&self.stream, &chunk[..length])?;
            self.metrics.sent_bytes.add(length as u64);
            state.advance(length);
            sent += length;
        }
        Ok(())
    }
}

/// Copies the ready parts to `chunk`, up to the first byte of a file that is not in memory. The first `brought` bytes
/// are known to be there, which matters on file systems that cannot tell.
fn gather(slots: &VecDeque<Slot>, chunk: &mut [u8], brought: usize) -> io::Result<usize> {
    let mut filled = 0;
    for part in ready_parts(slots).filter(|part| part.length() > 0) {
        let wanted = part.length().min(chunk.len() - filled);
        let target = &mut chunk[filled..filled + wanted];
        let copied = match part {
            Part::Bytes(bytes) => {
                target.copy_from_slice(&bytes[..wanted]);
                Ok(wanted)
            }
            Part::File(slice) if filled < brought => {
                slice.file.read_at(slice.position, &mut target[..wanted.min(brought)])
            }
            Part::File(slice) => slice.file.read_cached_at(slice.position, target),
        };
        let copied = match copied {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            copied => copied?,
        };
        filled += copied;
        if copied < part.length() || filled == chunk.len() {
            break;
        }
    }
    Ok(filled)
}
