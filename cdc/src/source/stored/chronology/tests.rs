use anyhow::Result;
use pillion_test_postgres::Server;

use super::*;

async fn describe(client: &Client, columns: &str) -> Result<Chronology> {
    client.batch_execute(&format!("drop table if exists outbox; create table outbox ({columns})")).await?;
    let router = RouterOptions { event_timestamp: Some("occurred_at".to_owned()), ..RouterOptions::default() };
    Ok(Chronology::read(client, &"public.outbox".parse()?, &router).await?)
}

#[tokio::test]
async fn a_row_is_old_only_if_both_its_event_and_its_insertion_are() -> Result<()> {
    let server = Server::start_with(&["track_commit_timestamp=off"]).await?;
    let client = Client::new(server.connect().await?);
    let both = "occurred_at timestamptz, created_at timestamptz";
    let added = "created_at timestamp, inserted_at timestamptz default clock_timestamp()";
    for (columns, values, is_old) in [
        (both, "'epoch', 'epoch'", true),
        (both, "'epoch', now()", false),
        (both, "now(), 'epoch'", false),
        (both, "null, 'epoch'", false),
        (both, "'epoch', null", true),
        (added, "'epoch', null", true),
        (added, "'epoch', now()", false),
        (added, "now(), 'epoch'", false),
        (added, "null, 'epoch'", false),
        ("occurred_at timestamp", "'epoch'", true),
        ("inserted_at timestamptz default clock_timestamp()", "'epoch'", true),
    ] {
        let time = describe(&client, columns).await?.latest_time()?;
        let query = format!("insert into outbox values ({values}) returning ({time} < '2000-01-01') is true");
        assert_eq!(client.query_one(&query, &[]).await?.get::<_, bool>(0), is_old, "{columns}: {values}");
    }
    assert!(describe(&client, "expires_at timestamptz").await?.latest_time().is_err());
    Ok(())
}

#[tokio::test]
async fn rows_are_ordered_by_the_most_reliable_column() -> Result<()> {
    let server = Server::start().await?;
    let client = Client::new(server.connect().await?);
    for (columns, expected, is_exact) in [
        ("created_at timestamptz default clock_timestamp(), n serial", Some("created_at"), true),
        ("created_at timestamptz default clock_timestamp(), n int generated always as identity", Some("n"), true),
        ("created_at timestamptz default now(), n serial", Some("n"), true),
        ("created_at timestamptz, at timestamptz default clock_timestamp()", Some("at"), true),
        ("at timestamptz default now(), created_at timestamptz", Some("created_at"), false),
        ("created_at timestamp default clock_timestamp()", None, false),
        ("occurred_at timestamptz default clock_timestamp()", None, false),
        ("n int generated always as identity (cache 20)", None, false),
    ] {
        let table = describe(&client, columns).await?;
        assert_eq!(table.sequence().or(table.insert_time()).map(|it| &*it.name), expected, "{columns}");
        assert_eq!(table.has_exact_order(1), is_exact, "{columns}");
    }
    Ok(())
}

#[tokio::test]
async fn rows_that_are_restored_in_one_transaction_keep_their_numbers() -> Result<()> {
    let server = Server::start().await?;
    let client = Client::new(server.connect().await?);
    client.batch_execute("begin").await?;
    let table = describe(&client, "seq int generated always as identity").await?;
    client.batch_execute("insert into outbox overriding system value values (7); commit").await?;
    let query = format!("select {} from outbox", table.row_number(table.identity().unwrap()));
    assert_eq!(client.query_one(&query, &[]).await?.get::<_, i32>(0), 7);
    Ok(())
}
