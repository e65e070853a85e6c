//! The addresses and first steps that `pillion dev` prints.

use std::io::Write;

use anyhow::{Context, Result};
use pillion_cdc::ConnectorConfig;
use pillion_console::TraceStore;

use crate::sidecar::Sidecar;

/// The first steps: how to cause an event, and its topic.
pub(super) fn example(url: &str, connector: &ConnectorConfig) -> (String, String) {
    if connector.capture.is_enabled() {
        let topic = format!("{}.SCHEMA.TABLE", connector.capture.topic_prefix());
        return (format!("Create a table with a primary key, and change a row:\n  psql '{url}'"), topic);
    }
    let router = &connector.router;
    let topic = router.topic_replacement.replace("${routedByValue}", "order");
    let Some(table) = connector.tables.iter().find(|table| super::is_plain(table)) else {
        return (format!("Create an outbox that table.include.list selects, and insert a row:\n  psql '{url}'"), topic);
    };
    let schema = if table.schema == "public" { String::new() } else { quoted(&table.schema) + "." };
    let table = schema + &quoted(&table.name);
    let event_type = if router.route_by == "type" { "order" } else { "OrderPlaced" };
    let row = format!(
        "(id, aggregatetype, aggregateid, type, payload) VALUES (gen_random_uuid(), 'order', '42', '{event_type}', '{{}}')"
    );
    (format!("Write an event:\n  psql '{url}' -c \"INSERT INTO {table} {row}\""), topic)
}

pub(super) fn print(
    sidecar: &Sidecar,
    url: &str,
    (write, topic): &(String, String),
    traces: Option<&TraceStore>,
    is_secured: bool,
) -> Result<()> {
    let settings = if is_secured { ", adding -F and a file with your TLS and SASL settings" } else { "" };
    let address = sidecar.broker_address().context("the broker has no address")?;
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "\nPostgreSQL  {url}\nKafka       {address}")?;
    if let Some(console) = sidecar.console_url() {
        writeln!(stdout, "Console     {console}")?;
        if let Some(endpoint) = traces.map(TraceStore::endpoint) {
            writeln!(
                stdout,
                "Traces      {console}/#/traces

To see your service's traces, start it with:
  export OTEL_EXPORTER_OTLP_ENDPOINT={endpoint} OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf"
            )?;
        }
    }
    writeln!(
        stdout,
        "
{write}
Read it{settings}:
  kcat -b {address} -C -t {topic}
  pillion consume {topic} -b {address} --read-committed --json

Press Ctrl-C to stop."
    )?;
    stdout.flush()?;
    Ok(())
}

/// A plain name as SQL inside the shell's double quotes.
fn quoted(name: &str) -> String {
    let is_bare = name.chars().all(|it| it.is_ascii_lowercase() || it == '_') && !["order", "user"].contains(&name);
    if is_bare { name.to_owned() } else { format!(r#"\"{name}\""#) }
}
