//! `pillion group config`: shows and changes the settings that the broker stores for a group.

use anyhow::Result;
use clap::Args;
use pillion_client::{ConfigChange, ConfigOperation, GroupSetting};
use serde_json::{Value, json};

use crate::cli::client::ClientFlags;
use crate::cli::report::Report;
use crate::cli::text::{Table, or_dash, write_json};
use crate::cli::topic::{assignment, explain_durations};

/// Show or change the settings of a consumer group (KIP-848) or share group
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group config workers
  pillion group config workers --set share.redelivery.backoff.ms=5000
  pillion group config billing --unset consumer.session.timeout.ms

The group does not have to exist, so it can be configured before its first member joins.")]
pub(super) struct Config {
    /// Group name
    group: String,
    /// Set a group setting; can be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// Remove a group setting, so that the broker's default applies; can be repeated
    #[arg(short, long, value_name = "KEY")]
    unset: Vec<String>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Config {
    pub(super) async fn execute(self) -> Result<()> {
        explain_durations(&self.set);
        let client = self.cluster.connect().await?;
        let (admin, group) = (client.admin(), self.group);
        let set =
            self.set.into_iter().map(|(name, value)| ConfigChange { name, operation: ConfigOperation::Set(value) });
        let unset = self.unset.into_iter().map(|name| ConfigChange { name, operation: ConfigOperation::Delete });
        let changes: Vec<_> = set.chain(unset).collect();
        if !changes.is_empty() {
            admin.alter_group_settings(&group, changes).await?;
            let mut report = Report::new(self.json);
            report.done(&format!("altered {group}"), json!({ "group": group, "done": "altered" }))?;
            return report.finish();
        }
        let settings = admin.group_settings(&group).await?;
        let source = |setting: &GroupSetting| if setting.is_set { "group" } else { "default" };
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let document = |one: &GroupSetting| json!({ "name": one.name, "value": one.value, "source": source(one) });
            write_json(&mut stdout, &Value::from_iter(settings.iter().map(document)))?;
            return Ok(());
        }
        let mut table = Table::new(["SETTING", "VALUE", "SOURCE"]);
        for one in &settings {
            table.push([
                one.name.clone(),
                or_dash(one.value.as_ref().filter(|value| !value.is_empty())),
                source(one).to_owned(),
            ]);
        }
        Ok(table.write(&mut stdout)?)
    }
}
