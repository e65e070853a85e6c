//! Apache Kafka with the settings of its own `config/server.properties` and start script.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{Durability, Kafka};

/// Keeps the controller from fencing a broker whose process was paused.
pub(crate) const KAFKA_PAUSE_SETTING: (&str, &str) = ("broker.session.timeout.ms", "86400000");

const JAVA_FLAGS: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];
const SETTINGS: &str = "num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
num.partitions=1
";

/// Returns the command that starts a node in `folder`. The `addresses` are the broker's and its controller's.
pub(super) fn command(
    kafka: &Kafka,
    folder: &Path,
    addresses: [SocketAddr; 2],
    durability: Durability,
    settings: &[(&str, &str)],
) -> Result<Command> {
    let sync = if durability == Durability::Synced { "log.flush.interval.messages=1\n" } else { "" };
    let settings: String = settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let mut command = kafka.command(folder, addresses, &format!("{SETTINGS}{sync}{settings}"), &JAVA_FLAGS)?;
    command.current_dir(folder);
    Ok(command)
}

#[cfg(test)]
mod tests;
