//! The serialization of a key or a value, compiled once into constant bytes and the slots between them.
//!
//! In both JSON and Avro a struct is its fields one after the other, so a record is written without building a tree.

use std::sync::OnceLock;

use bytes::Bytes;
use serde_json::value::RawValue;

use super::avro::{self, AvroEncoder, MismatchError, NameError};
use super::json::{self, DecimalFormat, JsonEncoder};
use super::options::Format;
use super::schema::{Field, Kind, Schema};
use super::value::Value;

/// The indexes of the branches in Avro's union of null and a record.
const AVRO_NULL: &[u8] = &[0];
const AVRO_RECORD: &[u8] = &[2];

/// A schema, and the origin of its value. `S` identifies a value that differs from record to record.
pub(super) struct Part<S> {
    pub(super) schema: Schema,
    content: Content<S>,
}

enum Content<S> {
    Constant(Value<'static>),
    Slot(S),
    /// This value, unless the slot is null.
    Masked(S, Value<'static>),
    /// A struct, which is null if it has a condition and the value of that slot is null.
    Fields(Option<S>, Vec<(String, Part<S>)>),
}

impl<S> Part<S> {
    pub(super) fn constant(schema: Schema, value: Value<'static>) -> Part<S> {
        Part { schema, content: Content::Constant(value) }
    }

    pub(super) fn slot(schema: Schema, slot: S) -> Part<S> {
        Part { schema, content: Content::Slot(slot) }
    }

    /// The same part with `mask` in place of any value but null. A struct stays as it is.
    pub(super) fn masked(self, mask: Value<'static>) -> Part<S> {
        let content = match self.content {
            Content::Slot(slot) | Content::Masked(slot, _) if self.schema.is_optional => Content::Masked(slot, mask),
            content @ (Content::Constant(Value::Null) | Content::Fields(..)) => content,
            _ => Content::Constant(mask),
        };
        Part { content, ..self }
    }

    /// A struct. With a `condition` it is optional, and null whenever that slot is.
    pub(super) fn record(name: &str, version: Option<i32>, condition: Option<S>, fields: Vec<(String, Self)>) -> Self {
        let kind = Kind::Struct(fields.iter().map(|(name, part)| Field::new(name, part.schema.clone())).collect());
        let schema = Schema { version, is_optional: condition.is_some(), ..Schema::new(kind).named(name) };
        Part { schema, content: Content::Fields(condition, fields) }
    }
}

/// An Avro schema that needs its id from the registry before a record of it is written.
#[derive(Debug)]
pub(crate) struct Subject {
    name: String,
    schema_text: String,
    id: OnceLock<u32>,
}

impl Subject {
    /// `<topic>-key` or `<topic>-value`.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn schema_text(&self) -> &str {
        &self.schema_text
    }

    /// Sets the id. Later calls change nothing.
    pub(crate) fn set_id(&self, id: u32) {
        self.id.get_or_init(|| id);
    }
}

/// A compiled [`Part`].
#[derive(Debug)]
pub(super) struct Template<S> {
    steps: Vec<Step<S>>,
    subject: Option<Subject>,
    /// The length of all constant bytes.
    constant_bytes: usize,
}

#[derive(Debug)]
enum Step<S> {
    Bytes(Vec<u8>),
    Slot(S, Encoder),
    /// The steps of an optional struct or of a mask, and the bytes that replace them if the slot is null.
    Optional(S, Vec<Step<S>>, Box<[u8]>),
}

#[derive(Debug)]
enum Encoder {
    Json(JsonEncoder),
    Avro(Box<AvroEncoder>),
}

impl Encoder {
    fn encode(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), MismatchError> {
        match self {
            Encoder::Json(encoder) => encoder.encode(value, out),
            Encoder::Avro(encoder) => encoder.encode_datum(value, out)?,
        }
        Ok(())
    }
}

impl<S: Copy> Template<S> {
    /// Compiles `part`. Only Avro uses the `subject`.
    pub(super) fn new(part: &Part<S>, format: Format, subject: String) -> Result<Template<S>, NameError> {
        let mut compiler = Compiler { format, steps: Vec::new(), constant_bytes: 0 };
        if let Format::Json { with_schema: true, decimals } = format {
            compiler
                .push(&[&b"{\"schema\":"[..], &json::schema_text(&part.schema, decimals), b",\"payload\":"].concat());
            compiler.compile(part);
            compiler.push(b"}");
        } else {
            compiler.compile(part);
        }
        let schema_text = (format == Format::Avro).then(|| avro::schema_text(&part.schema)).transpose()?;
        let subject = schema_text.map(|schema_text| Subject { name: subject, schema_text, id: OnceLock::new() });
        Ok(Template { steps: compiler.steps, subject, constant_bytes: compiler.constant_bytes })
    }

    /// Compiles `part` to JSON without a schema, for headers and dead letters.
    pub(super) fn plain(part: &Part<S>) -> Template<S> {
        let format = Format::Json { with_schema: false, decimals: DecimalFormat::Numeric };
        Template::new(part, format, String::new()).expect("JSON accepts any name")
    }

    pub(super) fn subject(&self) -> Option<&Subject> {
        self.subject.as_ref()
    }

    /// Serializes one key or value, whose slots take about `slot_bytes`.
    ///
    /// # Panics
    /// If the subject has no id.
    pub(super) fn write<'a, E: From<MismatchError>>(
        &self,
        slot_bytes: usize,
        value: impl Fn(S) -> Result<Value<'a>, E>,
    ) -> Result<Bytes, E> {
        let mut out = Vec::with_capacity(self.constant_bytes + slot_bytes);
        if let Some(subject) = &self.subject {
            out.extend(avro::frame(*subject.id.get().expect("a schema is registered before its first record")));
        }
        write_steps(&self.steps, &value, &mut out)?;
        // Records in flight are limited by their length, so they must not hold spare capacity.
        Ok(out.into_boxed_slice().into())
    }
}

/// The value of a slot in a stored key or value.
pub(super) enum Stored<'a> {
    Json(&'a RawValue),
    Avro(Value<'a>),
}

impl<S: Copy> Template<S> {
    /// The slots of `bytes`; `None` unless this template could have written them.
    pub(super) fn read<'a>(&self, mut bytes: &'a [u8]) -> Option<Vec<(S, Stored<'a>)>> {
        if let Some(subject) = &self.subject {
            bytes = bytes.strip_prefix(&avro::frame(*subject.id.get()?))?;
        }
        let mut slots = Vec::new();
        read_steps(&self.steps, &mut bytes, &mut slots)?;
        bytes.is_empty().then_some(slots)
    }
}

fn read_steps<'a, S: Copy>(steps: &[Step<S>], bytes: &mut &'a [u8], slots: &mut Vec<(S, Stored<'a>)>) -> Option<()> {
    for step in steps {
        match step {
            Step::Bytes(constant) => *bytes = bytes.strip_prefix(&constant[..])?,
            Step::Slot(slot, Encoder::Avro(encoder)) => slots.push((*slot, Stored::Avro(encoder.decode_datum(bytes)?))),
            Step::Slot(slot, Encoder::Json(_)) => {
                let mut values = serde_json::Deserializer::from_slice(bytes).into_iter();
                slots.push((*slot, Stored::Json(values.next()?.ok()?)));
                *bytes = &bytes[values.byte_offset()..];
            }
            Step::Optional(_, steps, null) => match bytes.strip_prefix(&null[..]) {
                Some(rest) => *bytes = rest,
                None => read_steps(steps, bytes, slots)?,
            },
        }
    }
    Some(())
}

fn write_steps<'a, S: Copy, E: From<MismatchError>>(
    steps: &[Step<S>],
    value: &impl Fn(S) -> Result<Value<'a>, E>,
    out: &mut Vec<u8>,
) -> Result<(), E> {
    for step in steps {
        match step {
            Step::Bytes(bytes) => out.extend_from_slice(bytes),
            Step::Slot(slot, encoder) => encoder.encode(&value(*slot)?, out)?,
            Step::Optional(condition, steps, null) => match value(*condition)? {
                Value::Null => out.extend_from_slice(null),
                _ => write_steps(steps, value, out)?,
            },
        }
    }
    Ok(())
}

struct Compiler<S> {
    format: Format,
    steps: Vec<Step<S>>,
    constant_bytes: usize,
}

impl<S: Copy> Compiler<S> {
    fn compile(&mut self, part: &Part<S>) {
        let encoder = || match self.format {
            Format::Json { decimals, .. } => Encoder::Json(JsonEncoder::new(&part.schema, false, decimals)),
            Format::Avro => Encoder::Avro(Box::new(AvroEncoder::new(&part.schema))),
        };
        let encoded = |value: &Value<'_>| {
            let mut bytes = Vec::new();
            encoder().encode(value, &mut bytes).expect("a constant has the type of its schema");
            bytes
        };
        match &part.content {
            Content::Constant(value) => self.push(&encoded(value)),
            Content::Masked(slot, mask) => {
                let (mask, null) = (encoded(mask), encoded(&Value::Null));
                self.constant_bytes += mask.len();
                self.steps.push(Step::Optional(*slot, vec![Step::Bytes(mask)], null.into()));
            }
            Content::Slot(slot) => self.steps.push(Step::Slot(*slot, encoder())),
            Content::Fields(None, fields) => self.compile_fields(fields),
            Content::Fields(Some(condition), fields) => {
                let (null, start): (&[u8], &[u8]) =
                    if self.format == Format::Avro { (AVRO_NULL, AVRO_RECORD) } else { (b"null", b"") };
                let outer = std::mem::take(&mut self.steps);
                self.push(start);
                self.compile_fields(fields);
                let inner = std::mem::replace(&mut self.steps, outer);
                self.steps.push(Step::Optional(*condition, inner, null.into()));
            }
        }
    }

    fn compile_fields(&mut self, fields: &[(String, Part<S>)]) {
        if self.format == Format::Avro {
            return fields.iter().for_each(|(_, part)| self.compile(part));
        }
        self.push(b"{");
        for (index, (name, part)) in fields.iter().enumerate() {
            let mut label = if index > 0 { vec![b','] } else { Vec::new() };
            json::write_string(name, &mut label);
            label.push(b':');
            self.push(&label);
            self.compile(part);
        }
        self.push(b"}");
    }

    fn push(&mut self, bytes: &[u8]) {
        self.constant_bytes += bytes.len();
        match self.steps.last_mut() {
            Some(Step::Bytes(last)) => last.extend_from_slice(bytes),
            _ => self.steps.push(Step::Bytes(bytes.to_vec())),
        }
    }
}
