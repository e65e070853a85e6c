//! The bytes of transformed records are compared with Debezium's in tests/capture. These tests cover the rest.

use serde_json::json;

use super::*;

const PEOPLE: &str = "id:int4! email:text note:text age:int4";

fn chain(steps: Json) -> String {
    format!("transform.chain={steps}")
}

fn flattened(steps: Json) -> String {
    format!("flatten=true {}", chain(steps))
}

fn dead_letter(settings: &str) -> Json {
    let fixture = Fixture::new(settings, &full_identity(PEOPLE));
    let (old, new) = (old_row("1|a@b|old|30"), row("1|c@d|new|31"));
    let update = change(Rows::Update { old: Some(&old), new: &new });
    value(&fixture.layout.dead_letter("dead", "source", "reason", &update, &fixture.transaction))
}

#[test]
fn a_dead_letter_omits_what_the_transforms_hide() {
    let letter = dead_letter(&flattened(json!([
        {"type": "ReplaceField$Value", "exclude": "note", "renames": "email:contact"},
        {"type": "MaskField$Value", "fields": "contact"},
    ])));
    assert_eq!(letter["before"], json!({"id": "1", "age": "30"}));
    assert_eq!(letter["after"], json!({"id": "1", "age": "31"}));
    let letter = dead_letter(&chain(json!([{"type": "ReplaceField$Value", "exclude": "before"}])));
    assert_eq!((&letter["before"], &letter["after"]["note"]), (&Json::Null, &json!("new")));
}

#[test]
fn a_hidden_column_cannot_escape_by_a_rename() {
    let errors = |step: Json| {
        let settings = flattened(json!([step]));
        let stored = options(&settings).selected_columns(&[table(PEOPLE)]);
        let restarted = options(&settings);
        restarted.restore_selected_columns(&stored);
        restarted.check_tables(&[table(&PEOPLE.replace("email", "mail"))])
    };
    for step in [
        json!({"type": "MaskField$Value", "fields": "email"}),
        json!({"type": "ReplaceField$Value", "exclude": "email"}),
    ] {
        assert!(matches!(errors(step)[..], [LayoutError::RenamedSecret { .. }]));
    }
    assert_eq!(errors(json!({"type": "MaskField$Value", "fields": "email,mail"})), []);
    assert_eq!(errors(json!({"type": "MaskField$Value", "fields": "email", "topics": ".*orders"})), []);
    assert_eq!(errors(json!({"type": "ReplaceField$Value", "renames": "email:contact"})), []);
}

#[test]
fn a_chain_that_does_not_fit_a_table_is_refused() {
    let error = |settings: String| options(&settings).check_tables(&[table(PEOPLE)]).remove(0);
    let mask = json!({"type": "MaskField$Value", "fields": "email,age", "replacement": "***"});
    assert!(matches!(error(flattened(json!([mask]))), LayoutError::Mask(..)));
    let elsewhere = json!({"type": "ExtractNewRecordState", "topics": ".*orders"});
    assert!(matches!(error(flattened(json!([elsewhere, mask]))), LayoutError::NestedField(_)));
    let renames = |renames: &str| json!([{"type": "ReplaceField$Value", "renames": renames}]);
    assert!(matches!(error(flattened(renames("email:note"))), LayoutError::DuplicateField { .. }));
    assert!(matches!(error(chain(renames("after:data"))), LayoutError::EnvelopeField(_)));
    let route = chain(json!([{"type": "RegexRouter", "regex": ".*", "replacement": "a/b"}]));
    assert_eq!(options(&route).problems(), []);
    assert_eq!(options(&format!("{route} heartbeat.interval.ms=1")).problems().len(), 1);
    assert!(matches!(error(route), LayoutError::IllegalTopic(..)));
}

#[test]
fn a_masked_decimal_keeps_its_scale() {
    let mut prices =
        altered(table("id:int4! price:numeric"), |details| details.columns[1].type_modifier = (8 << 16) + 6);
    prices.columns[1].type_modifier = prices.details.columns[1].type_modifier;
    for (replacement, expected) in [("0", "0.00"), ("1.28", "1.28"), ("-1.28", "-1.28"), ("-700.5", "-700.50")] {
        let mask = flattened(json!([{"type": "MaskField$Value", "fields": "price", "replacement": replacement}]));
        let record = Fixture::new(&format!("{mask} decimal.format=numeric"), &prices).insert("1|9.99");
        assert_eq!(text(&record.value), format!(r#"{{"id":1,"price":{expected}}}"#));
    }
}

#[test]
fn the_signature_has_only_the_transforms_that_change_a_tables_fields() {
    let signature = |steps: Json| options(&flattened(steps)).transforms_signature(&table(PEOPLE).name);
    let mask = |fields: &str, topics: &str| json!([{"type": "MaskField$Value", "fields": fields, "topics": topics}]);
    assert_eq!(signature(json!([{"type": "RegexRouter", "regex": ".*", "replacement": "a"}])), "");
    assert_eq!(signature(mask("email", ".*orders")), "");
    assert_eq!(signature(mask("email", ".*")), signature(mask("email", ".*customers")));
    assert_ne!(signature(mask("email", ".*")), signature(mask("note", ".*")));
    assert_ne!(signature(json!([{"type": "ByLogicalTableRouter", "topic.regex": ".*", "topic.replacement": "a"}])), "");
}

#[test]
fn a_null_row_can_be_followed_by_a_tombstone() {
    let settings = "flatten=true delete.tombstone.handling.mode=null-with-tombstone";
    let records = Fixture::new(settings, &table(CUSTOMERS)).records(Rows::Delete(&old_key("1|-|-")));
    assert_eq!(records.iter().map(|record| text(&record.value)).collect::<Vec<_>>(), ["null", "none"]);
}
