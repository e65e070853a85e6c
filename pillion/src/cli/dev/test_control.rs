//! The port through which `pillion test` controls `pillion dev`.
//!
//! A request is one line of JSON, and so is its response. Both ends are the same program, so the protocol has no version.
//! It reaches only the embedded databases.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::services::Services;
use crate::embedded_postgres::new_password;

/// The variable with the [`Address`]. It takes precedence over the file.
pub(in crate::cli) const VARIABLE: &str = "PILLION_TEST_CONTROL";
/// The file in `.pillion-dev` with the [`Address`].
pub(in crate::cli) const FILE: &str = "test-control";

const CLIENTS_MAX: usize = 16;
const LINE_BYTES_MAX: u64 = 64 << 10;
const LINE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a command may take beyond its own timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The port on 127.0.0.1, and the secret that a request needs.
pub(in crate::cli) struct Address {
    port: u16,
    secret: String,
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.port, self.secret)
    }
}

impl FromStr for Address {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (port, secret) = text.trim().split_once(':').context("expected a port and a secret")?;
        Ok(Self { port: port.parse().context("expected a port")?, secret: secret.to_owned() })
    }
}

#[derive(Deserialize, Serialize)]
pub(in crate::cli) enum Command {
    Wait { services: Vec<String>, timeout: Duration },
    MakeDue { event_type: Option<String>, key: Option<String> },
}

#[derive(Deserialize, Serialize)]
struct Request {
    secret: String,
    command: Command,
}

/// The number of events that have become due, or the text of an error.
type Response = Result<Option<u64>, String>;

/// Sends a command to `pillion dev`, and returns the number of events that it has made due.
pub(in crate::cli) async fn send(address: &Address, command: Command) -> Result<Option<u64>> {
    let limit = match command {
        Command::Wait { timeout, .. } => timeout.saturating_add(RESPONSE_TIMEOUT),
        Command::MakeDue { .. } => RESPONSE_TIMEOUT,
    };
    let exchange = async {
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, address.port)).await?;
        write_line(&mut server, &Request { secret: address.secret.clone(), command }).await?;
        read_line::<Response>(&mut server, limit).await
    };
    exchange.await.context("`pillion dev` did not respond")?.map_err(|error| anyhow!(error))
}

/// Serves the commands until the handle is dropped.
pub(super) async fn start(services: Services) -> Result<(Address, AbortOnDropHandle<()>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = Address { port: listener.local_addr()?.port(), secret: new_password() };
    let serving = tokio::spawn(accept(listener, address.secret.as_str().into(), Arc::new(services)));
    Ok((address, AbortOnDropHandle::new(serving)))
}

async fn accept(listener: TcpListener, secret: Arc<str>, services: Arc<Services>) {
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                Ok((client, _)) => drop(clients.spawn(respond(client, Arc::clone(&secret), Arc::clone(&services)))),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
            Some(_) = clients.join_next() => {}
        }
    }
}

async fn respond(mut client: TcpStream, secret: Arc<str>, services: Arc<Services>) -> Result<()> {
    let response: Response = execute(&mut client, &secret, &services).await.map_err(|error| format!("{error:#}"));
    write_line(&mut client, &response).await
}

async fn execute(client: &mut TcpStream, secret: &str, services: &Services) -> Result<Option<u64>> {
    let request: Request = read_line(client, LINE_TIMEOUT).await?;
    ensure!(request.secret == secret, "the secret is wrong");
    match request.command {
        Command::Wait { services: names, timeout } => services.wait_until_handled(&names, timeout).await.map(|()| None),
        Command::MakeDue { event_type, key } => {
            services.make_due(event_type.as_deref(), key.as_deref()).await.map(Some)
        }
    }
}

async fn read_line<T: serde::de::DeserializeOwned>(stream: &mut TcpStream, limit: Duration) -> Result<T> {
    let mut line = String::new();
    timeout(limit, BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)).await??;
    Ok(serde_json::from_str(&line)?)
}

async fn write_line(stream: &mut TcpStream, message: &impl Serialize) -> Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    Ok(timeout(LINE_TIMEOUT, stream.write_all(line.as_bytes())).await??)
}
