//! `pillion console`: opens the web console, logged in with the local credential.

use std::io::{IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde::Deserialize;

use super::flags::ConfigurationFlags;
use super::process::{self, Kind};
use crate::config::Process;
use crate::http_exchange;

const TIMEOUT: Duration = Duration::from_secs(15);

/// Open the web console, logged in
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion console           opens a browser, and prints the link
  pillion console --print   only prints the link

Run it in the project's folder, as the user that runs pillion. The link works once, within five
minutes, and gives every permission. On a server, first forward the console's port:
  ssh -L 9180:127.0.0.1:9180 SERVER")]
pub(super) struct Arguments {
    /// Print the link without opening a browser
    #[arg(long)]
    print: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

#[derive(Deserialize)]
struct Link {
    ticket: String,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            let link = link(&self.configuration.process()).await?;
            writeln!(std::io::stdout(), "{link}")?;
            if !self.print
                && std::io::stdout().is_terminal()
                && let Err(error) = open_browser(&link)
            {
                writeln!(std::io::stderr(), "Open that link in a browser. None could be started here: {error}")?;
            }
            Ok(())
        })
    }
}

async fn link(process: &Process) -> Result<String> {
    let Some((address, security)) = process.local_console() else {
        let address = process.console.as_ref().context("the console is off, or has a random port; see ui.listen")?;
        let response = http_exchange::send(address, "/api/overview", None, TIMEOUT).await;
        return match response.map(|response| response.status) {
            Ok(200) => Ok(format!("http://{address}/")),
            Ok(_) => bail!(
                "the console at {address} needs a login, but {} has no credential that this user can read. Run this command \
                 in the project's folder, as the user that runs pillion. A separate `pillion cdc` has no such credential, so \
                 log in there with a user of the cluster",
                process.data_directory.display()
            ),
            Err(_) => bail!("no console responds at {address}. Start pillion first, or check ui.listen"),
        };
    };
    let is_tls =
        process.local_login().and_then(|login| login.console.as_ref()).is_some_and(|(_, url)| url.starts_with("https"));
    let url = format!("{}://{address}/", if is_tls { "https" } else { "http" });
    let response =
        http_exchange::send_secured(&address, "/api/login-link", Some("{}"), &security, is_tls, TIMEOUT).await;
    let response = response.with_context(|| format!("the console at {address} does not respond"))?;
    if let Ok(Link { ticket }) = serde_json::from_str(&response.body) {
        return Ok(format!("{url}#ticket={ticket}"));
    }
    match http_exchange::send(&address, "/api/overview", None, TIMEOUT).await {
        // Its login is turned off.
        Ok(overview) if overview.status == 200 => Ok(url),
        _ => bail!("the console has refused the login with status {}: {}", response.status, response.body.trim()),
    }
}

/// Other users can see a command line, so the browser gets a private file that leads to the link.
fn open_browser(link: &str) -> std::io::Result<()> {
    let path = std::env::temp_dir().join(format!("pillion-console-{:016x}.html", rand::random::<u64>()));
    let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    writeln!(file, "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={link}\">")?;
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let started =
        Command::new(opener).arg(&path).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    if started.is_err() {
        std::fs::remove_file(path)?;
    }
    started.map(drop)
}
