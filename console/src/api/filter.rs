//! Matches a record against a search while it streams past, so that all of a large record is searched.

use memchr::memmem;
use pillion_client::batches::{Field, FieldChunk};

use super::change::plain_key;
use super::decoder::Decoder;
use super::payload::{Origin, Preview};

/// The texts that a record's key, value and headers must contain. An empty text matches everything.
#[derive(Debug, Default)]
pub(super) struct Filter {
    key: Needle,
    value: Needle,
    header_name: Vec<u8>,
    header_value: Needle,
    /// Whether the current header's name equals `header_name` so far.
    is_header_wanted: bool,
    has_header: bool,
    /// Whether the bytes of the last finished record's value have the text.
    has_value: bool,
    subject: Option<Subject>,
    seen: Seen,
}

/// An exact condition, which is checked on a record's preview.
#[derive(Debug)]
pub(super) enum Subject {
    /// A key in its plain form.
    Key(String),
    /// Such a key, or an event id or a trace id.
    Any { key: String, id: String },
    /// A key or an event id that begins with this text.
    Beginning(String),
    /// The share groups' dead letters of these records, which are sorted.
    LettersOf(Vec<Origin>),
}

/// Facts about the records that did not match a [`Subject`].
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) has_letters: bool,
    /// The reason why an Avro key could not be compared.
    pub(super) undecoded_key: Option<String>,
}

impl Subject {
    pub(super) fn key(text: &str) -> Self {
        Self::Key(plain_key(text).into())
    }

    pub(super) fn any(text: &str) -> Self {
        Self::Any { key: plain_key(text).into(), id: text.into() }
    }

    pub(super) fn letters_of(mut origins: Vec<Origin>) -> Self {
        origins.sort_unstable();
        Self::LettersOf(origins)
    }

    fn matches(&self, record: &Preview) -> bool {
        match self {
            Self::Key(key) => record.has_key(key),
            Self::Any { key, id } => {
                // A UUID or a trace id may be typed in capitals.
                let is_id = |own: &str| own == id || id.len() >= 32 && own.eq_ignore_ascii_case(id);
                let is_in_trace = id.len() == 32 && record.trace_id().as_deref().is_some_and(is_id);
                is_in_trace || record.has_key(key) || record.event_id().is_some_and(is_id)
            }
            Self::Beginning(prefix) => {
                let texts = [record.key_text(), record.event_id()];
                texts.into_iter().flatten().any(|text| text.starts_with(prefix))
                    || record.plain_key().is_some_and(|key| key.starts_with(prefix))
            }
            Self::LettersOf(origins) => record.origin().is_some_and(|origin| origins.binary_search(&origin).is_ok()),
        }
    }
}

impl Filter {
    /// `header` is `name`, or `name=text that its value contains`.
    pub(super) fn new(key: &str, value: &str, header: &str) -> Self {
        let (name, text) = header.split_once('=').unwrap_or((header, ""));
        let (key, value, header_value) = (Needle::new(key), Needle::new(value), Needle::new(text));
        Self { key, value, header_name: name.into(), header_value, ..Self::default() }
    }

    pub(super) fn about(self, subject: Subject) -> Self {
        Self { subject: Some(subject), ..self }
    }

    /// Whether a record that [`Filter::finish`] has accepted also has the subject and the value. If so, it is decoded. It blocks.
    pub(super) fn confirm(&mut self, record: &mut Preview, decoder: &mut Decoder) -> bool {
        record.decode_key(decoder);
        let is_match = self.subject.as_ref().is_none_or(|subject| subject.matches(record));
        if is_match {
            record.decode_value(decoder);
        } else {
            self.seen.has_letters |= record.origin().is_some();
            self.seen.undecoded_key = self.seen.undecoded_key.take().or_else(|| record.key_error().cloned());
        }
        is_match && (self.has_value || record.shows(&String::from_utf8_lossy(&self.value.text)))
    }

    pub(super) fn take_seen(&mut self) -> Seen {
        std::mem::take(&mut self.seen)
    }

    pub(super) fn push(&mut self, chunk: &FieldChunk<'_>) {
        match chunk.field {
            Field::Key => self.key.push(chunk),
            Field::Value => self.value.push(chunk),
            Field::HeaderKey => {
                self.is_header_wanted = (chunk.position == 0 || self.is_header_wanted)
                    && chunk.length == self.header_name.len()
                    && self.header_name[chunk.position..].starts_with(chunk.bytes);
                self.has_header |= self.is_header_wanted && chunk.is_last();
            }
            Field::HeaderValue if self.is_header_wanted => self.header_value.push(chunk),
            _ => {}
        }
    }

    /// Whether the key and the headers of the record that was pushed match. The next chunk begins another record.
    pub(super) fn finish(&mut self) -> bool {
        let has_header = std::mem::take(&mut self.has_header) & self.header_value.finish();
        self.has_value = self.value.finish();
        self.key.finish() & (has_header || self.header_name.is_empty())
    }
}

#[derive(Debug, Default)]
struct Needle {
    text: Vec<u8>,
    /// The end of the field so far, in which a match that spans chunks may begin.
    tail: Vec<u8>,
    is_found: bool,
}

impl Needle {
    fn new(text: &str) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    fn push(&mut self, chunk: &FieldChunk<'_>) {
        if self.is_found || self.text.is_empty() {
            return;
        }
        if chunk.position == 0 {
            self.tail.clear();
        }
        let overlap = self.text.len() - 1;
        let (head, rest) = chunk.bytes.split_at(overlap.min(chunk.bytes.len()));
        self.tail.extend_from_slice(head);
        self.is_found = [&self.tail[..], chunk.bytes].iter().any(|bytes| memmem::find(bytes, &self.text).is_some());
        self.tail.extend_from_slice(&rest[rest.len().saturating_sub(overlap)..]);
        self.tail.drain(..self.tail.len().saturating_sub(overlap));
    }

    fn finish(&mut self) -> bool {
        std::mem::take(&mut self.is_found) || self.text.is_empty()
    }
}
