//! The console of a replica set's member.

use std::sync::Arc;

use pillion_broker::{
    Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, Broker, BrokerConfig, SwapOutcome,
};

use crate::metrics::parse;
use crate::scene::{Answer, Scene, console, get};

struct Unreachable;

impl Arbiter for Unreachable {
    fn read(&self) -> ArbiterFuture<'_, ArbiterReading> {
        Box::pin(async { Err(ArbiterError::new("it is down")) })
    }

    fn swap(&self, _: Option<i64>, _: ArbiterRow) -> ArbiterFuture<'_, SwapOutcome> {
        Box::pin(async { Err(ArbiterError::new("it is down")) })
    }
}

/// The responses of a member that cannot reach its arbiter.
pub(crate) async fn of_joining_member<const N: usize>(paths: [&str; N]) -> [Answer; N] {
    let (console, directory) = (console(&[]).await, tempfile::tempdir().unwrap());
    let mut config = BrokerConfig::new(directory.path(), "127.0.0.1:0");
    config.set("cluster.listener", "127.0.0.1:0").unwrap();
    let broker = Broker::start_member(config, Arc::new(Unreachable)).await.unwrap();
    console.watched().broker_started(broker.observer());
    let mut responses = Vec::new();
    for path in paths {
        responses.push(get(&console, path).await);
    }
    broker.shutdown().await.unwrap();
    console.stop().await;
    responses.try_into().unwrap()
}

#[tokio::test]
async fn a_member_without_its_arbiter_is_alive_and_reports_why_it_is_not_ready() {
    let paths = ["/healthz", "/readyz", "/api/overview", "/api/replica-set", "/metrics"];
    let [alive, ready, overview, set, metrics] = of_joining_member(paths).await;
    assert_eq!((alive.status, ready.status), (200, 503));
    assert_eq!(overview.json()["hasReplicaSet"], true);
    let set = &set.json()["replicaSet"];
    assert!(set["role"] == "joining" && set["arbiterProblem"].is_string(), "{set}");
    for line in [
        r#"pillion_replica_set_role{replica_set="pillion",role="joining"} 1"#,
        r#"pillion_replica_set_has_leader{replica_set="pillion"} 0"#,
        r#"pillion_replica_set_arbiter_healthy{replica_set="pillion"} 0"#,
    ] {
        assert!(metrics.body.lines().any(|found| found == line), "{line} is not in\n{}", metrics.body);
    }
    assert!(parse(&metrics.body)["pillion_replica_set_unclean_epoch"].series.is_empty());
}

#[tokio::test]
async fn a_single_node_has_no_replica_set() {
    let scene = Scene::new(&[]).await;
    assert_eq!(scene.get("/api/replica-set").await.body, r#"{"replicaSet":null}"#);
    assert!(!scene.get("/metrics").await.body.contains("replica_set"));
    scene.stop().await;
}
