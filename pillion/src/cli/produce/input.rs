//! Reads lines or files, and turns them into records on a thread of its own.
//!
//! Invariant: at most three chunks are in memory (being read, queued, being sent), and each has one buffer of input and
//! one long line at most.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pillion_client::ProducerRecord;
use tokio::sync::mpsc;

use super::line::{Form, Template};
use super::text_file::{TextFile, report};
use crate::cli::text::size;

/// The bytes that are read at a time.
const BUFFER_BYTES: usize = 64 << 10;
/// The most records in a chunk.
const CHUNK_RECORDS: usize = 1_000;
/// Timestamps that are plausible as seconds (2001 to 2286). As milliseconds, retention deletes their records at once.
const SECONDS: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;

/// Records in the order of the input. An error is the last element of the last chunk.
pub(super) type Chunk = Vec<(Position, Result<ProducerRecord, String>)>;

/// The place in the input that a record comes from.
#[derive(Debug, Clone)]
pub(super) struct Position {
    source: Arc<str>,
    /// From 1; `None` for a whole file.
    line: Option<u64>,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line} of {}", self.source),
            None => f.write_str(&self.source),
        }
    }
}

/// A source of records.
pub(super) enum Input {
    /// Each line of standard input.
    Standard,
    /// Each line of a file.
    Lines(PathBuf),
    /// Each file as a whole.
    Files(Vec<PathBuf>),
}

/// Turns an [`Input`] into chunks.
pub(super) struct Reader {
    pub(super) template: Template,
    /// Whether lines keep their byte order marks and carriage returns.
    pub(super) is_raw: bool,
    /// The longest line or file, in bytes.
    pub(super) bytes_max: usize,
    pub(super) chunks: mpsc::Sender<Chunk>,
}

impl Reader {
    /// Sends every record, until the input ends or fails, or the receiver is dropped. Blocks.
    pub(super) fn read(&self, input: Input) {
        let whole = |path: &Path| Position { source: path.to_string_lossy().into(), line: None };
        match input {
            Input::Standard => self.read_lines(std::io::stdin(), "standard input".into()),
            Input::Lines(path) => match File::open(&path) {
                Ok(file) => self.read_lines(file, whole(&path).source),
                Err(error) => _ = self.send(vec![(whole(&path), Err(unreadable(error)))]),
            },
            Input::Files(paths) => _ = paths.iter().all(|path| self.send(vec![(whole(path), self.read_file(path))])),
        }
    }

    /// Returns whether to continue.
    fn send(&self, chunk: Chunk) -> bool {
        let has_failed = chunk.last().is_some_and(|(_, record)| record.is_err());
        self.chunks.blocking_send(chunk).is_ok() && !has_failed
    }

    fn read_file(&self, path: &Path) -> Result<ProducerRecord, String> {
        let mut value = Vec::new();
        let read = File::open(path).and_then(|file| file.take(self.bytes_max as u64 + 1).read_to_end(&mut value));
        if read.map_err(unreadable)? > self.bytes_max {
            return Err(self.too_long("use --lines-from to send each of its lines as a record"));
        }
        self.template.record(value.into())
    }

    fn read_lines(&self, input: impl Read, source: Arc<str>) {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let mut text_file = (!self.is_raw).then(|| TextFile::new(!matches!(self.template.form, Form::Json)));
        let mut has_reported_seconds = false;
        let mut chunk = Chunk::new();
        for number in 1.. {
            let position = Position { source: source.clone(), line: Some(number) };
            let mut line = Vec::new();
            let read = input.by_ref().take(self.bytes_max as u64 + 1).read_until(b'\n', &mut line);
            let content = match (read, &mut text_file) {
                (Ok(0), _) => return,
                (Err(error), _) => Err(unreadable(error)),
                (Ok(length), _) if length > self.bytes_max && !line.ends_with(b"\n") => {
                    Err(self.too_long("check that the input has one record per line"))
                }
                (Ok(_), Some(text_file)) => text_file.content(line, &position),
                (Ok(_), None) => {
                    line.pop_if(|last| *last == b'\n');
                    Ok(line.into())
                }
            };
            if !content.as_ref().is_ok_and(|content| self.template.skips(content)) {
                let record = content.and_then(|content| self.template.record(content));
                if record.as_ref().is_ok_and(|record| record.timestamp_ms.is_some_and(|time| SECONDS.contains(&time))) {
                    let finding = format_args!("has a timestamp in 1970; it is read as milliseconds, not as seconds");
                    report(&mut has_reported_seconds, &position, finding);
                }
                chunk.push((position, record));
            }
            // A read that may block must not hold records back.
            let is_complete = !input.buffer().contains(&b'\n')
                || chunk.len() >= CHUNK_RECORDS
                || chunk.last().is_some_and(|(_, record)| record.is_err());
            if is_complete && !chunk.is_empty() && !self.send(std::mem::take(&mut chunk)) {
                return;
            }
        }
    }

    fn too_long(&self, fix: &str) -> String {
        format!("it is longer than {}, the limit of this process; {fix}", size(self.bytes_max as u64))
    }
}

fn unreadable(error: std::io::Error) -> String {
    format!("cannot read it: {error}")
}
