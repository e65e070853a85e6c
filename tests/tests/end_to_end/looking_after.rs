//! An outbox in its life, from the command line: looked at, pruned, and published again to a cluster that lost it.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use serde_json::Value;

use super::consumed::{group_member, read_until};

/// Runs one of the commands about this database and broker.
async fn pillion(postgres: &Server, broker: &str, arguments: &[&str]) -> Result<(bool, String, String)> {
    let command = Pillion::default().args(arguments).args(["--postgres", &postgres.url(), "--bootstrap", broker]);
    command.output().await.map(|(code, stdout, stderr)| (code == 0, stdout, stderr))
}

async fn json(postgres: &Server, broker: &str, arguments: &[&str]) -> Result<Value> {
    let (_, stdout, stderr) = pillion(postgres, broker, arguments).await?;
    let document: Value = serde_json::from_str(&stdout).with_context(|| format!("{stdout}{stderr}"))?;
    Ok(document[0].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outbox_is_looked_at_pruned_and_published_again() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let mut broker = Cluster::start(&Kind::first()?).await?;
    let address = broker.address();

    let before = json(&postgres, &address, &["doctor", "--json"]).await?;
    ensure!(before["ready"] == false, "{before}");
    let checks: Vec<&str> =
        before["checks"].as_array().into_iter().flatten().filter_map(|one| one["check"].as_str()).collect();
    ensure!(checks.starts_with(&["connection", "server", "role"]), "{checks:?}");
    ensure!(checks.ends_with(&["broker", "topics", "transactions"]), "{checks:?}");
    let (is_well, stdout, stderr) = pillion(&postgres, &address, &["doctor"]).await?;
    ensure!(!is_well && stdout.contains("pillion outbox init") && stderr.contains("checks failed"), "{stdout}{stderr}");
    let (has_slot, _, stderr) = pillion(&postgres, &address, &["outbox", "status"]).await?;
    ensure!(!has_slot && stderr.contains("does not exist"), "{stderr}");

    let mut relay = Pillion::connector(&postgres.url(), &address).arg("--auto-init").spawn()?;
    wait_for("the connector", || async {
        let ready = json(&postgres, &address, &["doctor", "--json"]).await?;
        Ok((ready["ready"] == true && ready.to_string().contains("is in use by")).then_some(()))
    })
    .await
    .with_context(|| relay.log())?;
    for (number, days) in [(1, 9), (2, 8), (3, 0)] {
        let insert = format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, created_at)
             VALUES ('00000000-0000-0000-0000-00000000000{number}', 'order', '1', 'Placed', '{{}}', now() - interval '{days} days')"
        );
        client.batch_execute(&insert).await?;
    }
    let status = wait_for("the last row's progress", || async {
        let status = json(&postgres, &address, &["outbox", "status", "--json"]).await?;
        let last = status["progress"]["lastEventId"].as_str().unwrap_or_default().to_owned();
        Ok(last.ends_with('3').then_some(status))
    })
    .await
    .with_context(|| relay.log())?;
    ensure!(status["slot"]["walStatus"] == "reserved" && status["deadLetters"] == 0, "{status}");
    ensure!(status["tables"][0]["table"] == "public.outbox", "{status}");
    let (is_well, stdout, stderr) = pillion(&postgres, &address, &["outbox", "status"]).await?;
    ensure!(
        is_well && stdout.contains("held by pillion pillion") && stdout.contains("max_slot_wal_keep_size"),
        "{stdout}{stderr}"
    );

    let prune = ["outbox", "prune", "--older-than", "7d"];
    let (_, stdout, _) = pillion(&postgres, &address, &[&prune[..], &["--dry-run"]].concat()).await?;
    ensure!(stdout == "public.outbox: 2 rows would be deleted\n", "{stdout}");
    let (_, stdout, stderr) = pillion(&postgres, &address, &prune).await?;
    ensure!(stdout == "public.outbox: 2 rows deleted\n", "{stdout}{stderr}");

    let republish = ["outbox", "republish", "--from", "00000000-0000-0000-0000-000000000003"];
    let (is_done, _, stderr) = pillion(&postgres, &address, &republish).await?;
    ensure!(!is_done && stderr.contains("Stop that connector first"), "{stderr}");
    relay.terminate().await?;
    // The cluster's volume is gone.
    broker = Cluster::start(&Kind::first()?).await?;
    let (is_done, stdout, stderr) = pillion(&postgres, &broker.address(), &republish).await?;
    ensure!(is_done && stdout.contains("outbox.event.order: 1 records"), "{stdout}{stderr}");
    let reader = group_member(&broker.address(), "reader", &["outbox.event.order"])?;
    let read = read_until(&reader, |read| !read.is_empty()).await?;
    ensure!(read[0].header("id") == Some("00000000-0000-0000-0000-000000000003"), "{read:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_says_what_is_wrong_with_the_cluster_and_leaves_no_topic_there() -> Result<()> {
    let postgres = Server::start().await?;
    let mut broker = Cluster::start(&Kind::first()?).await?;
    let address = broker.address();
    Pillion::new("outbox init --apply --postgres").arg(postgres.url()).succeed().await?;
    let (is_well, stdout, stderr) = pillion(&postgres, &address, &["doctor"]).await?;
    ensure!(is_well, "{stdout}{stderr}");

    let replicated = ["doctor", "--set", "topic.creation.default.replication.factor=3"];
    let (is_well, stdout, _) = pillion(&postgres, &address, &replicated).await?;
    let expected = "Check topic.creation.default.partitions, topic.creation.default.replication.factor";
    ensure!(!is_well && stdout.contains(expected), "{stdout}");
    let (_, stdout, _) = pillion(&postgres, &address, &["doctor", "--set", "delivery=at-least-once"]).await?;
    ensure!(stdout.contains("not needed: delivery is at-least-once"), "{stdout}");
    let topics = Pillion::new("topic list -b").arg(&address).succeed().await?;
    ensure!(!topics.contains("doctor"), "{topics}");

    broker.kill().await?;
    let (is_well, stdout, stderr) = pillion(&postgres, &address, &["doctor"]).await?;
    let is_named =
        stdout.contains(&format!("no broker is reachable at {address}")) && stdout.contains("Check bootstrap.servers");
    ensure!(!is_well && is_named && stderr.contains("one check failed"), "{stdout}{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_every_second_goes_on_over_what_fails_until_it_is_told_to_stop() -> Result<()> {
    let mut postgres = Server::start().await?;
    let broker = Cluster::start(&Kind::first()?).await?;
    let relay = Pillion::connector(&postgres.url(), &broker.address()).arg("--auto-init").spawn()?;

    // The table and the slot may not be there yet: that is said, and tried again.
    let prune = Pillion::new("outbox prune --older-than 1d --every 1s -b").arg(broker.address());
    let mut prune = prune.args(["--postgres", &postgres.url()]).spawn()?;
    for _ in 0..2 {
        wait_for("the row to be removed", || async {
            let client = postgres.connect().await?;
            let is_there = "SELECT to_regclass('outbox') IS NOT NULL AND EXISTS
                (SELECT FROM pg_replication_slots WHERE active AND NOT temporary)";
            if !client.query_one(is_there, &[]).await?.get::<_, bool>(0) {
                return Ok(None);
            }
            let row = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, created_at)
                SELECT '00000000-0000-0000-0000-000000000001', 'order', '1', 'Placed', now() - interval '2 days'
                WHERE NOT EXISTS (SELECT FROM outbox)";
            let was_gone = client.execute(row, &[]).await? == 1;
            Ok(was_gone.then_some(()))
        })
        .await
        .with_context(|| prune.log())?;
        postgres.kill()?;
        postgres.restart().await?;
    }
    wait_for("the last row to be removed", || async {
        let client = postgres.connect().await?;
        Ok((client.query_one("SELECT count(*) FROM outbox", &[]).await?.get::<_, i64>(0) == 0).then_some(()))
    })
    .await
    .with_context(|| format!("{}\n{}", prune.log(), relay.log()))?;
    prune.terminate().await
}
