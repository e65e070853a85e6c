//! `pillion security init`: the certificates, admin user and configuration files of a secured development broker.

mod certificates;
mod files;

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use pillion_cdc::shell_quoted;
use serde_json::json;

use self::certificates::Certificates;
use self::files::{CA, JAVA, LIBRDKAFKA, SERVER, Setup, USERS};
use super::password;
use super::text::{escaped_lines, write_json};

/// Set up TLS, authentication and ACLs for a broker
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion security init secure
  pillion broker --config secure/server.properties

See also `pillion user`, `pillion acl` and `pillion quota`.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Init(Init),
}

/// Create a development CA, a broker certificate, an admin user, and settings for the broker and its clients
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion security init secure
  pillion security init secure --host broker.internal --host 10.0.0.7 --port 9093

No file is ever overwritten. Files with keys or passwords are readable only by you. The settings
name the other files by absolute paths. In production, use certificates from your own CA.")]
struct Init {
    /// Directory for the files; it is created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Host name or IP address that clients connect to; can be repeated. The broker advertises the first. The
    /// certificate is always valid for localhost too
    #[arg(long = "host", value_name = "NAME", value_delimiter = ',', value_parser = host)]
    hosts: Vec<String>,
    /// Port of the broker
    #[arg(long, default_value_t = crate::config::KAFKA_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Address that the broker listens on [default: 127.0.0.1, or all addresses with a --host that is not local]
    #[arg(long, value_name = "IP")]
    listen_host: Option<IpAddr>,
    /// Name of the super user
    #[arg(long, value_name = "USER", default_value = "admin", value_parser = admin)]
    admin: String,
    /// Validity of the certificates, in days
    #[arg(long, default_value_t = 825, value_parser = clap::value_parser!(u16).range(1..=36500))]
    days: u16,
    /// Do nothing if the directory already has all the files
    #[arg(long)]
    if_not_exists: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let Command::Init(init) = self.command;
        init.execute()
    }
}

impl Init {
    fn execute(self) -> Result<()> {
        let directory = std::path::absolute(&self.directory).context("cannot resolve the directory")?;
        let text = directory.to_str().filter(|text| !text.contains(char::is_control));
        let text = text.context("the directory's path cannot be written in a configuration file; choose another")?;
        let mut stdout = std::io::stdout().lock();
        let existing: Vec<_> =
            files::NAMES.into_iter().filter(|name| directory.join(name).symlink_metadata().is_ok()).collect();
        if self.if_not_exists && existing.len() == files::NAMES.len() {
            return Ok(match self.json {
                true => write_json(&mut stdout, &json!({ "directory": text, "done": "unchanged" })),
                false => writeln!(stdout, "{text} is already set up"),
            }?);
        }
        if !existing.is_empty() {
            bail!("{text} already has {}, and nothing is overwritten; choose another directory", existing.join(", "));
        }
        let hosts = self.certificate_hosts();
        let setup = Setup {
            directory: text.trim_end_matches('/'),
            listener: address(&self.listen_host().to_string(), self.port),
            bootstrap: address(&hosts[0], self.port),
            admin: &self.admin,
            password: password::generate(),
            certificates: Certificates::generate(&hosts, self.days).context("cannot generate the certificates")?,
        };
        ensure!(!setup.directory.is_empty(), "the root directory cannot be used; choose another");
        setup.write()?;
        if self.json {
            let document = json!({
                "directory": setup.directory, "files": files::NAMES, "bootstrap": setup.bootstrap, "hosts": hosts,
                "admin": self.admin, "done": "created",
            });
            return Ok(write_json(&mut stdout, &document)?);
        }
        Ok(writeln!(stdout, "{}", escaped_lines(&instructions(&self.directory, &setup, &hosts)))?)
    }

    /// The names in the certificate, starting with the advertised one.
    fn certificate_hosts(&self) -> Vec<String> {
        let mut hosts = Vec::new();
        // An address is the default, because some clients log an error when localhost resolves to ::1 first.
        for host in self.hosts.iter().map(String::as_str).chain(["127.0.0.1", "localhost", "::1"]) {
            if !hosts.iter().any(|known| known == host) {
                hosts.push(host.to_owned());
            }
        }
        hosts
    }

    fn listen_host(&self) -> IpAddr {
        let is_local = |host: &String| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let first = self.hosts.first().and_then(|host| host.parse::<IpAddr>().ok());
        self.listen_host.unwrap_or(match first {
            _ if self.hosts.iter().all(is_local) => first.unwrap_or(Ipv4Addr::LOCALHOST.into()),
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        })
    }
}

fn instructions(directory: &Path, setup: &Setup<'_>, hosts: &[String]) -> String {
    let path = |name| shell_quoted(&directory.join(name).to_string_lossy());
    let [ca, users, server, java, librdkafka] = [CA, USERS, SERVER, JAVA, LIBRDKAFKA].map(path);
    let (admin, bootstrap, hosts) = (setup.admin, shell_quoted(&setup.bootstrap), hosts.join(", "));
    let indented = |settings: String| settings.lines().map(|line| format!("  {line}\n")).collect::<String>();
    let variables = indented(setup.variables());
    let (java_settings, librdkafka_settings) =
        (indented(setup.java("********")), indented(setup.librdkafka("********")));
    format!(
        "\
Created a development CA ({ca}), a certificate for {hosts}, and the super user {admin}.
The password of {admin} is in {users} and in the settings for Java and librdkafka.

To secure a project, add these variables to its production environment:
{variables}
Or start only a broker:
  pillion broker --config {server}

Connect as {admin}, and add a user:
  pillion profile set secure --command-config {java}
  pillion user create alice --generate --profile secure
  pillion acl grant alice --produce orders --consume orders --group alice --profile secure

Java clients and Kafka's tools ({java}):
{java_settings}
librdkafka ({librdkafka}):
{librdkafka_settings}
kcat:
  kcat -F {librdkafka} -b {bootstrap} -L"
    )
}

fn address(host: &str, port: u16) -> String {
    pillion_settings::address::join(host, port)
}

fn host(text: &str) -> Result<String, &'static str> {
    let text = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => {
            Err("clients cannot connect to this address; use it with --listen-host")
        }
        Ok(address) => Ok(address.to_string()),
        Err(_) if text.len() <= 253 && text.split('.').all(is_label) => Ok(text),
        Err(_) => Err("expected a host name or an IP address, without a scheme or a port"),
    }
}

/// A name that needs no escaping in any of the files.
fn admin(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte));
    if is_valid { Ok(text.to_owned()) } else { Err("expected letters, digits, '.', '_', '-' and '@'") }
}
