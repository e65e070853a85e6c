//! `pillion cluster`: shows and changes a replica set. Its row in PostgreSQL provides the members' addresses and the
//! secret that they require.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use pillion_broker::{Arbiter, BrokerConfig, MemberStatus, ReplicaSetAdmin, ReplicaSetCommand, ReplicaSetStatus};
use serde_json::json;

use super::flags::{ConfigurationFlags, ReplicaSetFlags};
use super::process::{self, Kind};
use super::text::{Table, or_dash, write_columns, write_json};
use crate::arbiter::PostgresArbiter;
use crate::config::{Parts, replica_set_access};

/// The attempts to leave a proof in the row, which a change of the set may remove before a member has read it.
const PROOF_ATTEMPTS: usize = 3;
/// How long `repair` waits for the members to insert a row that the database has lost, in steps.
const ROW_POLLS: usize = 100;
const ROW_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Show and change a replica set: two or three brokers that hold the same data
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion cluster status --cluster postgresql://pillion:secret@db/pillion
  pillion cluster switchover --to 2
  pillion cluster remove 3

To form a set, start each node with its own node.id and addresses that the others can reach:
  pillion broker --cluster URL --set node.id=1 --listen HOST --set cluster.listener=HOST:9093
The first node keeps its data, and the others start with empty data directories.

These commands read the membership record in PostgreSQL, and connect to the members' cluster.listener.
All but status also write to it, to prove that the database is the members' and not a copy.
They take cluster.name and the TLS settings from --config, --set and PILLION_* variables.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the leader, the in-sync members and their lag
    #[command(after_help = "Examples:\n  pillion cluster status --cluster URL\n  pillion cluster status --json")]
    Status {
        #[command(flatten)]
        flags: Flags,
    },
    /// Hand the leadership to an in-sync follower, without losing records
    #[command(after_help = "Examples:\n  pillion cluster switchover\n  pillion cluster switchover --to 2")]
    Switchover {
        /// The successor's node.id [default: the preferred leader, or any in-sync follower]
        #[arg(long, value_name = "NODE")]
        to: Option<i32>,
        #[command(flatten)]
        flags: Flags,
    },
    /// Allow a node to join although the set has cluster.size members, or has removed it
    #[command(after_help = "Examples:\n  pillion cluster add 3\n\nThen start the node with an empty data directory.")]
    Add {
        /// The node's node.id
        node: i32,
        #[command(flatten)]
        flags: Flags,
    },
    /// Remove a follower from the set; its process then exits
    #[command(after_help = "Examples:\n  pillion cluster remove 3")]
    Remove {
        /// The follower's node.id
        node: i32,
        #[command(flatten)]
        flags: Flags,
    },
    /// Restore the membership record after PostgreSQL failed over or was restored, without waiting for lost members
    #[command(after_help = "\
Examples:
  pillion cluster repair

The set repairs the record by itself when that loses nothing. Use this command after the database was
moved or recreated, or if the missing members are lost: records that only they have are lost too.")]
    Repair {
        /// Do not ask before records are lost
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        flags: Flags,
    },
    /// Make a member the leader although it is not in sync; the records that it lacks are lost
    #[command(after_help = "\
Examples:
  pillion cluster elect 2 --unclean

Use it only if the members that the set waits for are lost. If the member lacks published outbox
events, its connector stops and explains how to continue. If the member is empty and there are
backups, restore one instead; without a terminal, the election then needs --yes.")]
    Elect {
        /// The member's node.id
        node: i32,
        /// Accept the loss of acknowledged records
        #[arg(long = "unclean", required = true)]
        _unclean: bool,
        /// Do not ask before records are lost
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        flags: Flags,
    },
}

#[derive(Debug, Args)]
struct Flags {
    #[command(flatten)]
    replica_set: ReplicaSetFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let is_confirmed = matches!(self.command, Command::Repair { yes: true, .. } | Command::Elect { yes: true, .. });
        let (flags, command, done, node) = match self.command {
            Command::Status { flags } => return process::run(Kind::Tool, status(&flags)),
            Command::Switchover { to, flags } => (flags, ReplicaSetCommand::Switchover { to }, "switched over to", to),
            Command::Add { node, flags } => (flags, ReplicaSetCommand::Add { node_id: node }, "invited", Some(node)),
            Command::Remove { node, flags } => {
                (flags, ReplicaSetCommand::Remove { node_id: node }, "removed", Some(node))
            }
            Command::Repair { flags, .. } => (flags, ReplicaSetCommand::Repair, "repaired", None),
            Command::Elect { node, flags, .. } => {
                (flags, ReplicaSetCommand::ElectUnclean { node_id: node }, "elected", Some(node))
            }
        };
        process::run(Kind::Tool, async {
            let (arbiter, config) = flags.access()?;
            let was_row_missing = command == ReplicaSetCommand::Repair && await_row(&arbiter).await?;
            let admin = ReplicaSetAdmin::connect_read_only(&arbiter, &config).await?;
            if let ReplicaSetCommand::ElectUnclean { node_id } = command
                && let Some(advice) = admin.restore_advice(node_id).await
            {
                let loss = format!("{advice} An election would start the set without their records.");
                ensure!(is_confirmed || can_ask(), "{loss} Nothing was changed; add --yes to accept that loss");
                confirm(&loss, is_confirmed)?;
            } else if let Some(loss) = admin.possible_loss(command).await {
                confirm(&loss, is_confirmed)?;
            }
            for attempt in 1..=PROOF_ATTEMPTS {
                match ReplicaSetAdmin::connect(&arbiter, &config).await?.execute(command).await {
                    Err(error) if error.is_unproven() && attempt < PROOF_ATTEMPTS => {}
                    // The members needed only the table.
                    Err(_) if was_row_missing && admin.status().await?.arbiter_problem.is_none() => break,
                    outcome => {
                        outcome?;
                        break;
                    }
                }
            }
            let (node, unnamed) = match command {
                ReplicaSetCommand::Switchover { to: None } => {
                    (admin.status().await.ok().and_then(|status| status.leader), "another member")
                }
                _ => (node, "the membership record"),
            };
            let mut stdout = io::stdout().lock();
            match node {
                _ if flags.json => {
                    write_json(&mut stdout, &json!({ "done": done.trim_end_matches(" to"), "nodeId": node }))?
                }
                Some(node) => writeln!(stdout, "{done} node {node}")?,
                None => writeln!(stdout, "{done} {unnamed}")?,
            }
            Ok(())
        })
    }
}

impl Flags {
    fn access(&self) -> Result<(PostgresArbiter, BrokerConfig)> {
        let parts = Parts { broker: true, connector: false };
        let layers = self.configuration.layers(parts, |layers| self.replica_set.add_to(layers));
        let (url, config) = replica_set_access(layers)?;
        let url = url.context(
            "no replica set is configured; pass --cluster postgresql://user:password@host:port/database, set \
             PILLION_CLUSTER, or pass a member's file with --config. For any other cluster, use `pillion status`",
        )?;
        Ok((PostgresArbiter::of_operator(url, &config), config))
    }
}

/// Returns whether the row is missing. It then creates a missing table, and gives the members time to insert their row.
async fn await_row(arbiter: &PostgresArbiter) -> Result<bool> {
    // The caller reports any error of reading.
    let is_missing = async || arbiter.read().await.is_ok_and(|reading| reading.row.is_none());
    if !is_missing().await {
        return Ok(false);
    }
    arbiter.create_table().await?;
    for _ in 0..ROW_POLLS {
        if !is_missing().await {
            break;
        }
        tokio::time::sleep(ROW_POLL_INTERVAL).await;
    }
    Ok(true)
}

fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Shows what a command would lose, and asks if there is a terminal.
fn confirm(loss: &str, is_confirmed: bool) -> Result<()> {
    eprintln!("{loss}");
    if !is_confirmed && can_ask() {
        eprint!("Continue? [y/N] ");
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        ensure!(["y", "yes"].contains(&&*answer.trim().to_ascii_lowercase()), "nothing was changed");
    }
    Ok(())
}

async fn status(flags: &Flags) -> Result<()> {
    let (arbiter, config) = flags.access()?;
    let status = ReplicaSetAdmin::connect_read_only(&arbiter, &config).await?.status().await?;
    let mut stdout = io::stdout().lock();
    if flags.json {
        return Ok(write_json(&mut stdout, &serde_json::to_value(&status)?)?);
    }
    let blocked = "blocked until a silent in-sync member returns or can be removed from the in-sync set";
    let waiting = if status.would_lose_records {
        format!(
            "nodes {:?}. Some records cannot be copied: repair the disk, or give them up with `elect`",
            status.waiting_for
        )
    } else {
        format!("nodes {:?}, which may have acknowledged records that the others lack", status.waiting_for)
    };
    let weaker = status.members.iter().filter(|member| !member.missing_security_settings.is_empty());
    let weaker = weaker.map(|it| format!("node {} lacks {}", it.node_id, it.missing_security_settings.join(", ")));
    let weaker = weaker.reduce(|all, one| format!("{all}; {one}"));
    let facts = [
        ("Replica set", Some(format!("{}, as node {} sees it", status.name, status.node_id))),
        ("Leader", Some(status.leader.map_or_else(|| "none".to_owned(), |node| format!("node {node}")))),
        ("Waiting for", (!status.waiting_for.is_empty()).then_some(waiting)),
        ("Backups", status.restore_advice.clone()),
        ("Epoch", Some(status.epoch.to_string())),
        ("Preferred leader", status.preferred_leader.map(|node| format!("node {node}"))),
        ("Unclean election", status.unclean_epoch.map(|epoch| format!("in epoch {epoch}"))),
        ("min.insync.replicas", Some(status.min_in_sync_replicas.to_string())),
        ("Commits", status.commits_blocked.then(|| blocked.to_owned())),
        ("PostgreSQL", Some(status.arbiter_problem.clone().unwrap_or_else(|| "ok".to_owned()))),
        ("Weaker security", weaker),
        ("Disk", status.log_failure.clone()),
    ];
    let facts: Vec<_> = facts.into_iter().filter_map(|(name, value)| Some(vec![name.to_owned(), value?])).collect();
    write_columns(&mut stdout, &facts)?;
    writeln!(stdout)?;
    let mut table = Table::new([">NODE", "ROLE", "STATE", ">LAG", "PEER ADDRESS", "LISTENERS"]);
    status.members.iter().for_each(|member| table.push(row(&status, member)));
    Ok(table.write(&mut stdout)?)
}

fn row(status: &ReplicaSetStatus, member: &MemberStatus) -> [String; 6] {
    let role = match member.node_id {
        node if node == status.node_id => status.role.name(),
        node if Some(node) == status.leader => "leader",
        _ => "follower",
    };
    let state = match (member.is_in_sync, member.is_silent) {
        (true, false) => "in sync",
        (true, true) => "in sync, silent",
        (false, false) => "catching up",
        (false, true) => "silent",
    };
    let listeners: Vec<_> = member.listeners.iter().map(|(name, address)| format!("{name}://{address}")).collect();
    let (node, lag) = (member.node_id.to_string(), or_dash(member.lag_records));
    [node, role.to_owned(), state.to_owned(), lag, member.peer_address.clone(), listeners.join(",")]
}
