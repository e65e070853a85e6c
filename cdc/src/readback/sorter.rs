//! An external merge sort: any number of fixed-size entries in bounded memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;

/// Entries that are sorted in memory, about 3 MB. A smaller input needs no file.
const RUN_ENTRIES: usize = 32_768;
/// Runs of one size that are merged into a longer one. This bounds open files and their buffers.
const FAN_IN: usize = 24;

/// A value that can be written to a run.
pub(crate) trait Entry: Ord + Sized {
    /// The length of every encoded value, in bytes.
    const SIZE: usize;

    fn encode(&self, bytes: &mut Vec<u8>);

    fn decode(bytes: &mut &[u8]) -> Self;
}

/// Collects entries.
pub(crate) struct Sorter<T> {
    run_entries: usize,
    buffer: Vec<T>,
    /// Sorted runs, by the number of merges that produced them.
    levels: Vec<Vec<Run<T>>>,
}

/// Returns entries in ascending order.
pub(crate) struct Sorted<T> {
    runs: Vec<Run<T>>,
    /// The first entry of each run, with the run's index.
    heads: BinaryHeap<Reverse<(T, usize)>>,
    taken: u64,
    total: u64,
}

enum Run<T> {
    Memory(std::vec::IntoIter<T>),
    File { reader: BufReader<File>, left: u64, bytes: Vec<u8> },
}

impl<T: Entry> Sorter<T> {
    pub(crate) fn new() -> Sorter<T> {
        Sorter::with_run_entries(RUN_ENTRIES)
    }

    pub(crate) fn with_run_entries(run_entries: usize) -> Sorter<T> {
        Sorter { run_entries, buffer: Vec::new(), levels: Vec::new() }
    }

    pub(crate) fn push(&mut self, entry: T) -> io::Result<()> {
        self.buffer.push(entry);
        if self.buffer.len() < self.run_entries {
            return Ok(());
        }
        let mut run = Sorted::merge(vec![self.take_buffer()])?.spill()?;
        for level in &mut self.levels {
            level.push(run);
            if level.len() < FAN_IN {
                return Ok(());
            }
            run = Sorted::merge(std::mem::take(level))?.spill()?;
        }
        self.levels.push(vec![run]);
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Sorted<T>> {
        let last = self.take_buffer();
        Sorted::merge(self.levels.into_iter().flatten().chain([last]).collect())
    }

    fn take_buffer(&mut self) -> Run<T> {
        self.buffer.sort_unstable();
        Run::Memory(std::mem::take(&mut self.buffer).into_iter())
    }
}

impl<T: Entry> Sorted<T> {
    fn merge(mut runs: Vec<Run<T>>) -> io::Result<Sorted<T>> {
        let total = runs.iter().map(Run::len).sum();
        let mut heads = BinaryHeap::with_capacity(runs.len());
        for (index, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next()?.map(|entry| Reverse((entry, index))));
        }
        Ok(Sorted { runs, heads, taken: 0, total })
    }

    pub(crate) fn peek(&self) -> Option<&T> {
        self.heads.peek().map(|Reverse((entry, _))| entry)
    }

    pub(crate) fn next(&mut self) -> io::Result<Option<T>> {
        let Some(mut head) = self.heads.peek_mut() else { return Ok(None) };
        self.taken += 1;
        Ok(Some(match self.runs[head.0.1].next()? {
            Some(following) => std::mem::replace(&mut head.0.0, following),
            None => PeekMut::pop(head).0.0,
        }))
    }

    pub(crate) fn next_if(&mut self, condition: impl FnOnce(&T) -> bool) -> io::Result<Option<T>> {
        if self.peek().is_some_and(condition) { self.next() } else { Ok(None) }
    }

    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }

    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    fn spill(mut self) -> io::Result<Run<T>> {
        let mut writer = BufWriter::new(temporary_file()?);
        let mut bytes = Vec::with_capacity(T::SIZE);
        while let Some(entry) = self.next()? {
            bytes.clear();
            entry.encode(&mut bytes);
            debug_assert_eq!(bytes.len(), T::SIZE);
            writer.write_all(&bytes)?;
        }
        let mut file = writer.into_inner()?;
        file.rewind()?;
        Ok(Run::File { reader: BufReader::new(file), left: self.total, bytes })
    }
}

impl<T: Entry> Run<T> {
    fn len(&self) -> u64 {
        match self {
            Run::Memory(entries) => entries.len() as u64,
            Run::File { left, .. } => *left,
        }
    }

    fn next(&mut self) -> io::Result<Option<T>> {
        match self {
            Run::Memory(entries) => Ok(entries.next()),
            Run::File { left: 0, .. } => Ok(None),
            Run::File { reader, left, bytes } => {
                reader.read_exact(bytes)?;
                *left -= 1;
                Ok(Some(T::decode(&mut bytes.as_slice())))
            }
        }
    }
}

/// The file is unlinked at once, so it disappears however the process ends.
fn temporary_file() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("pillion-sort-{:032x}", rand::random::<u128>()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
