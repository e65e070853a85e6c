//! Kafka Connect's schemas, from which both the JSON and the Avro form of a record derive.

use super::value::Value;

/// The name of Connect's decimal type: the unscaled value as big-endian two's complement bytes, with a `scale` parameter.
pub(crate) const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

/// The physical type of a [`Schema`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Kind {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    String,
    Bytes,
    Array(Box<Schema>),
    /// A map with string keys, and the schema of its values.
    Map(Box<Schema>),
    Struct(Vec<Field>),
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) schema: Schema,
}

impl Field {
    pub(crate) fn new(name: impl Into<String>, schema: Schema) -> Field {
        Field { name: name.into(), schema }
    }
}

/// A Connect schema.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Schema {
    pub(crate) kind: Kind,
    pub(crate) is_optional: bool,
    /// The name of a logical type or of a struct.
    pub(crate) name: Option<String>,
    pub(crate) version: Option<i32>,
    pub(crate) doc: Option<String>,
    /// Parameters in the order in which they are written.
    pub(crate) parameters: Vec<(String, String)>,
    /// The default is only advertised: it never replaces a null value.
    pub(crate) default: Option<Value<'static>>,
}

impl Schema {
    /// A required schema without a name.
    pub(crate) fn new(kind: Kind) -> Schema {
        Schema { kind, is_optional: false, name: None, version: None, doc: None, parameters: Vec::new(), default: None }
    }

    /// A logical type of version 1.
    pub(crate) fn logical(kind: Kind, name: &str) -> Schema {
        Schema::new(kind).named(name).with_version(1)
    }

    pub(crate) fn optional(self) -> Schema {
        Schema { is_optional: true, ..self }
    }

    pub(crate) fn named(self, name: impl Into<String>) -> Schema {
        Schema { name: Some(name.into()), ..self }
    }

    pub(crate) fn with_version(self, version: i32) -> Schema {
        Schema { version: Some(version), ..self }
    }

    pub(crate) fn with_doc(self, doc: &str) -> Schema {
        Schema { doc: Some(doc.to_owned()), ..self }
    }

    pub(crate) fn with_default(self, default: Value<'static>) -> Schema {
        Schema { default: Some(default), ..self }
    }

    pub(crate) fn with_parameter(mut self, name: &str, value: impl ToString) -> Schema {
        self.parameters.push((name.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The comma-separated labels, if this is an enum or an array of one.
    pub(crate) fn labels_mut(&mut self) -> Option<&mut String> {
        match &mut self.kind {
            Kind::Array(element) => element.labels_mut(),
            _ => self.parameters.iter_mut().find(|(name, _)| name == "allowed").map(|(_, labels)| labels),
        }
    }

    /// The scale, if this is Connect's [`DECIMAL`].
    pub(crate) fn decimal_scale(&self) -> Option<i32> {
        self.parameter("scale").filter(|_| self.name.as_deref() == Some(DECIMAL))?.parse().ok()
    }
}
