//! Removes what a text editor adds to lines, and refuses input that would be cut into wrong records.

use std::fmt;
use std::io::Write;

use bytes::Bytes;

use super::input::Position;
use crate::cli::text::escaped;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The lines of one input. Each kind of removal is reported once.
#[derive(Default)]
pub(super) struct TextFile {
    /// Whether messages may offer `--raw`, which JSON input cannot use.
    offers_raw: bool,
    has_started: bool,
    has_reported_mark: bool,
    has_reported_crlf: bool,
}

impl TextFile {
    pub(super) fn new(offers_raw: bool) -> Self {
        Self { offers_raw, ..Self::default() }
    }

    /// A line without its line ending, LF or CRLF, and without a byte order mark.
    ///
    /// # Errors
    /// When the first line shows that the input is not text with such line endings.
    pub(super) fn content(&mut self, line: Vec<u8>, position: &Position) -> Result<Bytes, String> {
        let raw = if self.offers_raw { " (--raw sends the bytes as they are)" } else { "" };
        if !std::mem::replace(&mut self.has_started, true)
            && let Some(problem) = format_problem(&line)
        {
            return Err(format!("{problem}{raw}"));
        }
        let mut line = Bytes::from(line);
        if line.starts_with(BYTE_ORDER_MARK) {
            line = line.slice(BYTE_ORDER_MARK.len()..);
            report(
                &mut self.has_reported_mark,
                position,
                format_args!("starts with a byte order mark, which is removed{raw}"),
            );
        }
        let ending = match line.as_ref() {
            [.., b'\r', b'\n'] => {
                report(
                    &mut self.has_reported_crlf,
                    position,
                    format_args!("ends with CRLF; the carriage return of each line is removed{raw}"),
                );
                2
            }
            [.., b'\n'] => 1,
            _ => 0,
        };
        line.truncate(line.len() - ending);
        Ok(line)
    }
}

fn format_problem(first_line: &[u8]) -> Option<&'static str> {
    let units = || first_line.as_chunks::<2>().0.iter().take(8);
    let is_text = |byte: u8| byte >= b' ' || byte.is_ascii_whitespace();
    let is_wide = |zero: usize| units().len() >= 2 && units().all(|unit| unit[zero] == 0 && is_text(unit[1 - zero]));
    match first_line {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Some("the input is UTF-32; convert it with `iconv -f UTF-32 -t UTF-8`")
        }
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("the input is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`"),
        [0x1f, 0x8b, 0x08, ..] => Some("the input is compressed; decompress it with `gunzip`"),
        _ if is_wide(1) => Some("the input is UTF-16; convert it with `iconv -f UTF-16LE -t UTF-8`"),
        _ if is_wide(0) => Some("the input is UTF-16; convert it with `iconv -f UTF-16BE -t UTF-8`"),
        _ if !first_line.ends_with(b"\n") && first_line.trim_ascii_end().contains(&b'\r') => {
            Some(r"the lines end with carriage returns only; convert them with `tr '\r' '\n'`")
        }
        _ => None,
    }
}

/// Prints a note about the input, once for each `has_reported`.
pub(super) fn report(has_reported: &mut bool, position: &Position, finding: fmt::Arguments<'_>) {
    if !std::mem::replace(has_reported, true) {
        let position = escaped(&position.to_string());
        // A closed standard error must not stop the records.
        let _ = writeln!(std::io::stderr(), "note: {position} {finding}");
    }
}
