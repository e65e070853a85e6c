//! A service's database, and its outbox read back.

use anyhow::Result;
use pillion_test_postgres::Server;
use tokio_postgres::Client;

/// What the column `payload` is of, beside Debezium's other columns.
pub(crate) fn outbox_table(name: &str, payload: &str) -> String {
    format!(
        "CREATE TABLE {name} (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, \
         aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload {payload}, tracingspancontext text, \
         number bigserial)"
    )
}

/// A Postgres of the test's own with both tables.
pub(crate) async fn database() -> Result<(Server, Client)> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute(&outbox_table("outbox", "jsonb")).await?;
    client.batch_execute(pillion_outbox::INBOX_TABLE).await?;
    Ok((server, client))
}

/// A row as text: aggregate type, id, type, payload, trace context, in the order in which they were inserted.
pub(crate) type Row = (String, String, String, Option<String>, Option<String>);

/// All rows of a table whose payload can be shown as text.
pub(crate) async fn rows(client: &Client, table: &str) -> Result<Vec<Row>> {
    let query = format!(
        "SELECT aggregatetype, aggregateid, type, payload::text, tracingspancontext FROM {table} ORDER BY number"
    );
    let rows = client.query(&query, &[]).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1), row.get(2), row.get(3), row.get(4))).collect())
}

/// How many rows a table has.
pub(crate) async fn count(client: &Client, table: &str) -> Result<i64> {
    Ok(client.query_one(&format!("SELECT count(*) FROM {table}"), &[]).await?.get(0))
}

/// The trace context of the events that [`deliver`] inserts.
pub(crate) const CONTEXT: &str =
    "traceparent=00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\ntracestate=vendor=1\nbaggage=tenant=7";

/// Creates a subscription's table with pillion's own SQL, and inserts two events of the key `42` and a binary one.
pub(crate) async fn deliver(client: &Client, schema: &str, name: &str) -> Result<()> {
    let mut sql = format!("CREATE SCHEMA IF NOT EXISTS {schema};");
    let mut template = concat!(
        "DO $migration$ BEGIN\n",
        include_str!("../../../cdc/src/subscription/migrations/001_events.sql"),
        include_str!("../../../cdc/src/subscription/migrations/003_event_types.sql"),
        include_str!("../../../cdc/src/subscription/migrations/004_worker_version.sql"),
        include_str!("../../../cdc/src/subscription/migrations/007_queue.sql"),
        include_str!("../../../cdc/src/subscription/migrations/008_outcomes.sql"),
        include_str!("../../../cdc/src/subscription/migrations/009_history.sql"),
        "END $migration$;\n",
        include_str!("../../../cdc/src/subscription/queue.sql"),
        include_str!("../../../cdc/src/subscription/types.sql"),
        include_str!("../../../cdc/src/subscription/workers.sql"),
        include_str!("../../../cdc/src/subscription/sessions.sql"),
        include_str!("../../../cdc/src/subscription/outcomes.sql"),
        include_str!("../../../cdc/src/subscription/revision.sql"),
    )
    .to_owned();
    for paragraph in include_str!("../../../cdc/src/subscription/fragments.sql").split("\n\n") {
        if let Some((name, text)) = paragraph.find('{').and_then(|start| paragraph[start..].split_once(" = ")) {
            template = template.replace(name, text);
        }
    }
    for (index, part) in template.split(['{', '}']).enumerate() {
        sql += &match part.strip_prefix("table") {
            _ if index % 2 == 0 => part.to_owned(),
            Some(suffix) => format!("{schema}.\"{name}{suffix}\""),
            None if part == "sequence" => format!("'{schema}.\"{name}_seq_seq\"'"),
            None if part == "event_columns" => {
                "id, type, key, payload, encoding, topic, partition, record_offset, lane".to_owned()
            }
            None if part == "type_name" => "coalesce(nullif(e.type, ''), e.topic)".to_owned(),
            None if part == "lock" => "pg_advisory_xact_lock(1)".to_owned(),
            None if part == "trigger" => part.to_owned(),
            None if part.ends_with("revision") => "2".to_owned(),
            None if part.starts_with("index") => format!("\"{name}{}\"", &part["index".len()..]),
            None if ["comment", "channel", "added_objects"].contains(&part) => format!("'{name}'"),
            None => format!("{{{part}}}"),
        };
    }
    sql += &format!(
        "INSERT INTO {schema}.\"{name}\"
             (record_offset, lane, id, type, key, payload, encoding, topic, partition, tracingspancontext)
         VALUES (0, 1, 'a', 'Placed', '42', '[100]', 'utf8', 'orders', 0, '{CONTEXT}'),
                (1, 1, 'b', 'Deleted', '42', NULL, 'utf8', 'orders', 0, NULL),
                (2, 2, NULL, NULL, '/w==', 'AP8=', 'base64', 'orders', 0, NULL)"
    );
    Ok(client.batch_execute(&sql).await?)
}

/// An outbox with the further columns of `pillion outbox init --scheduled` that a service writes.
pub(crate) fn scheduled_table(name: &str, payload: &str) -> String {
    format!("{}; ALTER TABLE {name} ADD deliver_at timestamptz NOT NULL, ADD error text", outbox_table(name, payload))
}
