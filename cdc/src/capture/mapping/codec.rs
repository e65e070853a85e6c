//! The type table: for each PostgreSQL type and mode, its schema and the conversion of its text.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

use super::decimal::Decimal;
use super::options::TypeOptions;
use super::temporal::Temporal;
use super::{Problem, collections};
use crate::capture::schema::{Field, Kind, Schema};
use crate::capture::value::Value;
use crate::catalog::{TypeCatalog, TypeKind};
use crate::router::value::{BinaryMode, bytea};

pub(super) const UUID: &str = "io.debezium.data.Uuid";
pub(super) const JSON: &str = "io.debezium.data.Json";

/// The conversion of one type's text under the connector's modes.
#[derive(Debug, Clone)]
pub(super) enum Codec {
    Text,
    Boolean,
    /// An integer of this many bits.
    Integer(u32),
    Float32,
    Float64,
    Bits,
    Binary(BinaryMode),
    Point,
    Decimal(Decimal),
    Temporal(Temporal),
    Hstore {
        is_map: bool,
    },
    /// A vector of the pgvector extension.
    Vector(Box<Codec>),
    Array {
        element: Box<Codec>,
        delimiter: u8,
        allows_null: bool,
    },
}

/// The codec and the required schema of a type. A type without a mapping keeps PostgreSQL's text.
pub(super) fn resolve(id: u32, modifier: i32, types: &TypeCatalog, options: &TypeOptions) -> (Codec, Schema) {
    let text = || (Codec::Text, Schema::new(Kind::String));
    let Some(details) = types.get(id) else { return text() };
    match &details.kind {
        TypeKind::Base => resolve_base(&details.name, modifier, options).unwrap_or_else(text),
        TypeKind::Enum { labels } => {
            let schema = Schema::logical(Kind::String, "io.debezium.data.Enum");
            (Codec::Text, schema.with_parameter("allowed", labels.join(",")))
        }
        TypeKind::Domain { base, modifier } => resolve(*base, *modifier, types, options),
        TypeKind::Array { element, delimiter } => {
            let (codec, mut schema) = resolve(*element, modifier, types, options);
            // Debezium declares the elements of enum arrays, and only those, as required.
            let allows_null = !types.get(*element).is_some_and(|found| matches!(found.kind, TypeKind::Enum { .. }));
            schema.is_optional = allows_null;
            let codec = Codec::Array { element: Box::new(codec), delimiter: *delimiter, allows_null };
            (codec, Schema::new(Kind::Array(Box::new(schema))))
        }
        TypeKind::Range | TypeKind::Other => text(),
    }
}

pub(super) fn resolve_base(name: &str, modifier: i32, options: &TypeOptions) -> Option<(Codec, Schema)> {
    let text = |name| (Codec::Text, Schema::logical(Kind::String, name));
    let decimal = |(decimal, schema)| (Codec::Decimal(decimal), schema);
    let vector = |element, kind, name| {
        (Codec::Vector(Box::new(element)), Schema::logical(Kind::Array(Box::new(Schema::new(kind))), name))
    };
    Some(match name {
        "bool" => (Codec::Boolean, Schema::new(Kind::Boolean)),
        "int2" => (Codec::Integer(16), Schema::new(Kind::Int16)),
        "int4" => (Codec::Integer(32), Schema::new(Kind::Int32)),
        "int8" | "oid" => (Codec::Integer(64), Schema::new(Kind::Int64)),
        "float4" => (Codec::Float32, Schema::new(Kind::Float32)),
        "float8" => (Codec::Float64, Schema::new(Kind::Float64)),
        "numeric" => decimal(Decimal::numeric(modifier, options)),
        "money" => decimal(Decimal::money(options)),
        "bit" | "varbit" if modifier == 1 => (Codec::Boolean, Schema::new(Kind::Boolean)),
        "bit" | "varbit" => {
            let length = if modifier < 0 { i32::MAX } else { modifier };
            (Codec::Bits, Schema::logical(Kind::Bytes, "io.debezium.data.Bits").with_parameter("length", length))
        }
        "bytea" if options.binary == BinaryMode::Bytes => (Codec::Binary(options.binary), Schema::new(Kind::Bytes)),
        "bytea" => (Codec::Binary(options.binary), Schema::new(Kind::String)),
        "json" | "jsonb" => text(JSON),
        "uuid" => text(UUID),
        "xml" => text("io.debezium.data.Xml"),
        "ltree" => text("io.debezium.data.Ltree"),
        "tsvector" => text("io.debezium.data.Tsvector"),
        "point" => (Codec::Point, point_schema()),
        "hstore" if options.is_hstore_map => {
            (Codec::Hstore { is_map: true }, Schema::new(Kind::Map(Box::new(Schema::new(Kind::String).optional()))))
        }
        "hstore" => (Codec::Hstore { is_map: false }, Schema::logical(Kind::String, JSON)),
        "vector" => vector(Codec::Float64, Kind::Float64, "io.debezium.data.DoubleVector"),
        "halfvec" => vector(Codec::Float32, Kind::Float32, "io.debezium.data.FloatVector"),
        _ => Temporal::resolve(name, modifier, options).map(|(codec, schema)| (Codec::Temporal(codec), schema))?,
    })
}

impl Codec {
    pub(super) fn convert<'a>(&self, text: &'a str) -> Result<Value<'a>, Problem> {
        match self {
            Codec::Text => Ok(text.into()),
            Codec::Boolean => match text {
                "t" | "1" => Ok(Value::Boolean(true)),
                // A `varbit(1)` can be empty.
                "f" | "0" | "" => Ok(Value::Boolean(false)),
                _ => Err(Problem::Malformed),
            },
            Codec::Integer(bits) => match parse::<i64>(text)? {
                number if matches!(number >> (bits - 1), 0 | -1) => Ok(Value::Int(number)),
                _ => Err(Problem::Malformed),
            },
            Codec::Float32 => parse(text).map(Value::Float32),
            Codec::Float64 => parse(text).map(Value::Float64),
            Codec::Bits => bits(text).ok_or(Problem::Malformed),
            Codec::Binary(mode) => binary(text, *mode).ok_or(Problem::Malformed),
            Codec::Point => {
                let (x, y) = enclosed(text, '(', ')')?.split_once(',').ok_or(Problem::Malformed)?;
                Ok(point(parse(x)?, parse(y)?))
            }
            Codec::Decimal(decimal) => decimal.convert(text),
            Codec::Temporal(temporal) => temporal.convert(text),
            Codec::Hstore { is_map } => collections::hstore(text, *is_map),
            Codec::Vector(element) => collections::elements(enclosed(text, '[', ']')?, element, b',', false),
            Codec::Array { element, delimiter, allows_null } => {
                // Lower bounds other than 1 are printed first, as in `[0:1]={a,b}`. A Connect array has none.
                let text =
                    if text.starts_with('[') { text.split_once('=').map_or(text, |split| split.1) } else { text };
                collections::elements(enclosed(text, '{', '}')?, element, *delimiter, *allows_null)
            }
        }
    }

    /// The value that Debezium gives a required field for which it has neither a value nor a default.
    pub(super) fn zero(&self) -> Value<'static> {
        match self {
            Codec::Text => "".into(),
            Codec::Boolean => Value::Boolean(false),
            Codec::Integer(_) => Value::Int(0),
            Codec::Float32 => Value::Float32(0.0),
            Codec::Float64 => Value::Float64(0.0),
            Codec::Bits | Codec::Binary(BinaryMode::Bytes) => Vec::new().into(),
            Codec::Binary(_) => "".into(),
            Codec::Point => point(0.0, 0.0),
            Codec::Decimal(decimal) => decimal.zero(),
            Codec::Temporal(temporal) => temporal.zero(),
            Codec::Hstore { is_map } => collections::hstore_value(Vec::new(), *is_map),
            Codec::Vector(_) | Codec::Array { .. } => Value::Array(Vec::new()),
        }
    }
}

fn parse<T: FromStr>(text: &str) -> Result<T, Problem> {
    text.parse().map_err(|_| Problem::Malformed)
}

fn enclosed(text: &str, open: char, close: char) -> Result<&str, Problem> {
    text.strip_prefix(open).and_then(|rest| rest.strip_suffix(close)).ok_or(Problem::Malformed)
}

/// The bits as a little-endian number without leading zeros, like Java's `BitSet`.
fn bits(text: &str) -> Option<Value<'static>> {
    let byte = |digits: &[u8]| {
        digits.iter().try_fold(0, |byte: u8, digit| matches!(digit, b'0' | b'1').then(|| byte << 1 | digit & 1))
    };
    text.trim_start_matches('0').as_bytes().rchunks(8).map(byte).collect::<Option<Vec<u8>>>().map(Value::from)
}

fn binary(text: &str, mode: BinaryMode) -> Option<Value<'_>> {
    let bytes = || bytea(text.as_bytes());
    Some(match mode {
        BinaryMode::Bytes => Vec::from(bytes()?).into(),
        BinaryMode::Base64 => STANDARD.encode(bytes()?).into(),
        BinaryMode::Base64UrlSafe => URL_SAFE.encode(bytes()?).into(),
        BinaryMode::Hex => text.strip_prefix("\\x")?.into(),
    })
}

fn point_schema() -> Schema {
    let fields = vec![
        Field::new("x", Schema::new(Kind::Float64)),
        Field::new("y", Schema::new(Kind::Float64)),
        Field::new("wkb", Schema::new(Kind::Bytes).optional()),
        Field::new("srid", Schema::new(Kind::Int32).optional()),
    ];
    Schema::logical(Kind::Struct(fields), "io.debezium.data.geometry.Point").with_doc("Geometry (POINT)")
}

fn point(x: f64, y: f64) -> Value<'static> {
    /// Well-known binary: little-endian, geometry type 1.
    const HEADER: &[u8] = &[1, 1, 0, 0, 0];
    let wkb = [HEADER, &x.to_le_bytes(), &y.to_le_bytes()].concat();
    Value::Struct(vec![Value::Float64(x), Value::Float64(y), wkb.into(), Value::Null])
}
