//! `pillion group list`.

use anyhow::Result;
use clap::Args;
use pillion_client::GroupListing;
use serde_json::{Value, json};

use super::lag::{GROUPS_MAX, lag_counter, lag_of};
use crate::cli::client::ClientFlags;
use crate::cli::text::{Table, or_dash, write_json};

/// List groups with their type, state and lag
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion group list
  pillion group list --state stable --state empty --json
  pillion group list --type share

LAG is the total of `pillion group describe`. It is shown for the first 200 groups.")]
pub(super) struct List {
    /// List only groups in this state, such as stable or empty; can be repeated
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<String>,
    /// List only groups of this type: classic, consumer, share or streams; can be repeated
    #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "consumer", "share", "streams"], ignore_case = true, hide_possible_values = true)]
    kinds: Vec<String>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl List {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let mut groups = client.admin().list_groups().await?;
        crate::cli::cluster::note_restriction(&client, "groups").await;
        let is_wanted = |state: &str| self.states.iter().any(|wanted| wanted.eq_ignore_ascii_case(state));
        groups.retain(|group| self.states.is_empty() || is_wanted(&group.state));
        groups.retain(|group| {
            // Brokers that report no type have only classic groups.
            let kind = if group.kind.is_empty() { "classic" } else { &group.kind };
            self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted.eq_ignore_ascii_case(kind))
        });
        let mut stdout = std::io::stdout().lock();
        if self.json {
            write_json(&mut stdout, &Value::from_iter(groups.iter().map(document)))?;
            return Ok(());
        }
        let mut table = Table::new(["GROUP", "STATE", "TYPE", "PROTOCOL", ">COORDINATOR", ">LAG"]);
        let (admin, counter) = (client.admin(), lag_counter(&client));
        for (index, GroupListing { group_id, protocol_type, state, kind, coordinator }) in
            groups.into_iter().enumerate()
        {
            let lag = if index < GROUPS_MAX { lag_of(&admin, &counter, &group_id).await.ok() } else { None };
            table.push([
                group_id,
                state,
                kind,
                protocol_type,
                coordinator.to_string(),
                or_dash(lag.map(|lag| lag.total())),
            ]);
        }
        Ok(table.write(&mut stdout)?)
    }
}

fn document(group: &GroupListing) -> Value {
    json!({
        "group": group.group_id,
        "state": group.state,
        "type": group.kind,
        "protocolType": group.protocol_type,
        "coordinator": group.coordinator,
    })
}
