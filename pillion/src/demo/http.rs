//! Requests with JSON bodies to the demo's services.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::http_exchange::{self, HttpAnswer};

/// From connecting to the whole answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// The time for which a request is repeated. On a busy machine, the shop's own timeouts of a few seconds expire.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(60);
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Posts a body and returns the JSON of the response. A failed attempt may have been applied as well, so `body` is
/// called for each.
///
/// # Errors
/// When the server cannot be reached, is too slow, or keeps responding with anything but a 2xx status and JSON.
pub(super) async fn post_json(address: SocketAddr, path: &str, body: impl Fn() -> Value) -> Result<Value> {
    with_retries(&format!("POST http://{address}{path}"), async || post(address, path, &body()).await).await
}

/// Returns the JSON found at `path`.
///
/// # Errors
/// As [`post_json`].
pub(super) async fn get_json(address: SocketAddr, path: &str) -> Result<Value> {
    let get = async || {
        let answered = http_exchange::send(&address.to_string(), path, None, PATIENCE).await;
        answered.with_context(|| format!("cannot reach http://{address}{path}"))
    };
    with_retries(&format!("GET http://{address}{path}"), get).await
}

async fn with_retries(request: &str, send: impl AsyncFn() -> Result<HttpAnswer>) -> Result<Value> {
    let started = Instant::now();
    loop {
        let answer = send().await?;
        if answer.status < 500 || started.elapsed() > RETRY_TIME {
            return json_of(&answer).context(request.to_owned());
        }
        let caveat = if request.starts_with("POST") { " The failed attempt may take effect too." } else { "" };
        println!("  {request} returned HTTP {}, and is repeated.{caveat}", answer.status);
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Posts `body` and returns the status of the answer, whatever it is.
///
/// # Errors
/// When the server cannot be reached or is too slow.
pub(super) async fn post_for_status(address: SocketAddr, path: &str, body: &Value) -> Result<u16> {
    Ok(post(address, path, body).await?.status)
}

async fn post(address: SocketAddr, path: &str, body: &Value) -> Result<HttpAnswer> {
    let answered = http_exchange::send(&address.to_string(), path, Some(&body.to_string()), PATIENCE).await;
    answered.with_context(|| format!("cannot reach http://{address}{path}"))
}

fn json_of(answer: &HttpAnswer) -> Result<Value> {
    if !(200..300).contains(&answer.status) {
        bail!("the service returned status {}: {}", answer.status, answer.body.trim());
    }
    serde_json::from_str(&answer.body)
        .with_context(|| format!("the response with status {} is not JSON", answer.status))
}

#[cfg(test)]
mod tests;
