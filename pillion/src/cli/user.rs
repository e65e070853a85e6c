//! `pillion user`: the SCRAM users of pillion's broker or of any Kafka cluster.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, Subcommand};
use pillion_client::{Admin, AdminError, ErrorCode, ScramMechanism, ScramUser};
use serde_json::{Value, json};

use super::client::ClientFlags;
use super::cluster::not_authorized;
use super::password::PasswordFlags;
use super::process::{self, Kind};
use super::report::Report;
use super::text::{Table, write_json};

/// Kafka's default and minimum.
const ITERATIONS_DEFAULT: u16 = 4096;

/// Create, list and delete SCRAM users, and set their passwords
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion user create alice                   asks for the password
  pillion user create billing --generate
  pillion user set-password alice --password-file new-password.txt
  pillion user list
  pillion user delete alice

A new user has no permissions on a cluster with ACLs; see `pillion acl grant`.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "add")]
    Create(Create),
    #[command(aliases = ["passwd", "update"])]
    SetPassword(SetPassword),
    #[command(alias = "ls")]
    List(List),
    #[command(alias = "rm")]
    Delete(Delete),
}

/// Create a user, by default for both SCRAM-SHA-256 and SCRAM-SHA-512
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion user create alice
  pillion user create billing --generate --json
  pillion user create orders --password-file /run/secrets/orders --if-not-exists")]
struct Create {
    #[command(flatten)]
    credential: Credential,
    /// Do nothing if the user already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Replace a user's password, for every mechanism that the user has
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion user set-password alice
  pillion user set-password billing --generate

Open connections stay authenticated until they close or must re-authenticate.")]
struct SetPassword {
    #[command(flatten)]
    credential: Credential,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

#[derive(Debug, Args)]
struct Credential {
    /// User name
    #[arg(value_name = "USER", value_parser = name)]
    user: String,
    #[command(flatten)]
    password: PasswordFlags,
    /// Add a credential for SCRAM-SHA-256 or SCRAM-SHA-512; can be repeated
    #[arg(long = "mechanism", value_name = "MECHANISM", value_delimiter = ',', value_parser = mechanism)]
    mechanisms: Vec<ScramMechanism>,
    /// Number of hash iterations, from 4096 to 16384 [default: the user's current number, or 4096]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(4096..=16384))]
    iterations: Option<u16>,
}

/// List the users and their mechanisms
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion user list
  pillion user list --json

Users of PLAIN, OAUTHBEARER and client certificates are not stored in the cluster, so they are not listed.")]
struct List {
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Delete users
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion user delete alice
  pillion user delete alice billing --if-exists

ACLs and quotas stay, and on Apache Kafka so do open connections.
`pillion acl revoke USER --all` ends a user's access at once.")]
struct Delete {
    /// User names
    #[arg(required = true, value_name = "USER", value_parser = name)]
    users: Vec<String>,
    /// Ignore users that do not exist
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
        // The prompt comes first, because it blocks.
        let password = match &self.command {
            Command::Create(Create { credential, .. }) | Command::SetPassword(SetPassword { credential, .. }) => {
                credential.password.read()?
            }
            Command::List(_) | Command::Delete(_) => String::new(),
        };
        process::run(Kind::Tool, async {
            match self.command {
                Command::Create(create) => create.execute(&password).await,
                Command::SetPassword(set) => set.execute(&password).await,
                Command::List(list) => list.execute().await,
                Command::Delete(delete) => delete.execute().await,
            }
        })
    }
}

impl Create {
    async fn execute(mut self, password: &str) -> Result<()> {
        let admin = self.cluster.connect().await?.admin();
        let user = &self.credential.user;
        match find(&admin, user).await? {
            Some(_) if self.if_not_exists => return Report::new(self.json).finish(),
            Some(_) => bail!("user {user} already exists; change the password with `pillion user set-password {user}`"),
            None if self.credential.mechanisms.is_empty() => self.credential.mechanisms = ScramMechanism::ALL.to_vec(),
            None => {}
        }
        self.credential.store(&admin, &[], password, "created", self.json).await
    }
}

impl SetPassword {
    async fn execute(self, password: &str) -> Result<()> {
        let admin = self.cluster.connect().await?.admin();
        let user = &self.credential.user;
        let found = find(&admin, user).await?.with_context(|| not_found(user))?;
        self.credential.store(&admin, &found.credentials, password, "updated", self.json).await
    }
}

impl Credential {
    /// Writes the requested credentials and replaces all `existing` ones, so that the old password works for none.
    async fn store(
        &self,
        admin: &Admin,
        existing: &[(ScramMechanism, i32)],
        password: &str,
        done: &str,
        is_json: bool,
    ) -> Result<()> {
        let mut wanted: BTreeMap<_, _> = self.mechanisms.iter().map(|&one| (one, ITERATIONS_DEFAULT)).collect();
        wanted.extend(existing.iter().map(|&(one, count)| (one, count.try_into().unwrap_or(ITERATIONS_DEFAULT))));
        let (user, mut stored) = (&self.user, Vec::new());
        for (mechanism, iterations) in wanted {
            match admin.set_scram_credential(user, mechanism, password, self.iterations.unwrap_or(iterations)).await {
                Ok(()) => stored.push(mechanism.name()),
                Err(error) if stored.is_empty() => return Err(advised(error)),
                Err(error) => bail!(
                    "only the password for {} was stored: {error}; run `pillion user set-password USER --mechanism {}`",
                    stored.join(", "),
                    mechanism.name()
                ),
            }
        }
        let mut line = format!("{done} user {user} ({})", stored.join(", "));
        let mut document = json!({ "user": user, "mechanisms": stored, "done": done });
        if self.password.generate {
            line.push_str(&format!(" with password {password}"));
            document["password"] = json!(password);
        }
        let mut report = Report::new(is_json);
        report.done(&line, document)?;
        report.finish()
    }
}

impl List {
    async fn execute(self) -> Result<()> {
        let users = self.cluster.connect().await?.admin().describe_scram_users(None).await.map_err(advised)?;
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let documents = users.iter().map(|user| {
                let credentials = user.credentials.iter();
                let credentials =
                    credentials.map(|(one, count)| json!({ "mechanism": one.name(), "iterations": count }));
                json!({ "name": user.name, "credentials": Value::from_iter(credentials) })
            });
            return Ok(write_json(&mut stdout, &Value::from_iter(documents))?);
        }
        let mut table = Table::new(["USER", "MECHANISMS"]);
        for user in users {
            let mechanisms: Vec<_> = user.credentials.iter().map(|(mechanism, _)| mechanism.name()).collect();
            table.push([user.name, mechanisms.join(", ")]);
        }
        Ok(table.write(&mut stdout)?)
    }
}

impl Delete {
    async fn execute(self) -> Result<()> {
        let admin = self.cluster.connect().await?.admin();
        let mut report = Report::new(self.json);
        for user in &self.users {
            match delete(&admin, user).await {
                Ok(true) => report.done(&format!("deleted user {user}"), json!({ "user": user, "done": "deleted" }))?,
                Ok(false) if self.if_exists => {}
                Ok(false) => report.failed(json!({ "user": user }), not_found(user)),
                Err(error) => report.failed(json!({ "user": user }), format!("{error:#}")),
            }
        }
        report.finish()
    }
}

/// Deletes every credential of a user, and returns whether there was one.
async fn delete(admin: &Admin, user: &str) -> Result<bool> {
    let Some(found) = find(admin, user).await? else { return Ok(false) };
    for (mechanism, _) in found.credentials {
        match admin.delete_scram_credential(user, mechanism).await {
            Err(error) if error.error_code() != Some(ErrorCode::ResourceNotFound) => return Err(advised(error)),
            _ => {}
        }
    }
    Ok(true)
}

pub(super) async fn find(admin: &Admin, user: &str) -> Result<Option<ScramUser>> {
    Ok(admin.describe_scram_users(Some(&[user.to_owned()])).await.map_err(advised)?.pop())
}

fn not_found(user: &str) -> String {
    format!("user {user} does not exist; `pillion user list` lists the users")
}

fn advised(error: AdminError) -> anyhow::Error {
    match error.error_code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => not_authorized("ALTER", "DESCRIBE"),
        Some(ErrorCode::UnsupportedVersion) => {
            anyhow!("{error}; this cluster does not manage users through Kafka's API, so use its provider's tools")
        }
        _ => error.into(),
    }
}

/// A user name. It may be written as a principal, with `User:`.
pub(super) fn name(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let name = match text.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("User") => name.trim_start(),
        _ => text,
    };
    let is_valid = !name.is_empty() && !name.contains(char::is_control);
    if is_valid { Ok(name.to_owned()) } else { Err("expected a user name without control characters") }
}

fn mechanism(text: &str) -> Result<ScramMechanism, &'static str> {
    let text = text.trim().replace('_', "-");
    let found = ScramMechanism::ALL.iter().find(|known| known.name().eq_ignore_ascii_case(&text));
    found.copied().ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}
