//! `pillion acl`: the access control lists of pillion's broker or of any Kafka cluster.

pub(super) mod permissions;

use std::io::Write;

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use pillion_client::{
    Acl, AclFilter, AclPatternType, AclPermission, AclResource, AclResourceType, AdminError, ErrorCode,
};
use serde_json::{Value, json};

use self::permissions::{Permissions, principal};
use super::client::ClientFlags;
use super::cluster::not_authorized;
use super::process::{self, Kind};
use super::report::Report;
use super::text::{Table, write_json};

/// List, grant, deny and revoke permissions (ACLs)
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion acl grant billing --consume orders --group billing
  pillion acl grant shop --produce 'orders.*'       every topic that starts with orders.
  pillion acl grant outbox --connector
  pillion acl deny '*' --produce audit --host 10.0.0.7
  pillion acl list billing
  pillion acl revoke billing --all")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "ls")]
    List(List),
    /// Allow a user to consume, produce, run a connector, or perform single operations
    #[command(aliases = ["allow", "add", "create"], after_help = "\
Examples:
  pillion acl grant billing --consume orders --group billing
  pillion acl grant shop --produce 'orders.*' --transactional-id 'shop-*'
  pillion acl grant outbox --connector --dry-run
  pillion acl grant cdc --connector --topic-prefix pillion    for --capture tables
  pillion acl grant monitor --operation describe --topic '*' --group '*' --cluster

A name that ends with * is a prefix, and * alone is every name. Quote it for the shell.")]
    Grant(Change),
    /// Deny operations to a user; a denial takes precedence over every grant
    #[command(after_help = "\
Examples:
  pillion acl deny intern --consume payroll
  pillion acl deny '*' --operation delete --topic 'orders.*'

Super users are not affected.")]
    Deny(Change),
    #[command(aliases = ["delete", "remove", "rm"])]
    Revoke(Revoke),
}

/// List ACLs
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion acl list
  pillion acl list billing --json
  pillion acl list --topic orders")]
struct List {
    /// Only the ACLs that apply to this user, including those for all users
    #[arg(value_name = "USER", value_parser = principal)]
    principal: Option<String>,
    /// Only the ACLs that apply to this topic, including prefixes and wildcards
    #[arg(long, group = "resource")]
    topic: Option<String>,
    /// Only the ACLs that apply to this group
    #[arg(long, group = "resource")]
    group: Option<String>,
    /// Only the ACLs that apply to this transactional id
    #[arg(long, value_name = "ID", group = "resource")]
    transactional_id: Option<String>,
    /// Only the ACLs of the cluster
    #[arg(long = "cluster", group = "resource")]
    on_cluster: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

#[derive(Debug, Args)]
struct Change {
    /// User name, a principal such as User:alice, or * for all users
    #[arg(value_name = "USER", value_parser = principal)]
    principal: String,
    /// Print the ACLs and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    permissions: Permissions,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Delete the ACLs that `grant` or `deny` creates with the same options
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion acl revoke billing --consume orders --group billing
  pillion acl revoke intern --denied --consume payroll
  pillion acl revoke billing --all --dry-run

Other ACLs may still allow the same operations; `pillion acl list USER` shows them.")]
struct Revoke {
    /// Every grant to the user, or with --denied every denial
    #[arg(long, group = "action", conflicts_with_all = permissions::FLAGS)]
    all: bool,
    /// Delete denials instead of grants
    #[arg(long)]
    denied: bool,
    /// Succeed if there is no such ACL
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    change: Change,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            match self.command {
                Command::List(list) => list.execute().await,
                Command::Grant(change) => change.create(AclPermission::Allow).await,
                Command::Deny(change) => change.create(AclPermission::Deny).await,
                Command::Revoke(revoke) => revoke.execute().await,
            }
        })
    }
}

impl List {
    async fn execute(self) -> Result<()> {
        use AclResourceType::{Group, Topic, TransactionalId};
        let named = [(Topic, self.topic), (Group, self.group), (TransactionalId, self.transactional_id)];
        let resource =
            named.into_iter().find_map(|(kind, name)| Some(AclResource::new(kind, name?, AclPatternType::Match)));
        let filter = AclFilter {
            resource: resource.or_else(|| self.on_cluster.then(AclResource::cluster)),
            ..AclFilter::default()
        };
        let mut acls = self.cluster.connect().await?.admin().describe_acls(&filter).await.map_err(advised)?;
        acls.retain(|acl| self.principal.as_ref().is_none_or(|one| *one == acl.principal || acl.principal == "User:*"));
        let mut stdout = std::io::stdout().lock();
        if self.json {
            return Ok(write_json(&mut stdout, &acls.iter().map(document).collect())?);
        }
        let mut table = Table::new(["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"]);
        for Acl { principal, permission, operation, resource, host, .. } in &acls {
            let (kind, pattern) = (resource.resource_type.name(), resource.pattern_type.name());
            table.push(
                [principal, permission.name(), operation.name(), kind, &resource.name, pattern, host]
                    .map(str::to_owned),
            );
        }
        Ok(table.write(&mut stdout)?)
    }
}

impl Change {
    async fn create(self, permission: AclPermission) -> Result<()> {
        let acls = self.permissions.acls(&self.principal, permission)?;
        if permission == AclPermission::Allow && self.permissions.consumes_without_group() {
            writeln!(std::io::stderr(), "warning: without --group this does not allow joining a consumer group")?;
        }
        if self.dry_run {
            return self.report("would create", acls.into_iter().map(|acl| (acl, Ok(()))));
        }
        let results = self.cluster.connect().await?.admin().create_acls(&acls).await.map_err(advised)?;
        self.report("created", acls.into_iter().zip(results))
    }

    fn report(&self, done: &str, outcomes: impl Iterator<Item = (Acl, Result<(), AdminError>)>) -> Result<()> {
        let mut report = Report::new(self.json);
        for (acl, result) in outcomes {
            let mut document = document(&acl);
            match result {
                Ok(()) => {
                    document["done"] = json!(done);
                    report.done(&format!("{done} {acl}"), document)?;
                }
                Err(error) if advice(&error).is_some() => return Err(advised(error)),
                Err(error) => report.failed(document, error.to_string()),
            }
        }
        report.finish()
    }
}

impl Revoke {
    async fn execute(self) -> Result<()> {
        let Change { principal, permissions, cluster, .. } = &self.change;
        let permission = if self.denied { AclPermission::Deny } else { AclPermission::Allow };
        let wanted = if self.all { Vec::new() } else { permissions.acls(principal, permission)? };
        let admin = cluster.connect().await?.admin();
        let mut filter = AclFilter::default();
        (filter.principal, filter.permission) = (Some(principal.clone()), Some(permission));
        let mut acls = admin.describe_acls(&filter).await.map_err(advised)?;
        acls.retain(|acl| self.all || wanted.contains(acl));
        if acls.is_empty() && !self.if_exists {
            let mut report = Report::new(self.change.json);
            let error = format!("{principal} has no such ACL; `pillion acl list` shows the names, patterns and hosts");
            report.failed(json!({ "principal": principal }), error);
            return report.finish();
        }
        if self.change.dry_run || acls.is_empty() {
            return self.change.report("would delete", acls.into_iter().map(|acl| (acl, Ok(()))));
        }
        let filters: Vec<_> = acls.iter().cloned().map(AclFilter::from).collect();
        let results = admin.delete_acls(&filters).await.map_err(advised)?;
        self.change.report("deleted", acls.into_iter().zip(results.into_iter().map(|result| result.map(drop))))
    }
}

fn document(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal,
        "permission": acl.permission.name(),
        "operation": acl.operation.name(),
        "resource_type": acl.resource.resource_type.name(),
        "resource_name": acl.resource.name,
        "pattern_type": acl.resource.pattern_type.name(),
        "host": acl.host,
    })
}

/// Advice for the errors that refuse a whole request.
fn advice(error: &AdminError) -> Option<anyhow::Error> {
    match error.error_code()? {
        ErrorCode::SecurityDisabled => Some(anyhow!(
            "the cluster has no authorizer (SECURITY_DISABLED); set super.users and \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on the broker"
        )),
        ErrorCode::ClusterAuthorizationFailed => Some(not_authorized("ALTER", "DESCRIBE")),
        _ => None,
    }
}

fn advised(error: AdminError) -> anyhow::Error {
    advice(&error).unwrap_or_else(|| error.into())
}
