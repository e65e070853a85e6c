//! The risks about which a person must decide before a setup creates a slot, or adds a table to one.

use crate::catalog::Catalog;
use crate::config::{ConnectorConfig, SnapshotMode, SourceMode};
use crate::postgres::{Client, Control, ControlError};
use crate::preflight::{slot_made_at, slot_state};

/// A risk that a person can accept with `--accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    /// The outbox has rows that the slot will not deliver.
    EarlierRows,
    /// The server does not record commit times, so a recovery may swap two concurrent events of a key.
    NoCommitTimes,
    /// The server limits the slot's WAL, and that WAL is the only copy of some changes.
    WalLimit,
}

/// The risks that a setup of this connector has, each with a message that names the choices.
///
/// # Errors
/// When the database cannot be queried.
pub async fn risks(config: &ConnectorConfig) -> Result<Vec<(Risk, String)>, ControlError> {
    if config.source_options.mode == SourceMode::Polling {
        return Ok(Vec::new());
    }
    let control = Control::connect(&config.postgres).await?;
    if !is_first_slot(&control, config).await? {
        let joining = joining_tables_with_rows(&control, config).await?;
        return Ok(joining.iter().map(|table| (Risk::EarlierRows, joining_message(config, table))).collect());
    }
    let query = "SELECT current_setting('track_commit_timestamp') = 'on', current_setting('max_slot_wal_keep_size')";
    let row = control.client().query_one(query, &[]).await?;
    let mut risks = of_server(config, row.try_get(0)?, row.try_get(1)?);
    risks.extend(rows_before_slot(control.client(), config).await?.map(|message| (Risk::EarlierRows, message)));
    Ok(risks)
}

/// The reason why `auto.init` must not create the connector's first slot, if there is one.
pub(crate) async fn refusal_of_auto_init(
    control: &Control,
    config: &ConnectorConfig,
) -> Result<Option<String>, ControlError> {
    if !is_first_slot(control, config).await? {
        return Ok(None);
    }
    rows_before_slot(control.client(), config).await
}

/// The connector notices a lost slot by itself.
async fn is_first_slot(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    Ok(slot_state(control, &config.slot).await?.is_none() && slot_made_at(control, &config.source()).await?.is_none())
}

fn of_server(config: &ConnectorConfig, has_commit_times: bool, wal_limit: &str) -> Vec<(Risk, String)> {
    let mut risks = Vec::new();
    if !has_commit_times && !config.capture.is_enabled() {
        let message = "track_commit_timestamp is off, so a recovery could not publish events in the order of their commits. \
            Run `ALTER SYSTEM SET track_commit_timestamp = on` and restart PostgreSQL. If your provider does not allow \
            that, add --accept no-commit-times";
        risks.push((Risk::NoCommitTimes, message.to_owned()));
    }
    let loss = match config.published_message_prefix() {
        _ if config.capture.is_enabled() => "the tables are published again, but their changes in between are lost",
        Some(_) => "the unpublished logical messages are lost",
        None => return risks,
    };
    if wal_limit != "-1" {
        let message = format!(
            "max_slot_wal_keep_size is {wal_limit}. If pillion falls further behind than that, {loss}. To keep this limit, \
             which protects the database's disk, add --accept wal-limit. Otherwise set it to -1"
        );
        risks.push((Risk::WalLimit, message));
    }
    risks
}

async fn rows_before_slot(client: &Client, config: &ConnectorConfig) -> Result<Option<String>, ControlError> {
    // A Debezium file has Debezium's rules for them.
    let is_decided = config.source_options.snapshot != SnapshotMode::Never
        || config.is_given("snapshot")
        || config.takes_slot_over()
        || config.debezium.is_some();
    if config.capture.is_enabled() || is_decided {
        return Ok(None);
    }
    let catalog = Catalog::of(client, &config.tables, &config.publication).await?;
    for table in catalog.tables.iter().filter(|table| table.root().is_readable).map(|table| table.name()) {
        if !client.query(&format!("SELECT FROM {} LIMIT 1", table.quoted()), &[]).await?.is_empty() {
            return Ok(Some(format!(
                "{table} already has events, which the new slot {} would skip. To publish them, set the connector's \
                 snapshot = \"initial\". To skip them, set snapshot = \"never\"",
                config.slot
            )));
        }
    }
    Ok(None)
}

/// The outbox tables that already have rows, and that the publication of an existing slot lacks.
async fn joining_tables_with_rows(control: &Control, config: &ConnectorConfig) -> Result<Vec<String>, ControlError> {
    let mut names = Vec::new();
    if config.capture.is_enabled() || slot_state(control, &config.slot).await?.is_none() {
        return Ok(names);
    }
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    // A missing publication makes the slot unreadable, which the connector handles as a gap.
    if catalog.publication.is_none() {
        return Ok(names);
    }
    for member in catalog.members().filter(|member| member.published.is_none() && member.is_readable) {
        let query = format!("SELECT FROM ONLY {} LIMIT 1", member.name.quoted());
        if !control.client().query(&query, &[]).await?.is_empty() {
            names.push(member.name.to_string());
        }
    }
    Ok(names)
}

fn joining_message(config: &ConnectorConfig, table: &str) -> String {
    let name = config.deployment.connector_name.as_ref();
    let flag = name.map_or_else(String::new, |name| format!(" --connector {name}"));
    format!(
        "{table} already has rows, which the connector will not publish. To add the table, repeat this command with \
         --accept earlier-rows. If the rows have not been sent yet, then restart pillion and run `pillion outbox audit \
         --repair --since all{flag}`. That command may leave out old rows as unverifiable. Publish each of those with \
         `pillion outbox republish --id ID{flag}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wal_limit_is_a_risk_only_for_changes_that_no_table_keeps() {
        let risks = |settings: &[(&str, &str)], has_commit_times, wal_limit| {
            let mut config = ConnectorConfig::new("postgresql://a@localhost/a".parse().unwrap(), Vec::new());
            settings.iter().for_each(|(name, value)| config.set(name, value).unwrap());
            Vec::from_iter(of_server(&config, has_commit_times, wal_limit).into_iter().map(|(risk, _)| risk))
        };
        assert_eq!(risks(&[], true, "5GB"), []);
        assert_eq!(risks(&[], false, "-1"), [Risk::NoCommitTimes]);
        assert_eq!(risks(&[("message.prefix", "outbox")], true, "5GB"), [Risk::WalLimit]);
        assert_eq!(risks(&[("capture", "tables")], false, "5GB"), [Risk::WalLimit]);
        assert_eq!(risks(&[("capture", "tables")], false, "-1"), []);
    }
}
