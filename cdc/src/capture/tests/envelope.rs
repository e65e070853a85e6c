//! The envelope, the flattened row, and unchanged TOAST values.

use serde_json::json;

use super::*;

#[test]
fn an_insert_has_debeziums_envelope_and_headers() {
    let record = Fixture::new("", &table(CUSTOMERS)).insert("1|Anne|-");
    let expected = concat!(
        r#"{"before":null,"after":{"id":1,"name":"Anne","note":null},"source":{"version":""#,
        env!("CARGO_PKG_VERSION"),
        r#"","connector":"postgresql","name":"pillion","ts_ms":1700000000123,"snapshot":"false","db":"shop","#,
        r#""sequence":"[\"100\",\"200\"]","ts_us":1700000000123456,"ts_ns":1700000000123456000,"schema":"public","#,
        r#""table":"customers","txId":9,"lsn":200,"xmin":null,"origin":null,"origin_lsn":null},"transaction":null,"#,
        r#""op":"c","ts_ms":1700000001654,"ts_us":1700000001654321,"ts_ns":1700000001654321000}"#
    );
    assert_eq!((&*record.topic, text(&record.key)), ("pillion.public.customers", r#"{"id":1}"#));
    assert_eq!(text(&record.value), expected);
    assert_eq!(header(&record, "id"), Some("0/100:3:0"));
    assert_eq!(header(&record, "__debezium.context.connectorLogicalName"), Some("pillion"));
    assert_eq!(record.timestamp_ms, 1_700_000_000_123);
}

#[test]
fn an_avro_record_is_a_datum_of_its_registered_schema() {
    let settings = "key.format=avro value.format=avro topic.prefix=my-shop provide.transaction.metadata=true";
    let mut fixture = Fixture::new(settings, &table("id:int4! first-name:text! note:text"));
    let record = fixture.update(Some(old_key("1|-|-")), "1|Anne|-").remove(0);
    let subjects: Vec<_> = fixture.layout.subjects().collect();
    assert_eq!(subjects[1].name(), "my-shop.public.customers-value");
    let decode = |subject: &Subject, bytes: Option<Bytes>| {
        let (schema, bytes) = (apache_avro::Schema::parse_str(subject.schema_text()).unwrap(), bytes.unwrap());
        let mut datum = bytes.strip_prefix(&[0, 0, 0, 0, 7]).unwrap();
        let reader = apache_avro::reader::datum::GenericDatumReader::builder(&schema).build().unwrap();
        let decoded = Json::try_from(reader.read_value(&mut datum).unwrap()).unwrap();
        assert!(datum.is_empty());
        decoded
    };
    assert_eq!(decode(subjects[0], record.key), json!({"id": 1}));
    let envelope = decode(subjects[1], record.value);
    assert_eq!(envelope["before"], json!({"id": 1, "first_name": "", "note": null}));
    assert_eq!(envelope["after"], json!({"id": 1, "first_name": "Anne", "note": null}));
    assert_eq!((&envelope["source"]["snapshot"], &envelope["op"]), (&json!("false"), &json!("u")));
    assert_eq!(envelope["transaction"]["total_order"], 1);
    let end = fixture.capture.end(&fixture.transaction, Lsn::new(300), 4).unwrap();
    assert_eq!(decode(fixture.capture.subjects().nth(1).unwrap(), end.value)["event_count"], 1);
    let snapshot = fixture.records(Rows::Read(&row("2|Bob|x"))).remove(0);
    let envelope = decode(fixture.layout.subjects().nth(1).unwrap(), snapshot.value);
    assert_eq!((&envelope["before"], &envelope["transaction"]), (&Json::Null, &Json::Null));
}

#[test]
fn before_has_what_the_replica_identity_has() {
    let mut fixture = Fixture::new("", &table(CUSTOMERS));
    assert_eq!(value(&fixture.update(None, "1|Anne|x")[0])["before"], Json::Null);
    let records = fixture.records(Rows::Delete(&old_key("1|-|-")));
    assert_eq!(outline(&records), [r#"{"id":1} d"#, r#"{"id":1} -"#]);
    assert_eq!(value(&records[0])["before"], json!({"id": 1, "name": "", "note": null}));
    let mut fixture = Fixture::new("tombstones.on.delete=false", &full_identity(CUSTOMERS));
    let records = fixture.records(Rows::Delete(&old_row("1|Anne|x")));
    assert_eq!((records.len(), &value(&records[0])["before"]), (1, &json!({"id": 1, "name": "Anne", "note": "x"})));
}

#[test]
fn a_truncate_has_a_record_where_all_rows_share_its_partition() {
    let spread = crate::capture::TruncatedTopic { partitions: 3, is_compacted: false, has_key: true };
    let mut topics = [spread; 4];
    topics[1].partitions = 1;
    topics[2].has_key = false;
    (topics[3].partitions, topics[3].is_compacted) = (1, true);

    let mut options = CaptureOptions::default();
    assert_eq!(topics.map(|topic| options.truncated_partitions(topic)), [0, 1, 1, 0]);
    options.set("truncate.event.mode", "every-partition").unwrap().unwrap();
    assert_eq!(topics.map(|topic| options.truncated_partitions(topic)), [3, 1, 3, 1]);
}

#[test]
fn a_truncate_goes_to_the_given_partitions_unless_it_is_skipped() {
    let truncate = |settings| Fixture::new(settings, &table(CUSTOMERS)).records(Rows::Truncate { partitions: 2 });
    let records = truncate("skipped.operations=none");
    assert_eq!(outline(&records), ["none t", "none t"]);
    let places: Vec<_> = records.iter().map(|record| (record.partition, header(record, "id").unwrap())).collect();
    assert_eq!(places, [(Some(0), "0/100:3:0"), (Some(1), "0/100:3:1")]);
    assert_eq!((truncate(""), truncate("skipped.operations=none flatten=true")), (vec![], vec![]));
}

#[test]
fn an_update_of_no_published_column_can_be_skipped() {
    let settings = "skip.messages.without.change=true column.exclude.list=public.customers.note";
    let mut fixture = Fixture::new(settings, &full_identity(CUSTOMERS));
    assert_eq!(fixture.update(Some(old_row("1|Anne|x")), "1|~|y"), []);
    assert_eq!(
        value(&fixture.update(Some(old_row("1|Anne|x")), "1|Ann|x")[0])["after"],
        json!({"id": 1, "name": "Ann"})
    );
}

#[test]
fn an_unchanged_toast_value_is_filled_or_named() {
    let record = Fixture::new("", &full_identity(CUSTOMERS)).update(Some(old_row("1|Anne|long")), "1|Ann|~").remove(0);
    assert_eq!((&value(&record)["after"]["note"], header(&record, "pillion.unavailable")), (&json!("long"), None));
    let mut fixture = Fixture::new("unavailable.value.placeholder=hex:3f3f", &table(CUSTOMERS));
    let records = fixture.update(Some(old_key("1|-|-")), "2|~|~");
    assert_eq!(value(&records[2])["after"], json!({"id": 2, "name": "??", "note": "??"}));
    let named: Vec<_> = records.iter().map(|record| header(record, "pillion.unavailable")).collect();
    assert_eq!(named, [None, None, Some(r#"["name","note"]"#)]);
}

#[test]
fn reselect_asks_only_for_values_that_are_published() {
    let new = row("1|~|~");
    let update = change(Rows::Update { old: None, new: &new });
    let settings = "column.mask.with.3.chars=public.customers.note";
    let fixture = Fixture::new(settings, &table(CUSTOMERS));
    let reselect = fixture.layout.reselect(&update).unwrap();
    assert_eq!((reselect.columns, reselect.key), (vec![(1, "name")], vec![("id", &Bytes::from("1"))]));
    assert_eq!(fixture.layout.reselect(&change(Rows::Insert(&row("1|Anne|x")))), None);
    assert_eq!(Fixture::new("unavailable.value.mode=placeholder", &table(CUSTOMERS)).layout.reselect(&update), None);
}

#[test]
fn a_field_is_optional_where_the_catalog_is_newer_than_the_row() {
    let (then, now) = (table("id:int4! name:text dropped:text!"), table("id:int4! name:text!"));
    let mut fixture = Fixture::lagging(&options("schemas.enable=true flatten=true"), &then, &now).unwrap();
    let optional = |record: &OutboxEvent| [0, 1, 2].map(|at| value(record)["schema"]["fields"][at]["optional"] == true);
    assert_eq!(optional(&fixture.insert("1|Anne|x")), [false, false, true]);
    let record = fixture.insert("2|-|x");
    assert_eq!((optional(&record), &value(&record)["payload"]["name"]), ([false, true, true], &Json::Null));
}

#[test]
fn a_value_that_was_not_received_fails_only_if_it_is_published() {
    let cells = [Cell::Text("1".into()), Cell::Text("Anne".into()), Cell::TooLarge { bytes: 99 }];
    let insert = |settings, cells| Fixture::new(settings, &table(CUSTOMERS)).try_records(Rows::Insert(cells));
    assert_eq!(insert("", &cells), Err(ChangeError::TooLarge { column: "note".into(), bytes: 99 }));
    assert!(insert("column.include.list=public.customers.(id|name)", &cells).is_ok());
    assert_eq!(insert("", &cells[..2]), Err(ChangeError::ColumnCount { expected: 3, found: 2 }));
}

#[test]
fn a_flattened_record_is_the_row_with_the_added_metadata() {
    let settings = "flatten=true add.fields=op,table,source.ts_ms,source.db:origin,id add.headers=op,lsn,txId:x,origin";
    let record = Fixture::new(settings, &table(CUSTOMERS)).insert("1|Anne|-");
    let expected = r#"{"id":1,"name":"Anne","note":null,"__op":"c","__table":"customers","__source_ts_ms":1700000000123,"__origin":"shop","__id":null}"#;
    assert_eq!(text(&record.value), expected);
    let headers = ["__op", "__lsn", "__x", "__origin"].map(|name| header(&record, name).unwrap());
    assert_eq!(headers, ["c", "200", "9", "none"]);
    let clash = options("flatten=true add.fields=name add.fields.prefix=");
    assert!(
        matches!(&clash.check_tables(&[table(CUSTOMERS)])[..], [LayoutError::DuplicateField { field, .. }] if field == "name")
    );
}

#[test]
fn a_flattened_delete_follows_its_handling_mode() {
    const REWRITTEN: &str = r#"{"id":1,"name":"","note":null,"__deleted":"true"}"#;
    for (mode, expected) in [
        ("tombstone", &["null"][..]),
        ("delete-to-tombstone", &["none"]),
        ("drop", &[]),
        ("rewrite", &[REWRITTEN]),
        ("rewrite-with-tombstone", &[REWRITTEN, "none"]),
        ("rewrite-with-tombstone tombstones.on.delete=false", &[REWRITTEN]),
        ("tombstone value.format=avro", &["none"]),
    ] {
        let mut fixture =
            Fixture::new(&format!("flatten=true delete.tombstone.handling.mode={mode}"), &table(CUSTOMERS));
        let records = fixture.records(Rows::Delete(&old_key("1|-|-")));
        assert_eq!(records.iter().map(|record| text(&record.value)).collect::<Vec<_>>(), expected, "{mode}");
    }
}
