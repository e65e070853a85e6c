use super::*;

const LETTER: &str = r#"{"reason":"bad","source":"pillion-7-orders","table":"public.outbox","commitLsn":"0/1A2B3C8","ordinal":3,
    "row":{"id":"7","payload":"{","note":null},"truncated":["payload"]}"#;

#[test]
fn a_dead_letter_is_read_and_mended() {
    let mut letter = DeadLetter::read(LETTER.as_bytes()).unwrap();
    assert_eq!((letter.reason.as_str(), letter.ordinal, letter.truncated.len()), ("bad", 3, 1));
    letter.mend("payload", Some("{}")).unwrap();
    assert!(letter.truncated.is_empty(), "the whole value was given");
    letter.mend("note", None).unwrap();
    assert_eq!(letter.row.as_ref().unwrap()["payload"], "{}");
    assert!(matches!(letter.mend("no\"te", Some("x")), Err(WriteBackError::NoColumn(_))));
    assert!(DeadLetter::read(b"{\"order\":1}").is_err());
}

#[test]
fn names_of_columns_are_quoted_and_their_texts_cast() {
    let row = Map::from_iter([("a\"b".to_owned(), Value::Null), ("id".to_owned(), Value::from("7"))]);
    let types = HashMap::from([("a\"b".to_owned(), "jsonb".to_owned()), ("id".to_owned(), "uuid".to_owned())]);
    let insert = insert("t", row.keys(), |column| letter_value(column, &types)).unwrap();
    assert!(
        insert.contains("(\"a\"\"b\", \"id\")") && insert.contains("($1::text::jsonb ->> 'a\"b')::jsonb"),
        "{insert}"
    );
    assert!(matches!(letter_value("other", &types), Err(WriteBackError::NoColumn(_))));
}

#[tokio::test]
async fn a_truncated_value_that_the_table_cannot_supply_is_refused_without_connecting() {
    let postgres = "postgresql://nobody@127.0.0.1:1/nowhere".parse().unwrap();
    let config = ConnectorConfig::new(postgres, Vec::new());
    let mut letter = DeadLetter::read(LETTER.as_bytes()).unwrap();
    for column in ["id", "content"] {
        letter.truncated = vec![column.to_owned()];
        assert!(matches!(write_back(&config, &letter).await, Err(WriteBackError::Truncated(_))), "{column}");
    }
}
