//! The buffers in which TLS records are encrypted and decrypted. They are shared, so an idle connection has none.

use std::ops::{Deref, DerefMut};

use parking_lot::Mutex;

/// The plaintext that is encrypted and written at once. It stays in the CPU's cache.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// A chunk with the headers and tags of its records.
const BUFFER_BYTES: usize = CHUNK_BYTES + 1024;
/// Buffers that are kept for reuse. A sending thread takes two.
const KEPT_MAX: usize = 6;

static FREE: Mutex<Vec<Box<[u8]>>> = Mutex::new(Vec::new());

/// A buffer with arbitrary content. It is never held across an `await`.
pub(super) struct Scratch(Box<[u8]>);

impl Scratch {
    pub(super) fn take() -> Self {
        let kept = FREE.lock().pop();
        Self(kept.unwrap_or_else(|| vec![0; BUFFER_BYTES].into()))
    }
}

impl Deref for Scratch {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl DerefMut for Scratch {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let mut free = FREE.lock();
        if free.len() < KEPT_MAX {
            free.push(std::mem::take(&mut self.0));
        }
    }
}
