//! The addresses and first steps that `pillion dev` prints.

use std::io::Write;

use anyhow::{Context, Result};
use pillion_cdc::ConnectorConfig;
use pillion_console::TraceStore;

use super::address::KeptAddress;
use super::plan::Plan;
use crate::sidecar::Sidecar;

pub(super) struct Banner {
    server: String,
    databases: String,
    advice: String,
    /// Whether the broker's first listener needs TLS or SASL.
    is_secured: bool,
    /// Whether consumers need no isolation level.
    has_committed_view: bool,
}

impl Banner {
    pub(super) fn new(
        Plan { server, isolation, configuration, databases, outside, .. }: &Plan,
        address: Option<&KeptAddress>,
    ) -> Self {
        let mut databases: String = databases.iter().map(|name| format!("PostgreSQL  {server}{name}\n")).collect();
        databases.extend(outside.iter().map(|url| format!("Outside     {url} is used as configured\n")));
        databases.extend(isolation.ignored.iter().map(|name| format!("Ignored     {name} (see --keep)\n")));
        let exports = super::variables::of_databases(server, &isolation.variables);
        let advice = match address {
            _ if exports.is_empty() => "With a migration tool or several services, begin with `pillion init`.".into(),
            Some(address) => {
                let file = address.variables_file();
                format!(
                    "Run `. {}` to give your services the variables for Kafka, tracing and these databases:\n  {}",
                    file.display(),
                    exports.join("\n  ")
                )
            }
            None => format!("Give your services these variables:\n  {}", exports.join("\n  ")),
        };
        let is_secured = configuration.broker.as_ref().is_some_and(|broker| {
            let first = broker.listeners.first().and_then(|first| broker.security_protocol(&first.name));
            first != Some(pillion_broker::SecurityProtocol::Plaintext)
        });
        let mut settings = configuration.broker.iter().flat_map(|broker| broker.settings());
        let has_committed_view = settings.any(|(key, value)| key == "transaction.visibility" && value == "committed");
        Self { server: server.clone(), databases, advice, is_secured, has_committed_view }
    }

    pub(super) fn print(
        &self,
        sidecar: &Sidecar,
        connector: Option<&ConnectorConfig>,
        traces: Option<&TraceStore>,
    ) -> Result<()> {
        let settings = if self.is_secured { ", adding -F and a file with your TLS and SASL settings" } else { "" };
        let address = sidecar.broker_address().context("the broker has no address")?;
        let mut stdout = std::io::stdout().lock();
        writeln!(stdout, "\n{}Kafka       {address}", self.databases)?;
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
        writeln!(stdout, "\n{}\n", self.advice)?;
        if let Some(connector) = connector {
            let (write, topic) = example(&format!("{}{}", self.server, connector.postgres.database()), connector);
            writeln!(stdout, "{write}\nRead it{settings}:\n  kcat -b {address} -C -t {topic}")?;
            let isolation = if self.has_committed_view { "" } else { " --read-committed" };
            writeln!(stdout, "  pillion consume {topic} -b {address}{isolation} --json\n")?;
        }
        writeln!(stdout, "Press Ctrl-C to stop.")?;
        Ok(stdout.flush()?)
    }
}

/// The first steps: how to cause an event, and its topic.
fn example(url: &str, connector: &ConnectorConfig) -> (String, String) {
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

/// A plain name as SQL inside the shell's double quotes.
fn quoted(name: &str) -> String {
    let is_bare = name.chars().all(|it| it.is_ascii_lowercase() || it == '_') && !["order", "user"].contains(&name);
    if is_bare { name.to_owned() } else { format!(r#"\"{name}\""#) }
}
