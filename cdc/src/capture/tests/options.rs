//! Options, and the names that they give.

use super::*;
use crate::capture::names::Adjustment;

#[test]
fn the_preset_yields_to_explicit_options_in_any_order() {
    let total = |settings: [(&str, &str); 2]| {
        let mut options = CaptureOptions::default();
        settings.into_iter().for_each(|(name, value)| assert_eq!(options.set(name, value), Some(Ok(()))));
        let orders = table("id:int4! total:numeric");
        value(&Fixture::lagging(&options, &orders, &orders).unwrap().insert("1|1.5"))["after"]["total"].take()
    };
    let (preset, mode) = (("preset", "readable"), ("decimal.handling.mode", "double"));
    assert_eq!([total([preset, mode]), total([mode, preset])], [1.5, 1.5]);
    assert_eq!(total([preset, preset]), "1.5");
}

#[test]
fn invalid_values_are_refused_by_name_and_never_show_a_salt() {
    let mut options = options("column.mask.hash.v2.SHA-256.with.salt.pepper=a.b.c");
    assert!(!format!("{options:?}").contains("pepper"));
    assert_eq!(options.set("slot.name", "x"), None);
    for (name, value) in [
        ("value.format", "protobuf"),
        ("topic.prefix", "a b"),
        ("skipped.operations", "c,r"),
        ("column.exclude.list", "a)(b"),
        ("message.key.columns", "public.customers"),
        ("add.fields", "source.op"),
        ("unavailable.value.placeholder", "hex:abc"),
        ("column.mask.with.many.chars", "a.b.c"),
        ("column.mask.hash.SHA-256.with.salt.pepper", "a.b.c"),
        ("column.mask.hash.v2.MD2.with.salt.pepper", "a.b.c"),
        ("column.mask.hash.v2.MD5.salt.pepper", "a.b.c"),
        ("column.mask.hash.v2.MD5.with.salt.pepper", "("),
    ] {
        let error = options.set(name, value).unwrap().unwrap_err().to_string();
        assert!(error.starts_with(&*CaptureOptions::redacted_key(name)) && !error.contains("pepper"), "{error}");
    }
}

#[test]
fn contradictions_are_reported() {
    assert_eq!(options("").problems(), []);
    for settings in [
        "column.include.list=a column.exclude.list=b",
        "add.fields=op",
        "flatten=true add.headers=id add.headers.prefix=",
        "heartbeat.action.query=select",
        "key.format=avro",
    ] {
        assert_eq!(options(settings).problems().len(), 1, "{settings}");
    }
}

#[test]
fn names_are_adjusted_as_debezium_adjusts_them() {
    let named = |name: &str| CapturedTable {
        name: crate::postgres::TableName { schema: "Odd-Schema".into(), name: name.into() },
        ..table(CUSTOMERS)
    };
    assert_eq!(options("").topic(&named("1 tablé$").name), "pillion.Odd-Schema.1_tabl__");
    assert_eq!(options("topic.delimiter=-").topic(&named("a").name), "pillion-Odd-Schema-a");
    assert!(matches!(&options("").check_tables(&[named("a b"), named("a_b")])[..], [LayoutError::SharedTopic(..)]));
    assert_eq!(Adjustment::Avro.schema_name("my-shop.public.a_b"), "my_shop.public.a_b");
    assert_eq!(Adjustment::Avro.field_name("9a.é😀"), "_9a____");
    assert_eq!(Adjustment::AvroUnicode.field_name("9a_é語"), "_u0039a_u005f_u00e9_u8a9e");
}
