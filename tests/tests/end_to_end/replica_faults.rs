//! A short run of `make replica-faults`: each kind of fault once, and then the planted anomalies.

use std::path::Path;

use anyhow::Result;
use pillion_test_kit::{program, succeed};
use tokio::process::Command;

#[tokio::test]
#[ignore = "needs root for network namespaces, and downloads the Java and librdkafka clients"]
async fn as_root_the_clients_of_a_replica_set_see_no_anomaly_under_faults() -> Result<()> {
    let mut command = Command::new("python3");
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("replicas/run.py")).arg(program::path("pillion")?);
    // The timeouts are long enough for a debug build on a busy machine.
    command.args(["--faults=20", "--seed=1", "--session-ms=1000", "--client-timeout-ms=10000", "--deadline=300"]);
    // The periodic scan could take a minute to find a flipped bit.
    command.arg("--unhurried=0");
    succeed(command.kill_on_drop(true)).await.map(drop)
}
