//! Masked and excluded columns, in records and in dead letters.

use serde_json::json;

use super::*;

const PEOPLE: &str = "id:int4! name:text! phone:varchar note:text";
const MASKS: &str = "column.truncate.to.4.chars=public.customers.(name|note) \
    column.mask.hash.v2.MD5.with.salt.salt=public.customers.phone column.mask.with.3.chars=PUBLIC.customers.note";

#[test]
fn masks_apply_to_both_images_and_to_snapshots() {
    let mut fixture = Fixture::new(MASKS, &full_identity(PEOPLE));
    let update = value(&fixture.update(Some(old_row("1|Annette|555-0100|x")), "1|Zoë😀|-|-")[0]);
    let masked = json!({"id": 1, "name": "Anne", "phone": "d3e66654c5c5", "note": "***"});
    assert_eq!(update["before"], masked);
    assert_eq!(update["after"], json!({"id": 1, "name": "Zoë", "phone": null, "note": "***"}));
    assert_eq!(value(&fixture.records(Rows::Read(&row("1|Annette|555-0100|x")))[0])["after"], masked);
    let mut fixture = Fixture::new("column.mask.hash.v2.SHA-256.with.salt.pepper=.*name", &table(PEOPLE));
    let hash = value(&fixture.insert("1|anne@example.com|-|-"))["after"]["name"].take();
    assert!(hash.as_str().is_some_and(|hash| hash.len() == 64 && hash.starts_with("fa5296c55c5630fdf50c29f18a808a41")));
}

/// Debezium publishes such columns unmasked.
#[test]
fn a_masked_column_of_another_type_becomes_masked_text() {
    let settings = "schemas.enable=true flatten=true column.mask.with.2.chars=.*json \
        column.truncate.to.2.chars=.*(number|bytes)";
    let mut fixture = Fixture::new(settings, &table("id:int4! json:jsonb number:int4 bytes:bytea"));
    let record = value(&fixture.insert(r"1|[1]|12345|\x010203"));
    assert_eq!(record["payload"], json!({"id": 1, "json": "**", "number": "12", "bytes": "AQI="}));
    let field = json!({"type": "string", "optional": true, "parameters": {"masked": "true"}, "field": "json"});
    assert_eq!(record["schema"]["fields"][1], field);
}

/// Debezium hashes the placeholder, which then looks like a value.
#[test]
fn the_toast_placeholder_is_not_masked() {
    let record = Fixture::new(MASKS, &table(PEOPLE)).update(None, "1|Anne|~|~").remove(0);
    assert_eq!(value(&record)["after"]["phone"], "__debezium_unavailable_value");
    assert_eq!(header(&record, "pillion.unavailable"), Some(r#"["phone"]"#));
}

#[test]
fn a_mask_must_match_a_column_and_no_key() {
    let errors = options("column.mask.hash.v2.MD5.with.salt.pepper=public.customers.id,customers.name")
        .check_tables(&[table(PEOPLE)]);
    assert!(
        matches!(&errors[..], [LayoutError::MaskedKey { .. }, LayoutError::UnusedPattern { pattern, .. }] if pattern == "customers.name")
    );
    assert!(!format!("{errors:?}").contains("pepper"));
}

#[test]
fn a_renamed_secret_column_is_fatal() {
    for setting in ["column.mask.with.3.chars=public.customers.ssn", "column.exclude.list=public.customers.ssn"] {
        let start = table("id:int4! ssn:text note:text");
        let outcome = |then: &str, now: &str| {
            let options = options(setting);
            assert_eq!(options.check_tables(std::slice::from_ref(&start)), []);
            Fixture::lagging(&options, &table(then), &table(now)).err()
        };
        for (then, now) in [
            ("id:int4! tax:text note:text", "id:int4! tax:text note:text"),
            ("id:int4! tax:text note:text ssn:text", "id:int4! tax:text note:text ssn:text"),
            ("id:int4! note:text ssn:text", "id:int4! note:text ssn:text"),
            ("id:int4! tax:text note:text", "id:int4! ssn:text note:text"),
        ] {
            assert!(matches!(outcome(then, now), Some(LayoutError::RenamedSecret { .. })), "{setting}: {then}, {now}");
        }
        for (then, now) in [
            ("id:int4! ssn:text remark:text", "id:int4! ssn:text remark:text"),
            ("id:int4! ssn:text note:text added:text", "id:int4! ssn:text note:text"),
            ("id:int4! note:text", "id:int4!"),
        ] {
            assert_eq!(outcome(then, now), None, "{setting}: {then}, {now}");
        }
    }
}

#[test]
fn earlier_changes_of_a_renamed_column_need_a_mask_for_both_names() {
    let (then, now) = (table("id:int4! ssn:text"), table("id:int4! tax:text"));
    let restarted = |names| Fixture::lagging(&options(&format!("column.mask.with.1.chars=.*{names}")), &then, &now);
    assert!(matches!(restarted("tax").err(), Some(LayoutError::RenamedSecret { .. })));
    assert_eq!(value(&restarted("(ssn|tax)").unwrap().insert("1|secret"))["after"]["ssn"], "*");
}

#[test]
fn a_masked_table_that_is_renamed_is_fatal_and_one_that_is_dropped_is_not() {
    let options = options("column.mask.with.3.chars=public.customers.note");
    assert_eq!((options.check_tables(&[table(PEOPLE)]), options.check_tables(&[])), (vec![], vec![]));
    let renamed = CapturedTable { name: "public.clients".parse().unwrap(), ..table(PEOPLE) };
    assert!(matches!(&options.check_tables(&[renamed])[..], [LayoutError::RenamedSecret { .. }]));
}

#[test]
fn a_dead_letter_is_masked_and_bounded() {
    let settings = format!("{MASKS} column.exclude.list=.*hidden");
    let fixture = Fixture::new(&settings, &full_identity(&format!("{PEOPLE} hidden:text long:text")));
    let old = old_row("1|Annette|555-0100|x|secret|-");
    let new = row(&format!("1|~|-|y|secret|{}", "x".repeat(1 << 20)));
    let update = change(Rows::Update { old: Some(&old), new: &new });
    let record = fixture.layout.dead_letter("dead", "source", "reason", &update, &fixture.transaction);
    let letter = value(&record);
    assert_eq!((&letter["op"], &letter["key"], &letter["row"]), (&json!("u"), &json!({"id": "1"}), &Json::Null));
    assert_eq!(
        letter["before"],
        json!({"id": "1", "name": "Anne", "phone": "d3e66654c5c5", "note": "***", "long": null})
    );
    assert_eq!((&letter["after"]["name"], &letter["truncated"]), (&json!("Anne"), &json!(["after.long"])));
    assert!(!text(&record.value).contains("secret"));
    assert!(text(&record.value).len() <= crate::router::DEAD_LETTER_VALUE_BYTES_MAX);
    assert_eq!((text(&record.key), header(&record, "id")), (r#"{"id":1}"#, Some("0/100:3:0")));
    assert_eq!(
        crate::admin::dead_letter::DeadLetter::read(record.value.as_deref().unwrap()).unwrap().table,
        "public.customers"
    );
}

#[test]
fn stored_columns_stay_secret_until_their_own_entry_is_edited() {
    let (then, now) = ([table("id:int4! ssn:text note:text")], [table("id:int4! tax:text note:text")]);
    let mut stored = options(r"column.exclude.list=.*\.ssn").selected_columns(&then);
    let restart = |entries: &str, stored: &SelectedColumns| {
        let options = options(&format!("column.exclude.list={entries}"));
        options.restore_selected_columns(stored);
        (options.check_tables(&now), options.selected_columns(&now))
    };
    for entries in [r".*\.ssn", r".*\.note,.*\.ssn", r".*\.ssn"] {
        let errors;
        (errors, stored) = restart(entries, &stored);
        assert!(matches!(&errors[..], [LayoutError::RenamedSecret { column, .. }] if column == "public.customers.tax"));
    }
    for entries in [r".*\.(ssn|tax)", r".*\.ssn,.*\.tax", ""] {
        assert_eq!(restart(entries, &stored).0, [], "{entries}");
    }
}

#[test]
fn a_masked_field_has_no_default() {
    let people = altered(table(PEOPLE), |details| details.columns[1].default = Some("'hunter2'::text".into()));
    let record = |mask: &str| Fixture::new(&format!("schemas.enable=true {mask}"), &people).insert("1|Anne|-|-").value;
    assert!(text(&record("")).contains("hunter2"));
    for mask in ["mask.with.3.chars", "mask.hash.v2.MD5.with.salt.s", "truncate.to.2.chars"] {
        assert!(!text(&record(&format!("column.{mask}=.*name"))).contains("hunter2"), "{mask}");
    }
}

#[test]
fn an_entry_that_never_matched_is_refused_with_its_form() {
    for (setting, form) in [
        ("column.exclude.list=public.customers_1.note", "schema.table.column,"),
        ("column.include.list=public.customers.id,public.customers.nmae", "schema.table.column,"),
        ("message.key.columns=public.customers:nmae", "schema.table:column,"),
    ] {
        let errors = options(setting).check_tables(&[table(PEOPLE)]);
        assert!(matches!(&errors[..], [error] if error.to_string().contains(form)), "{setting}: {errors:?}");
    }
    let included = "column.include.list=public.customers.id,public.customers.note";
    let (stored, restarted) = (options(included).selected_columns(&[table(PEOPLE)]), options(included));
    restarted.restore_selected_columns(&stored);
    assert_eq!(restarted.check_tables(&[table("id:int4!")]), []);
}
