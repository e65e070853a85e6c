//! Avro schemas and data, checked against the output of Confluent's `AvroData` with Avro 1.12.

use super::*;
use crate::capture::schema::{DECIMAL, Field};

/// The converter's text for [`envelope`], with line breaks added.
const SCHEMA_TEXT: &str = r#"
{"type":"record","name":"Envelope","namespace":"shop.public.items","fields":[
{"name":"before","type":["null",{"type":"record","name":"Value","fields":[
{"name":"id","type":{"type":"int","connect.default":0},"default":0},
{"name":"small","type":["null",{"type":"int","connect.type":"int16"}],"default":null},
{"name":"flag","type":[{"type":"boolean","connect.default":true},"null"],"default":true},
{"name":"ratio","type":[{"type":"float","connect.default":1.1},"null"],"default":1.1},
{"name":"size","type":"double"},
{"name":"note","type":[{"type":"string","connect.default":"é\""},"null"],"default":"é\""},
{"name":"price","type":[{"type":"bytes","scale":2,"precision":10,"connect.version":1,"connect.parameters":{"scale":"2","connect.decimal.precision":"10"},"connect.default":"\u0000È","connect.name":"org.apache.kafka.connect.data.Decimal","logicalType":"decimal"},"null"],"default":"\u0000È"},
{"name":"money","type":{"type":"bytes","scale":2,"precision":64,"connect.version":1,"connect.parameters":{"scale":"2"},"connect.name":"org.apache.kafka.connect.data.Decimal","logicalType":"decimal"}},
{"name":"day","type":{"type":"int","connect.version":1,"connect.name":"org.apache.kafka.connect.data.Date","logicalType":"date"}},
{"name":"time","type":{"type":"int","connect.version":1,"connect.name":"org.apache.kafka.connect.data.Time","logicalType":"time-millis"}},
{"name":"at","type":{"type":"long","connect.version":1,"connect.name":"org.apache.kafka.connect.data.Timestamp","logicalType":"timestamp-millis"}},
{"name":"free","type":["null",{"type":"record","name":"VariableScaleDecimal","namespace":"io.debezium.data","fields":[
{"name":"scale","type":"int"},
{"name":"value","type":"bytes"}],"connect.doc":"Variable scaled decimal","connect.version":1,"connect.name":"io.debezium.data.VariableScaleDecimal"}],"default":null},
{"name":"frees","type":["null",{"type":"array","items":["null","io.debezium.data.VariableScaleDecimal"]}],"default":null},
{"name":"tags","type":{"type":"map","values":["null","string"]}}],"connect.name":"shop.public.items.Value"}],"default":null},
{"name":"after","type":["null","Value"],"default":null}],"connect.version":2,"connect.name":"shop.public.items.Envelope"}"#;

fn logical(kind: Kind, name: &str) -> Schema {
    Schema::logical(kind, &format!("org.apache.kafka.connect.data.{name}"))
}

fn envelope() -> Schema {
    let optional = |kind| Schema::new(kind).optional();
    let money = Schema::logical(Kind::Bytes, DECIMAL).with_parameter("scale", 2);
    let price = money.clone().with_parameter("connect.decimal.precision", 10).with_default(vec![0, 200].into());
    let parts = vec![Field::new("scale", Schema::new(Kind::Int32)), Field::new("value", Schema::new(Kind::Bytes))];
    let free = Schema::logical(Kind::Struct(parts), "io.debezium.data.VariableScaleDecimal");
    let free = free.with_doc("Variable scaled decimal").optional();
    let columns = [
        ("id", Schema::new(Kind::Int32).with_default(Value::Int(0))),
        ("small", optional(Kind::Int16)),
        ("flag", optional(Kind::Boolean).with_default(Value::Boolean(true))),
        ("ratio", optional(Kind::Float32).with_default(Value::Float32(1.1))),
        ("size", Schema::new(Kind::Float64)),
        ("note", optional(Kind::String).with_default("é\"".into())),
        ("price", price.optional()),
        ("money", money),
        ("day", logical(Kind::Int32, "Date")),
        ("time", logical(Kind::Int32, "Time")),
        ("at", logical(Kind::Int64, "Timestamp")),
        ("free", free.clone()),
        ("frees", optional(Kind::Array(Box::new(free)))),
        ("tags", Schema::new(Kind::Map(Box::new(optional(Kind::String))))),
    ];
    let columns = columns.into_iter().map(|(name, schema)| Field::new(name, schema)).collect();
    let row = optional(Kind::Struct(columns)).named("shop.public.items.Value");
    let images = vec![Field::new("before", row.clone()), Field::new("after", row)];
    Schema::new(Kind::Struct(images)).named("shop.public.items.Envelope").with_version(2)
}

fn encoded(schema: &Schema, value: &Value<'_>) -> Result<String, MismatchError> {
    let mut bytes = Vec::new();
    AvroEncoder::new(schema).encode_datum(value, &mut bytes)?;
    Ok(hex::encode(bytes))
}

#[test]
fn the_schema_text_is_the_converters() {
    assert_eq!(schema_text(&envelope()).unwrap(), SCHEMA_TEXT.replace('\n', ""));
}

#[test]
fn the_datum_is_the_converters() {
    let decimal = |scale, unscaled| Value::Struct(vec![Value::Int(scale), vec![unscaled].into()]);
    let after = Value::Struct(vec![
        Value::Int(-3),
        Value::Int(300),
        Value::Null,
        Value::Float32(0.5),
        Value::Float64(-2.0),
        "né".into(),
        vec![0xff].into(),
        vec![1, 0].into(),
        Value::Int(19_000),
        Value::Int(1000),
        Value::Int(-1),
        decimal(1, 15),
        Value::Array(vec![Value::Null, decimal(0, 1)]),
        Value::Map(vec![("a".into(), Value::Null)]),
    ]);
    let expected =
        "00020502d80402000000003f00000000000000c000066ec3a90002ff040100f0a802d00f010202020f02040002000201000202610000";
    assert_eq!(encoded(&envelope(), &Value::Struct(vec![Value::Null, after])).unwrap(), expected);
}

#[test]
fn the_avro_library_reads_extreme_numbers_and_empty_collections() {
    use apache_avro::types::Value as Decoded;

    let schema = Schema::new(Kind::Array(Box::new(Schema::new(Kind::Int64))));
    let theirs = apache_avro::Schema::parse_str(&schema_text(&schema).unwrap()).unwrap();
    let reader = apache_avro::reader::datum::GenericDatumReader::builder(&theirs).build().unwrap();
    let powers = (0..63).flat_map(|bits| [(1_i64 << bits) - 1, 1 << bits, -(1 << bits), -(1 << bits) - 1]);
    for numbers in [Vec::new(), powers.chain([i64::MIN, i64::MAX]).collect()] {
        let mut bytes = Vec::new();
        let array = Value::Array(numbers.iter().copied().map(Value::Int).collect());
        AvroEncoder::new(&schema).encode_datum(&array, &mut bytes).unwrap();
        let mut rest = &bytes[..];
        assert_eq!(
            reader.read_value(&mut rest).unwrap(),
            Decoded::Array(numbers.into_iter().map(Decoded::Long).collect())
        );
        assert!(rest.is_empty());
    }
}

#[test]
fn a_default_that_json_cannot_hold_is_omitted_from_text_and_encoding_alike() {
    let schema = Schema::new(Kind::Float64).optional().with_default(Value::Float64(f64::NAN));
    assert_eq!(schema_text(&schema).unwrap(), r#"["null","double"]"#);
    assert_eq!(encoded(&schema, &Value::Null).unwrap(), "00");
}

#[test]
fn a_value_that_does_not_match_its_schema_is_an_error() {
    let pair = Kind::Struct(["a", "b"].map(|name| Field::new(name, Schema::new(Kind::Int32))).into());
    for (kind, value) in [
        (Kind::String, Value::Null),
        (Kind::Int32, Value::Int(1 << 31)),
        (Kind::Bytes, "text".into()),
        (pair, Value::Struct(vec![Value::Int(1)])),
    ] {
        assert_eq!(encoded(&Schema::new(kind), &value), Err(MismatchError), "{value:?}");
    }
}

#[test]
fn an_invalid_name_is_refused_with_the_option_that_adjusts_it() {
    let text = |record: &str, field: &str| {
        schema_text(&Schema::new(Kind::Struct(vec![Field::new(field, Schema::new(Kind::Int32))])).named(record))
    };
    assert!(text("shop.Key", "größe").is_ok());
    assert!(text("shop.1st.Key", "id").unwrap().contains(r#""namespace":"shop._1st""#));
    for (record, field, option) in [
        ("my-shop.Key", "id", "schema.name.adjustment.mode"),
        ("shop.Key", "unit price", "field.name.adjustment.mode"),
        ("shop.Key", "2fa", "field.name.adjustment.mode"),
    ] {
        let message = text(record, field).unwrap_err().to_string();
        assert!(message.contains(option), "{message}");
    }
}
