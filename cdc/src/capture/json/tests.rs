//! The JSON form of schemas and values, compared with the output of Kafka's JsonConverter.

use proptest::prelude::*;

use super::*;
use crate::capture::schema::{DECIMAL, Field};

fn encoded(schema: &Schema, with_schema: bool, decimals: DecimalFormat, value: &Value<'_>) -> String {
    let mut out = Vec::new();
    JsonEncoder::new(schema, with_schema, decimals).encode(value, &mut out);
    String::from_utf8(out).unwrap()
}

fn plain(kind: Kind, value: Value<'_>) -> String {
    encoded(&Schema::new(kind), false, DecimalFormat::Base64, &value)
}

#[test]
fn a_schema_has_its_members_in_the_converters_order() {
    let tags = Schema::new(Kind::Map(Box::new(Schema::new(Kind::Array(Box::new(Schema::new(Kind::Int16)))))));
    let id = Schema::logical(Kind::Int32, "n").with_doc("d").with_parameter("z", 1).with_parameter("a", 2);
    let fields = vec![Field::new("id", id.optional().with_default(Value::Int(0))), Field::new("tags", tags)];
    let value =
        Value::Struct(vec![Value::Null, Value::Map(vec![("k".into(), Value::Array(vec![1.into(), 2.into()]))])]);
    assert_eq!(
        encoded(&Schema::new(Kind::Struct(fields)).named("t.Key"), true, DecimalFormat::Base64, &value),
        concat!(
            r#"{"schema":{"type":"struct","fields":[{"type":"int32","optional":true,"name":"n","version":1,"doc":"d","#,
            r#""parameters":{"z":"1","a":"2"},"default":0,"field":"id"},{"type":"map","keys":{"type":"string","#,
            r#""optional":false},"values":{"type":"array","items":{"type":"int16","optional":false},"optional":false},"#,
            r#""optional":false,"field":"tags"}],"optional":false,"name":"t.Key"},"#,
            r#""payload":{"id":null,"tags":{"k":[1,2]}}}"#
        )
    );
}

#[test]
fn floats_are_written_as_java_writes_them() {
    for (number, expected) in [
        (-0.0, "-0.0"),
        (1.0, "1.0"),
        (0.001, "0.001"),
        (0.0001, "1.0E-4"),
        (9_999_999.0, "9999999.0"),
        (1e7, "1.0E7"),
        (-123_456_789.125, "-1.23456789125E8"),
        (2e23, "2.0E23"),
        (5e-324, "4.9E-324"),
        (f64::NAN, r#""NaN""#),
        (f64::NEG_INFINITY, r#""-Infinity""#),
    ] {
        assert_eq!(plain(Kind::Float64, Value::Float64(number)), expected);
    }
    for (number, expected) in [(0.1, "0.1"), (0.001, "0.001"), (f32::MAX, "3.4028235E38"), (1e-45, "1.4E-45")] {
        assert_eq!(plain(Kind::Float32, Value::Float32(number)), expected);
    }
}

#[test]
fn strings_are_escaped_as_jackson_escapes_them() {
    let text = "\"\\/\u{8}\u{c}\n\r\t\u{1f}\u{7f}é€😀";
    assert_eq!(plain(Kind::String, text.into()), "\"\\\"\\\\/\\b\\f\\n\\r\\t\\u001F\u{7f}é€\\uD83D\\uDE00\"");
}

#[test]
fn decimals_are_numbers_on_request() {
    for (unscaled, scale, expected) in
        [(150, 2, "1.50"), (-5, 3, "-0.005"), (7, 0, "7"), (1, 6, "0.000001"), (-12, 8, "-1.2E-7"), (0, 20, "0E-20")]
    {
        let schema = Schema::logical(Kind::Bytes, DECIMAL).with_parameter("scale", scale);
        let value = BigInt::from(unscaled).to_signed_bytes_be().into();
        assert_eq!(encoded(&schema, false, DecimalFormat::Numeric, &value), expected);
    }
    assert_eq!(encoded(&Schema::new(Kind::Bytes), false, DecimalFormat::Numeric, &vec![1].into()), r#""AQ==""#);
}

proptest! {
    #[test]
    fn strings_bytes_and_floats_read_back(text in "(?s).*", bytes: Vec<u8>, number: f64) {
        prop_assert_eq!(&serde_json::from_str::<String>(&plain(Kind::String, text.as_str().into())).unwrap(), &text);
        prop_assert_eq!(plain(Kind::Bytes, bytes.clone().into()), format!("\"{}\"", STANDARD.encode(bytes)));
        prop_assert_eq!(plain(Kind::Float64, Value::Float64(number)).parse::<f64>().unwrap().to_bits(), number.to_bits());
    }
}
