//! The port through which the pytest fixtures and the Node.js helper control a `pillion dev` that they have started.
//!
//! A request is one line of JSON, and so is its response, which has a `result` or an `error`. The helpers come in the
//! same package as the program, so the protocol has no version. It reaches only the embedded databases.

use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::services::Services;
use crate::embedded_postgres::new_password;

const CLIENTS_MAX: usize = 16;
const REQUEST_BYTES_MAX: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Request {
    secret: String,
    #[serde(flatten)]
    command: Command,
}

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case")]
enum Command {
    Wait { services: Vec<String>, timeout: f64 },
    MakeDue { event_type: Option<String>, key: Option<String> },
}

/// Prints the line that the helpers wait for, and serves them until the result is dropped.
pub(super) async fn start(services: Services) -> Result<AbortOnDropHandle<()>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let secret = new_password();
    let greeting = json!({ "port": listener.local_addr()?.port(), "secret": secret, "services": services.addresses() });
    writeln!(std::io::stdout(), "Test control {greeting}")?;
    Ok(AbortOnDropHandle::new(tokio::spawn(accept(listener, secret.into(), Arc::new(services)))))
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

async fn respond(mut client: TcpStream, secret: Arc<str>, services: Arc<Services>) -> std::io::Result<()> {
    let response = match execute(&mut client, &secret, &services).await {
        Ok(result) => json!({ "result": result }),
        Err(error) => json!({ "error": format!("{error:#}") }),
    };
    timeout(REQUEST_TIMEOUT, client.write_all(format!("{response}\n").as_bytes())).await?
}

async fn execute(client: &mut TcpStream, secret: &str, services: &Services) -> Result<Value> {
    let mut line = String::new();
    timeout(REQUEST_TIMEOUT, BufReader::new(client.take(REQUEST_BYTES_MAX)).read_line(&mut line)).await??;
    let request: Request = serde_json::from_str(&line)?;
    ensure!(request.secret == secret, "the secret is wrong");
    match request.command {
        Command::Wait { services: names, timeout } => {
            services.wait_until_handled(&names, Duration::try_from_secs_f64(timeout)?).await?;
            Ok(Value::Null)
        }
        Command::MakeDue { event_type, key } => {
            Ok(services.make_due(event_type.as_deref(), key.as_deref()).await?.into())
        }
    }
}
