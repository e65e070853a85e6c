//! The type table. Expected values are those of Debezium 3.6, except where a test says that they differ.

use std::str::FromStr;

use bigdecimal::BigDecimal;
use proptest::prelude::*;

use super::*;
use crate::capture::json::{DecimalFormat, JsonEncoder, schema_text};
use crate::catalog::TypeDetails;

const TYPES: &str = "bool int2 int4 int8 float4 float8 numeric money bit varbit bytea text jsonb uuid point hstore vector \
    date time timetz timestamp timestamptz interval box mood price";
/// An array type's OID is this much more than its element's.
const ARRAY: u32 = 100;
const NUMERIC_10_2: i32 = (10 << 16) + 2 + 4;

const DOUBLES: &str = "decimal.handling.mode=double time.precision.mode=connect binary.handling.mode=base64 \
    hstore.handling.mode=map";
const STRINGS: &str = "decimal.handling.mode=string time.precision.mode=isostring binary.handling.mode=hex \
    interval.handling.mode=string";
const NANOS: &str = "time.precision.mode=nanoseconds binary.handling.mode=base64-url-safe money.fraction.digits=3";

fn type_id(name: &str) -> u32 {
    match name.strip_suffix("[]") {
        Some(element) => type_id(element) + ARRAY,
        None => TYPES.split(' ').position(|known| known == name).unwrap() as u32,
    }
}

fn catalog() -> TypeCatalog {
    let pair = |name: &str| {
        let kind = match name {
            "mood" => TypeKind::Enum { labels: vec!["sad".into(), "ok".into()] },
            "price" => TypeKind::Domain { base: type_id("numeric"), modifier: NUMERIC_10_2 },
            _ => TypeKind::Base,
        };
        let id = type_id(name);
        let array = TypeKind::Array { element: id, delimiter: if name == "box" { b';' } else { b',' } };
        [
            (id, TypeDetails { name: name.into(), kind }),
            (id + ARRAY, TypeDetails { name: format!("_{name}"), kind: array }),
        ]
    };
    TYPES.split(' ').flat_map(pair).collect()
}

/// A required column of a type such as `time(3)` or `text[]`, with the raw modifier in parentheses.
fn mapper(declared: &str, settings: &str, default: Option<&str>) -> ColumnMapper {
    let (name, modifier) = declared.trim_end_matches(')').split_once('(').unwrap_or((declared, "-1"));
    let (type_id, type_modifier) = (type_id(name), modifier.parse().unwrap());
    let mut options = SETTINGS.with_defaults(TypeOptions::default());
    for (name, value) in settings.split(' ').filter_map(|setting| setting.split_once('=')) {
        SETTINGS.find(name).unwrap().set(&mut options, value).unwrap();
    }
    let details = ColumnDetails { type_id, type_modifier, default: default.map(str::to_owned), ..Default::default() };
    ColumnMapper::new(&Column { name: "c".into(), type_id, type_modifier }, Some(&details), &catalog(), &options)
}

fn json(mapper: &ColumnMapper, value: &Value<'_>) -> String {
    let mut out = Vec::new();
    JsonEncoder::new(mapper.schema(), false, DecimalFormat::Base64).encode(value, &mut out);
    String::from_utf8(out).unwrap()
}

#[track_caller]
fn assert_converted(settings: &str, cases: &[(&str, &str, &str)]) {
    for (declared, text, expected) in cases {
        let mapper = mapper(declared, settings, None);
        assert_eq!(json(&mapper, &mapper.convert(text).unwrap()), *expected, "{declared} {text}");
    }
}

#[test]
fn scalars_have_debeziums_values() {
    let point = r#"{"x":1.5,"y":-2.0,"wkb":"AQEAAAAAAAAAAAD4PwAAAAAAAADA","srid":null}"#;
    assert_converted(
        "",
        &[
            ("bool", "t", "true"),
            ("int2", "-32768", "-32768"),
            ("int8", "9223372036854775807", "9223372036854775807"),
            ("float4", "1e+07", "1.0E7"),
            ("float8", "-Infinity", r#""-Infinity""#),
            ("bit(1)", "1", "true"),
            ("bit(10)", "0000000000", r#""""#),
            ("bit(10)", "1000000011", r#""AwI=""#),
            ("varbit", "110000000", r#""gAE=""#),
            ("bytea", r"\xfbff00fe41", r#""+/8A/kE=""#),
            ("point", "(1.5,-2)", point),
            ("vector", "[1,-0.5]", "[1.0,-0.5]"),
        ],
    );
    assert_converted(DOUBLES, &[("bytea", r"\xfbff00fe41", r#""+/8A/kE=""#)]);
    assert_converted(NANOS, &[("bytea", r"\xfbff00fe41", r#""-_8A_kE=""#)]);
    assert_converted(STRINGS, &[("bytea", r"\xfbff00fe41", r#""fbff00fe41""#)]);
}

#[test]
fn decimals_follow_their_mode() {
    assert_converted(
        "",
        &[
            ("price", "0.00", r#""AA==""#),
            ("price", "1.28", r#""AIA=""#),
            ("price", "-1.28", r#""gA==""#),
            ("numeric", "1.500", r#"{"scale":1,"value":"Dw=="}"#),
            ("numeric", "100", r#"{"scale":0,"value":"ZA=="}"#),
            ("money", "-$1,234.56", r#""/h3A""#),
            ("money", "-$92,233,720,368,547,758.08", r#""gAAAAAAAAAA=""#),
        ],
    );
    assert_converted(DOUBLES, &[("price", "NaN", r#""NaN""#), ("money", "$1,234.50", "1234.5")]);
    assert_converted(
        STRINGS,
        &[("numeric", "1.500", r#""1.500""#), ("numeric", "-Infinity", r#""NEGATIVE_INFINITY""#)],
    );
}

#[test]
fn a_negative_scale_gives_whole_numbers_unlike_debezium() {
    let mapper = mapper(&format!("numeric({})", (5 << 16) + (-2 & 0x7FF) + 4), "", None);
    assert_eq!(mapper.schema().decimal_scale(), Some(0));
    assert_eq!(mapper.schema().parameter("connect.decimal.precision"), Some("7"));
    assert_eq!(mapper.convert("12300"), Ok(12300_i16.to_be_bytes().to_vec().into()));
}

#[test]
fn money_is_read_in_any_locale() {
    assert_converted(
        STRINGS,
        &[
            ("money", "$0.00", r#""0.00""#),
            ("money", "-1.234,56 €", r#""-1234.56""#),
            ("money", "(1\u{202f}234,56 kr.)", r#""-1234.56""#),
            ("money", "￥1,234", r#""1234""#),
        ],
    );
    assert_converted("decimal.handling.mode=string money.fraction.digits=0", &[("money", "$ 1.234", r#""1234""#)]);
    assert_converted(NANOS, &[("money", "1,234 DT", r#""BNI=""#), ("money", "$0.01", r#""Cg==""#)]);
}

#[test]
fn times_are_numbers_by_default() {
    assert_converted(
        "",
        &[
            ("date", "1582-10-10", "-141432"),
            ("date", "0044-03-15 BC", "-735160"),
            ("date", "5874897-12-31", "2145042905"),
            ("time", "24:00:00", "86400000000"),
            ("time(3)", "12:34:56.789", "45296789"),
            ("timetz", "01:02:03.45+05:30", r#""19:32:03.45Z""#),
            ("timestamp", "0044-03-15 12:00:00 BC", "-63517780800000000"),
            ("timestamp", "infinity", "9223372036825200000"),
            ("timestamp(3)", "-infinity", "-9223372036832400"),
            ("timestamptz", "2024-02-29 01:02:03.45+05:30", r#""2024-02-28T19:32:03.450000Z""#),
            ("timestamptz", "0044-03-15 12:00:00+00 BC", r#""-0043-03-15T12:00:00.000000Z""#),
            ("timestamptz(0)", "10000-01-01 00:00:00+00", r#""+10000-01-01T00:00:00Z""#),
            ("timestamptz", "infinity", r#""infinity""#),
            ("interval", "1 year 2 mons 3 days 04:05:06.78", "37091106780000"),
            ("interval", "-1 years -2 mons +3 days -04:05:06.000001", "-36572706000001"),
        ],
    );
}

#[test]
fn times_follow_their_mode() {
    assert_converted(DOUBLES, &[("timestamp", "1969-12-31 23:59:59.999999", "-1"), ("time", "00:00:01.0019", "1001")]);
    assert_converted(NANOS, &[("time(0)", "00:00:01", "1000000000"), ("timestamp", "infinity", "9223372036854775807")]);
    assert_converted(
        "time.precision.mode=adaptive_time_microseconds",
        &[("time(0)", "00:00:01", "1000000"), ("timestamp(0)", "1970-01-01 00:00:01", "1000")],
    );
    assert_converted(
        STRINGS,
        &[
            ("date", "4713-01-01 BC", r#""-4712-01-01Z""#),
            ("time", "12:34:56.5", r#""12:34:56.5Z""#),
            ("timestamp", "-infinity", r#""-290308-12-21T19:59:27.6Z""#),
            ("interval", "-1 days +100:00:00", r#""P0Y0M-1DT100H0M0S""#),
            ("interval", "-00:00:00.5", r#""P0Y0M0DT0H0M-0.5S""#),
        ],
    );
}

#[test]
fn times_that_debezium_wraps_or_rounds_are_exact() {
    assert_converted(
        "",
        &[
            ("date", "infinity", "2147483647"),
            ("date", "-infinity", "-2147483648"),
            ("timetz", "24:00:00+00", r#""24:00:00Z""#),
            ("timetz", "12:00:00+05:30:15", r#""06:29:45Z""#),
            ("interval", "00:00:01.000001", "1000001"),
        ],
    );
    assert_converted(STRINGS, &[("time", "24:00:00", r#""24:00:00Z""#), ("date", "infinity", r#""infinity""#)]);
}

#[test]
fn arrays_and_hstore_are_unquoted() {
    let hstore = r#""b"=>NULL, "z"=>"NULL", "aa"=>"", "k \"q\""=>"v\\é""#;
    assert_converted(
        DOUBLES,
        &[
            ("int4[]", "{}", "[]"),
            ("int4[]", "[0:1]={1,NULL}", "[1,null]"),
            (
                "text[]",
                r#"{"{g}","",NULL,"NULL","b,c","d\"e\\f",x=y}"#,
                r#"["{g}","",null,"NULL","b,c","d\"e\\f","x=y"]"#,
            ),
            ("box[]", "{(1,1),(0,0);(2,2),(1,1)}", r#"["(1,1),(0,0)","(2,2),(1,1)"]"#),
            ("bytea[]", r#"{"\\x01ff",NULL}"#, r#"["Af8=",null]"#),
            ("hstore", hstore, r#"{"aa":"","b":null,"z":"NULL","k \"q\"":"v\\é"}"#),
        ],
    );
    assert_converted("", &[("hstore[]", r#"{"\"a\"=>\"😀\"",""}"#, r#"["{\"a\":\"\uD83D\uDE00\"}","{}"]"#)]);
}

#[test]
fn a_value_that_does_not_fit_is_an_error_with_a_fix() {
    let long_array = format!("{{{}1}}", "1,".repeat(50_000));
    for (declared, settings, text, expected) in [
        ("price", "", "NaN", "set decimal.handling.mode to string or double"),
        ("numeric[]", "", "{Infinity}", "set decimal.handling.mode to string or double"),
        ("numeric", DOUBLES, &"9".repeat(400), "set decimal.handling.mode=string"),
        ("timestamp", "", "294276-12-31 23:59:59", "set time.precision.mode=isostring"),
        ("timestamp", NANOS, "2263-01-01 00:00:00", "set time.precision.mode=isostring"),
        ("interval", "", "178000000 years", "set interval.handling.mode=string"),
        ("interval", "", "-infinity", "set interval.handling.mode=string"),
        ("int4[]", "", "[0:0][1:1]={{1}}", "more than one dimension"),
        ("mood[]", "", "{ok,NULL}", "a NULL element"),
        ("numeric[]", "", &long_array, "more than 50000 elements"),
    ] {
        let message = mapper(declared, settings, None).convert(text).unwrap_err().to_string();
        assert!(message.starts_with(&format!("column \"c\" of type {declared} ")), "{message}");
        assert!(message.contains(expected), "{message}");
        assert!(text == "NaN" || !message.contains(text), "{message}");
    }
}

#[test]
fn schemas_name_their_logical_types() {
    let decimal = r#""name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2""#;
    for (declared, settings, expected) in [
        ("price", "", &*format!(r#"{decimal},"connect.decimal.precision":"10"}}"#)),
        ("money", "", &format!("{decimal}}}")),
        ("varbit", "", r#""io.debezium.data.Bits","version":1,"parameters":{"length":"2147483647"}"#),
        (
            "mood[]",
            "",
            r#""optional":false,"name":"io.debezium.data.Enum","version":1,"parameters":{"allowed":"sad,ok"}"#,
        ),
        ("time[](3)", "", r#""items":{"type":"int32","optional":true,"name":"io.debezium.time.Time""#),
        ("timestamp", DOUBLES, r#""int64","optional":false,"name":"org.apache.kafka.connect.data.Timestamp""#),
        ("timestamptz", DOUBLES, r#""string","optional":false,"name":"io.debezium.time.ZonedTimestamp""#),
    ] {
        let text = schema_text(mapper(declared, settings, None).schema(), DecimalFormat::Base64);
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn defaults_follow_debeziums_rules() {
    for (declared, settings, expression, expected) in [
        ("int4", "", "nextval('t_id_seq'::regclass)", Some("0")),
        ("int2", "", "'-1'::integer", Some("-1")),
        ("int2", "", "100000", None),
        ("int4", "", "(1 + 2)", None),
        ("bool", "", "true", Some("true")),
        ("text", "", "'it''s'::text", Some(r#""it""#)),
        ("text", "", "CURRENT_USER", Some(r#""CURRENT_USER""#)),
        ("text", "", "NULL::text", None),
        ("uuid", "", "gen_random_uuid()", Some(r#""00000000-0000-0000-0000-000000000000""#)),
        ("timestamptz", "", "now()", Some(r#""1970-01-01T00:00:00.000000Z""#)),
        ("timestamp", "", "(now() AT TIME ZONE 'utc'::text)", Some("0")),
        ("date", "", "CURRENT_DATE", Some("0")),
        ("mood", "", "'ok'::mood", Some(r#""ok""#)),
        (&format!("numeric({NUMERIC_10_2})"), STRINGS, "1.5", Some(r#""1.50""#)),
        (&format!("numeric({NUMERIC_10_2})"), "", "1.555", None),
        ("numeric", "", "1.5", None),
        ("price", "", "1.5", None),
        ("int4[]", "", "'{1}'::integer[]", None),
    ] {
        let mapper = mapper(declared, settings, Some(expression));
        let default = mapper.schema().default.as_ref();
        assert_eq!(default.map(|value| json(&mapper, value)).as_deref(), expected, "{declared} {expression}");
        assert!(default.is_none_or(|value| *value == mapper.zero()));
    }
}

#[test]
fn required_columns_have_zeros_and_placeholders() {
    let placeholder = b"__debezium_unavailable_value";
    for (declared, zero) in [
        ("numeric", r#"{"scale":0,"value":"AA=="}"#),
        ("timestamptz", r#""1970-01-01T00:00:00Z""#),
        ("hstore", r#""{}""#),
    ] {
        let mapper = mapper(declared, "", None);
        assert_eq!(json(&mapper, &mapper.zero()), zero);
    }
    for (declared, placeholder, expected) in [
        ("jsonb", &b"?!"[..], r#""?!""#),
        ("bytea", b"?!", r#""PyE=""#),
        ("hstore", b"?!", r#""{\"?!\":\"?!\"}""#),
        ("text[]", b"?!", r#"["?!"]"#),
        ("int8[]", b"?!", "[63,33]"),
        ("vector", b"?!", "[63.0,33.0]"),
        ("uuid[]", placeholder, r#"["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]"#),
    ] {
        let mapper = mapper(declared, "", None);
        assert_eq!(json(&mapper, &mapper.unavailable(placeholder)), expected);
    }
}

#[test]
fn a_column_keeps_its_schema_when_the_catalog_has_a_newer_type() {
    let column = Column { name: "c".into(), type_id: type_id("int4"), type_modifier: -1 };
    let newer =
        ColumnDetails { type_id: type_id("int8"), type_modifier: -1, default: Some("1".into()), ..Default::default() };
    let mapper = ColumnMapper::new(&column, Some(&newer), &catalog(), &TypeOptions::default());
    assert_eq!(*mapper.schema(), Schema::new(Kind::Int32).with_default(Value::Int(1)));
    let mapper = ColumnMapper::new(&column, None, &catalog(), &TypeOptions::default());
    assert_eq!(*mapper.schema(), Schema::new(Kind::Int32).optional());
    assert_eq!(mapper.zero(), Value::Null);
}

/// Whether `value` is an instance of `schema`, which both encoders rely on.
fn fits(value: &Value<'_>, schema: &Schema) -> bool {
    match (value, &schema.kind) {
        (Value::Null, _) => schema.is_optional,
        (Value::Int(number), Kind::Int16) => i16::try_from(*number).is_ok(),
        (Value::Int(number), Kind::Int32) => i32::try_from(*number).is_ok(),
        (Value::Array(items), Kind::Array(element)) => items.iter().all(|item| fits(item, element)),
        (Value::Map(entries), Kind::Map(element)) => entries.iter().all(|(_, item)| fits(item, element)),
        (Value::Struct(values), Kind::Struct(fields)) => {
            values.len() == fields.len() && values.iter().zip(fields).all(|(value, field)| fits(value, &field.schema))
        }
        (Value::Boolean(_), Kind::Boolean)
        | (Value::Int(_), Kind::Int64)
        | (Value::Float32(_), Kind::Float32)
        | (Value::Float64(_), Kind::Float64)
        | (Value::String(_), Kind::String)
        | (Value::Bytes(_), Kind::Bytes) => true,
        _ => false,
    }
}

/// Text that is close enough to some type's output to get past the first check.
fn nearly_valid_text() -> impl Strategy<Value = String> {
    prop_oneof![
        r#"[{\[("]?([-+.,:;=> "\\{}()'é😀$]|[0-9]{1,12}|NULL|NaN|infinity|\\x){0,12}[}\])"]?"#,
        "([0-9]{1,11}-[01][0-9]-[0-3][0-9] )?[0-2][0-9]:[0-6][0-9]:[0-6][0-9](\\.[0-9]{0,7})?([-+][0-9]{2})?( BC)?",
        "([-+]?[0-9]{1,10} (years|mons|days) ){0,3}[-+]?[0-9]{1,10}:[0-9]{1,10}:[0-9]{1,10}(\\.[0-9]{1,7})?",
        "-?[0-9]{1,45}(\\.[0-9]{0,4})?",
    ]
}

#[test]
fn any_text_gives_an_error_or_a_value_of_the_schema() {
    let names = TYPES.split(' ').flat_map(|name| [name.to_owned(), format!("{name}(4)"), format!("{name}[]")]);
    let mappers: Vec<ColumnMapper> =
        names.flat_map(|name| ["", DOUBLES, STRINGS, NANOS].map(|settings| mapper(&name, settings, None))).collect();
    for mapper in &mappers {
        assert!(fits(&mapper.zero(), mapper.schema()), "{mapper:?}");
        assert!(fits(&mapper.unavailable(b"\xff"), mapper.schema()), "{mapper:?}");
    }
    let types = catalog();
    proptest!(|(text in nearly_valid_text())| {
        for mapper in &mappers {
            let declared = types.get(type_id(&mapper.type_name)).unwrap();
            for value in mapper.convert(&text).ok().into_iter().chain(defaults::derive(&text, declared, &mapper.codec)) {
                prop_assert!(fits(&value, mapper.schema()), "{:?} in {:?}", value, mapper);
            }
        }
    });
}

proptest! {
    #[test]
    fn a_precise_decimal_is_the_unscaled_number(text in "-?[0-9]{1,45}\\.[0-9]{2}") {
        let (unscaled, _) = BigDecimal::from_str(&text).unwrap().into_bigint_and_scale();
        prop_assert_eq!(mapper("price", "", None).convert(&text), Ok(unscaled.to_signed_bytes_be().into()));
    }

    #[test]
    fn a_zoned_timestamp_is_the_same_instant(micros in -62_000_000_000_000_000_i64..250_000_000_000_000_000) {
        let instant = jiff::Timestamp::from_microsecond(micros).unwrap();
        let text = format!("{}+05:30", jiff::tz::Offset::from_seconds(19_800).unwrap().to_datetime(instant));
        let text = text.replace('T', " ");
        prop_assert_eq!(mapper("timestamptz", "", None).convert(&text), Ok(format!("{instant:.6}").into()));
    }

    #[test]
    fn quoted_elements_read_back(items in prop::collection::vec(r#"[a"\\,{} é]{0,6}"#, 0..5)) {
        let quoted: Vec<String> = items.iter().map(|item| format!("{item:?}")).collect();
        let text = format!("{{{}}}", quoted.join(","));
        let expected = Value::Array(items.iter().map(|item| item.as_str().into()).collect());
        prop_assert_eq!(mapper("text[]", "", None).convert(&text), Ok(expected));
    }
}
