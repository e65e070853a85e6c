//! Reads the batches for one message to a follower: inline from the page cache, or on a blocking thread.

use std::io;
use std::sync::Arc;

use pillion_wire::Records;
use pillion_wire::records::BatchHeader;
use tokio_util::task::TaskTracker;

use crate::partition::ReplicaLog;
use crate::storage::log::{LogError, ReadFrom};

/// The bytes of batches in one message. Its last batch may exceed this.
const FETCH_BYTES: usize = 1 << 20;

/// The offset from which a follower gets its next batches.
#[derive(Clone, Copy)]
pub(super) struct ReadStart {
    pub(super) offset: i64,
    /// Whether the follower has opened the log here. It does so at a corrupt batch that it has refused, so the leader
    /// verifies this one batch, and leaves all other checksums to the follower.
    pub(super) is_first: bool,
}

/// A buffer that is reused from message to message, because fresh memory costs more than the copy into it.
#[derive(Default)]
pub(super) struct BatchBuffer {
    memory: Vec<u8>,
    length: usize,
    is_full: bool,
    /// The most memory that was used since the last [`BatchBuffer::shrink`].
    peak: usize,
}

impl BatchBuffer {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.memory[..self.length]
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Empties the buffer, and returns the bytes that it held.
    pub(super) fn clear(&mut self) -> usize {
        self.is_full = false;
        std::mem::take(&mut self.length)
    }

    /// Frees the memory that has not been needed since the last call.
    pub(super) fn shrink(&mut self) {
        self.memory.truncate(std::mem::take(&mut self.peak));
        self.memory.shrink_to_fit();
    }

    /// Adds whole batches from `start` on. Returns their place in the buffer and the offset after them.
    pub(super) async fn read(
        &mut self,
        log: Arc<dyn ReplicaLog>,
        start: ReadStart,
        tasks: &TaskTracker,
    ) -> Result<Option<(Records, i64)>, LogError> {
        match self.read_from(&*log, start, ReadFrom::Memory) {
            Err(LogError::NotCached) => {
                let mut buffer = std::mem::take(self);
                let read = tasks.spawn_blocking(move || (buffer.read_from(&*log, start, ReadFrom::Disk), buffer));
                // The task fails only when the runtime shuts down, and then nothing more is sent.
                let Ok((found, buffer)) = read.await else { return std::future::pending().await };
                *self = buffer;
                found
            }
            found => found,
        }
    }

    fn read_from(
        &mut self,
        log: &dyn ReplicaLog,
        ReadStart { offset, is_first }: ReadStart,
        from: ReadFrom,
    ) -> Result<Option<(Records, i64)>, LogError> {
        let Some(slice) = log.read_for_follower(offset, FETCH_BYTES - self.length, from)? else { return Ok(None) };
        let (start, end) = (self.length, self.length + slice.length);
        if self.memory.len() < end {
            self.memory.reserve_exact(end - self.memory.len());
            self.memory.resize(end, 0);
        }
        self.peak = self.peak.max(end);
        let bytes = &mut self.memory[start..end];
        let failed = |source| LogError::Io { path: "a segment".into(), source };
        let read = match from {
            ReadFrom::Disk => slice.file.read_at(slice.position, bytes).map_err(failed)?,
            ReadFrom::Memory => {
                let read = slice.file.read_cached_at(slice.position, bytes).ok();
                read.filter(|read| *read == bytes.len()).ok_or(LogError::NotCached)?
            }
        };
        let (mut length, mut next_offset) = (0, offset);
        while let Ok(header) = BatchHeader::parse(&bytes[length..read])
            && header.size() <= read - length
        {
            (length, next_offset) = (length + header.size(), header.next_offset());
        }
        if next_offset <= offset || is_first && BatchHeader::verify(&bytes[..length]).is_err() {
            return Err(failed(io::Error::other(format!("the batch at offset {offset} is corrupt"))));
        }
        (self.length, self.is_full) = (start + length, end >= FETCH_BYTES);
        Ok(Some((Records::External { id: start as u32, length: length as u32 }, next_offset)))
    }
}
