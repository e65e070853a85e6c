//! `pillion quota`: the client quotas of pillion's broker or of any Kafka cluster.

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use pillion_client::{AdminError, ClientQuotas, ErrorCode, QuotaEntity};
use serde_json::{Map, Value, json};

use super::client::ClientFlags;
use super::cluster::not_authorized;
use super::process::{self, Kind};
use super::report::Report;
use super::text::{Table, size, write_json};
use super::user;

const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const REQUEST: &str = "request_percentage";

const ENTITY_FLAGS: [&str; 4] = ["user", "default_user", "client_id", "default_client_id"];
/// Rates travel as floating-point numbers, which hold whole numbers exactly up to this one.
const RATE_MAX: f64 = (1u64 << 53) as f64;

/// Set, list and delete quotas for users and client ids
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion quota set --user alice --produce-rate 1MiB --fetch-rate 5MiB
  pillion quota set --default-user --request-percentage 50
  pillion quota list
  pillion quota delete --user alice

A quota applies on each broker separately. A client that exceeds it is slowed down, not refused.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "alter")]
    Set(Set),
    #[command(aliases = ["ls", "describe"])]
    List(List),
    #[command(alias = "rm")]
    Delete(Delete),
}

#[derive(Debug, Args)]
struct EntityFlags {
    /// User name
    #[arg(long, value_parser = user::name)]
    user: Option<String>,
    /// Each user who has no quota of their own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Client id; with a user, that user's clients with this id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
}

/// Set quotas; those that are not named stay as they are
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("entity").args(ENTITY_FLAGS).required(true).multiple(true),
    group = ArgGroup::new("limit").required(true).multiple(true),
    after_help = "\
Examples:
  pillion quota set --user alice --produce-rate 1MiB --fetch-rate 5MiB
  pillion quota set --user alice --client-id backfill --fetch-rate 500kB
  pillion quota set --default-user --request-percentage 50"
)]
struct Set {
    #[command(flatten)]
    entity: EntityFlags,
    /// Bytes per second that may be produced, such as 1048576, 500kB or 10MiB
    #[arg(long, alias = "producer-byte-rate", value_name = "BYTES", group = "limit", value_parser = byte_rate)]
    produce_rate: Option<f64>,
    /// Bytes per second that may be fetched
    #[arg(long, alias = "consumer-byte-rate", value_name = "BYTES", group = "limit", value_parser = byte_rate)]
    fetch_rate: Option<f64>,
    /// Share of one thread's time that requests may take; 200 is two threads
    #[arg(long, value_name = "PERCENT", group = "limit", value_parser = percentage)]
    request_percentage: Option<f64>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// List quotas
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  pillion quota list\n  pillion quota list --user alice --json")]
struct List {
    #[command(flatten)]
    entity: EntityFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Delete the named quotas of a user or client id, or all of them
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("entity").args(ENTITY_FLAGS).required(true).multiple(true),
    after_help = "Examples:\n  pillion quota delete --user alice\n  pillion quota delete --default-user --fetch-rate"
)]
struct Delete {
    #[command(flatten)]
    entity: EntityFlags,
    /// Delete the produce quota
    #[arg(long, alias = "producer-byte-rate")]
    produce_rate: bool,
    /// Delete the fetch quota
    #[arg(long, alias = "consumer-byte-rate")]
    fetch_rate: bool,
    /// Delete the request quota
    #[arg(long)]
    request_percentage: bool,
    /// Succeed if there is no such quota
    #[arg(long)]
    if_exists: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            match self.command {
                Command::Set(set) => set.execute().await,
                Command::List(list) => list.execute().await,
                Command::Delete(delete) => delete.execute().await,
            }
        })
    }
}

impl EntityFlags {
    fn entity(&self) -> QuotaEntity {
        let parts = [("user", &self.user, self.default_user), ("client-id", &self.client_id, self.default_client_id)];
        let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        given.fold(QuotaEntity::default(), |entity, (kind, name, _)| entity.with(kind, name.as_deref()))
    }
}

impl Set {
    async fn execute(self) -> Result<()> {
        let entity = self.entity.entity();
        let mut changes =
            vec![(PRODUCE, self.produce_rate), (FETCH, self.fetch_rate), (REQUEST, self.request_percentage)];
        changes.retain(|(_, value)| value.is_some());
        self.cluster.connect().await?.admin().alter_client_quotas(&entity, &changes).await.map_err(advised)?;
        let mut report = Report::new(self.json);
        for (key, value) in changes.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            let document =
                json!({ "entity": entity_document(&entity), "quota": key, "value": number(value), "done": "set" });
            report.done(&format!("set {key} of {entity} to {}", shown(key, value)), document)?;
        }
        report.finish()
    }
}

impl List {
    async fn execute(self) -> Result<()> {
        let mut quotas = self.cluster.connect().await?.admin().describe_client_quotas().await.map_err(advised)?;
        let filter = self.entity.entity();
        quotas.retain(|quota| filter.parts().all(|wanted| quota.entity.parts().any(|part| part == wanted)));
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let documents = quotas.iter().map(|ClientQuotas { entity, values, .. }| {
                let values: Map<_, _> = values.iter().map(|(key, value)| (key.clone(), number(*value))).collect();
                json!({ "entity": entity_document(entity), "quotas": values })
            });
            return Ok(write_json(&mut stdout, &Value::from_iter(documents))?);
        }
        let mut table = Table::new(["ENTITY", "QUOTA", ">LIMIT"]);
        for quota in &quotas {
            for (key, value) in &quota.values {
                table.push([quota.entity.to_string(), key.clone(), shown(key, *value)]);
            }
        }
        Ok(table.write(&mut stdout)?)
    }
}

impl Delete {
    async fn execute(self) -> Result<()> {
        let (admin, entity) = (self.cluster.connect().await?.admin(), self.entity.entity());
        let flags = [(PRODUCE, self.produce_rate), (FETCH, self.fetch_rate), (REQUEST, self.request_percentage)];
        let named: Vec<&str> = flags.into_iter().filter_map(|(key, is_named)| is_named.then_some(key)).collect();
        let quotas = admin.describe_client_quotas().await.map_err(advised)?;
        let keys = quotas.iter().filter(|quota| quota.entity == entity).flat_map(|quota| quota.values.keys());
        let keys = keys.map(String::as_str).filter(|key| named.is_empty() || named.contains(key));
        let changes: Vec<_> = keys.map(|key| (key, None)).collect();
        let mut report = Report::new(self.json);
        if !changes.is_empty() {
            admin.alter_client_quotas(&entity, &changes).await.map_err(advised)?;
        } else if !self.if_exists {
            let error = format!("{entity} has no such quota; `pillion quota list` lists the quotas");
            report.failed(json!({ "entity": entity_document(&entity) }), error);
        }
        for (key, _) in changes {
            let document = json!({ "entity": entity_document(&entity), "quota": key, "done": "deleted" });
            report.done(&format!("deleted {key} of {entity}"), document)?;
        }
        report.finish()
    }
}

/// Kafka's entity types with their names. The default entity of a type has the name `null`.
fn entity_document(entity: &QuotaEntity) -> Value {
    Value::Object(entity.parts().map(|(kind, name)| (kind.to_owned(), json!(name))).collect())
}

/// A whole number without a fraction in JSON.
fn number(value: f64) -> Value {
    if value.fract() == 0.0 && value.abs() <= RATE_MAX { json!(value as i64) } else { json!(value) }
}

fn shown(key: &str, value: f64) -> String {
    match key {
        PRODUCE | FETCH => format!("{}/s", size(value as u64)),
        REQUEST => format!("{value}%"),
        _ => value.to_string(),
    }
}

fn advised(error: AdminError) -> anyhow::Error {
    match error.error_code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => not_authorized("ALTER_CONFIGS", "DESCRIBE_CONFIGS"),
        _ => error.into(),
    }
}

/// Bytes per second. `kB`, `MB` and `GB` are powers of 1000; `KiB`, `MiB` and `GiB` are powers of 1024.
fn byte_rate(text: &str) -> Result<f64, &'static str> {
    let expected = "expected bytes per second, at least 1, such as 1048576, 500kB or 10MiB";
    let text = text.trim().trim_end_matches("/s");
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let unit = unit.trim_start();
    if unit.ends_with('b') && unit.starts_with(char::is_uppercase) {
        return Err("a lower-case b means bits; write the rate in bytes, such as 10MB");
    }
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" if !digits.contains('.') => 1,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        _ => return Err(expected),
    };
    let rate = (digits.parse::<f64>().map_err(|_| expected)? * factor as f64).round();
    if (1.0..=RATE_MAX).contains(&rate) { Ok(rate) } else { Err(expected) }
}

fn percentage(text: &str) -> Result<f64, &'static str> {
    let value = text.trim().trim_end_matches('%').trim_end().parse::<f64>().ok();
    value.filter(|value| value.is_finite() && *value > 0.0).ok_or("expected a percentage above 0, such as 50 or 12.5")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_has_an_optional_unit_and_an_ambiguous_one_is_refused() {
        for (text, rate) in
            [("1048576", 1048576.0), ("500kB", 5e5), ("1.5 MiB/s", 1572864.0), ("10mb", 1e7), ("2Ki", 2048.0)]
        {
            assert_eq!(byte_rate(text), Ok(rate), "{text}");
        }
        for text in ["", "0", "-1", "1,000", "1.000", "10Mb", "10Mbps", "MiB", "1e3", "99999999999GiB"] {
            assert!(byte_rate(text).is_err(), "{text}");
        }
        assert_eq!(percentage("12.5 %"), Ok(12.5));
        assert!(["0", "NaN", "inf", "12,5"].into_iter().all(|text| percentage(text).is_err()));
    }
}
