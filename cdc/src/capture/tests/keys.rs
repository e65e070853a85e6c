//! Record keys, and changes of them.

use super::*;

#[test]
fn a_key_with_its_schema_has_debeziums_bytes() {
    let record = Fixture::new("key.schemas.enable=true", &table(CUSTOMERS)).insert("1|Anne|-");
    let expected = r#"{"schema":{"type":"struct","fields":[{"type":"int32","optional":false,"field":"id"}],"optional":false,"name":"pillion.public.customers.Key"},"payload":{"id":1}}"#;
    assert_eq!(text(&record.key), expected);
    assert_eq!(value(&record)["op"], "c");
}

#[test]
fn a_changed_key_is_a_delete_and_a_create() {
    let records = Fixture::new("", &table(CUSTOMERS)).update(Some(old_key("1|-|-")), "2|Anne|-");
    assert_eq!(outline(&records), [r#"{"id":1} d"#, r#"{"id":1} -"#, r#"{"id":2} c"#]);
    let headers = |name| records.iter().map(|record| header(record, name)).collect::<Vec<_>>();
    assert_eq!(headers("__debezium.newkey"), [Some(r#"{"id":2}"#), Some(r#"{"id":2}"#), None]);
    assert_eq!(headers("__debezium.oldkey"), [None, None, Some(r#"{"id":1}"#)]);
    assert_eq!(headers("id"), [Some("0/100:3:0"), Some("0/100:3:1"), Some("0/100:3:2")]);
    let records = Fixture::new("skipped.operations=u,d", &table(CUSTOMERS)).update(Some(old_key("1|-|-")), "2|Anne|-");
    assert_eq!(outline(&records), [r#"{"id":2} c"#]);
}

#[test]
fn a_changed_key_with_an_invalid_row_publishes_no_delete() {
    let (old, new) = (old_key("1|-"), row("2|NaN"));
    let outcome =
        Fixture::new("", &table("id:int4! total:numeric")).try_records(Rows::Update { old: Some(&old), new: &new });
    assert!(matches!(outcome, Err(ChangeError::Value(_))));
}

#[test]
fn a_toasted_key_comes_from_the_old_row_and_is_never_the_placeholder() {
    let mut fixture = Fixture::new("", &table("code:text! note:text"));
    assert_eq!(outline(&fixture.update(Some(old_key("long|-")), "~|x")), [r#"{"code":"long"} u"#]);
    let outcome = fixture.try_records(Rows::Update { old: None, new: &row("~|x") });
    assert_eq!(outcome, Err(ChangeError::MissingValue("code".into())));
}

#[test]
fn the_key_is_chosen_as_debezium_chooses_it() {
    let key = |settings, table: &CapturedTable| text(&Fixture::new(settings, table).insert("1|Anne|x").key).to_owned();
    let chosen = "message.key.columns=public.other:a;.*.customers:note,id";
    assert_eq!(key(chosen, &full_identity(CUSTOMERS)), r#"{"note":"x","id":1}"#);
    assert_eq!(key("column.exclude.list=public.customers.id", &table(CUSTOMERS)), r#"{"id":1}"#);
    let composite = altered(table(CUSTOMERS), |details| {
        details.primary_key = vec!["name".into(), "id".into()];
        details.unique_indexes[0].columns.clone_from(&details.primary_key);
    });
    assert_eq!(key("", &composite), r#"{"name":"Anne","id":1}"#);
    let indexed = |indexes| {
        altered(full_identity(CUSTOMERS), |details| (details.primary_key, details.unique_indexes) = (vec![], indexes))
    };
    assert_eq!(key("", &indexed(vec![index("b", "id", false), index("a", "name", false)])), r#"{"name":"Anne"}"#);
    assert_eq!(key("", &indexed(vec![])), "none");
}

#[test]
fn a_renamed_key_column_keeps_the_key_or_is_refused() {
    let (then, now) = ("id:int4! name:text", "number:int4! name:text");
    let key = |mut fixture: Fixture| fixture.insert("1|Anne").key;
    let lagging = Fixture::lagging(&options("schemas.enable=true"), &table(then), &table(now)).unwrap();
    assert_eq!(key(lagging), key(Fixture::new("schemas.enable=true", &table(then))));
    let unflagged = Fixture::lagging(&options("schemas.enable=true"), &full_identity(then), &full_identity(now));
    assert_eq!(key(unflagged.unwrap()), key(Fixture::new("schemas.enable=true", &full_identity(then))));

    let chosen = options("message.key.columns=public.customers:name");
    assert_eq!(chosen.check_tables(&[full_identity(then)]), []);
    let errors = chosen.check_tables(&[full_identity("id:int4! title:text")]);
    assert!(matches!(&errors[..], [LayoutError::MissingKey { column, .. }] if column == "public.customers.name"));
}

#[test]
fn a_key_outside_the_replica_identity_fails_updates_and_deletes() {
    let mut fixture = Fixture::new("message.key.columns=public.customers:note", &table(CUSTOMERS));
    assert_eq!(text(&fixture.insert("1|Anne|x").key), r#"{"note":"x"}"#);
    for rows in [Rows::Delete(&old_key("1|-|-")), Rows::Update { old: None, new: &row("1|Anne|y") }] {
        assert_eq!(fixture.try_records(rows), Err(ChangeError::KeyNotInIdentity("note".into())));
    }
}
