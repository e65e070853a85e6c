//! Consumer groups (KIP-848) and share groups from the command line, and the work queue example.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Program, Running, tool, wait_for};
use serde_json::{Value, json};

async fn start() -> Result<Running> {
    Pillion::server("broker")
        .set([
            "group.consumer.min.heartbeat.interval.ms=100",
            "group.consumer.heartbeat.interval.ms=100",
            "group.share.min.heartbeat.interval.ms=100",
            "group.share.heartbeat.interval.ms=100",
        ])
        .start()
        .await
}

async fn describe(broker: &Running, group: &str) -> Result<Value> {
    Ok(broker.cli("group describe --json").arg(group).json().await?[0].take())
}

/// The group's description once `count` members have partitions.
async fn with_members(broker: &Running, group: &str, count: usize) -> Result<Value> {
    wait_for("the members", || async {
        let described = describe(broker, group).await?;
        let members = described["members"].as_array().context("members are listed")?;
        Ok((members.iter().filter(|member| member["assigned"] != json!([])).count() == count)
            .then(|| described.clone()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_both_protocols_share_a_consumer_group() -> Result<()> {
    let broker = start().await?;
    broker.cli("topic create orders -p 2").succeed().await?;
    broker.cli("produce orders -p 0").input("a\nb\nc\n").succeed().await?;
    let consume = "consume orders --group billing --group-protocol consumer";
    assert_eq!(broker.cli(&format!("{consume} -n 2")).succeed().await?, "a\nb\n");
    let described = describe(&broker, "billing").await?;
    assert_eq!((&described["type"], &described["lag"]), (&json!("consumer"), &json!(1)), "{described}");
    broker.cli("group reset-offsets billing --topic orders --shift-by -1 --execute").succeed().await?;
    assert_eq!(broker.cli(&format!("{consume} --exit-at-end")).succeed().await?, "b\nc\n");

    let mut newer = broker.cli(consume).spawn()?;
    with_members(&broker, "billing", 1).await?;
    let mut classic = broker.cli("consume orders --group billing").spawn()?;
    let described = with_members(&broker, "billing", 2).await?;
    ensure!(described["type"] == "consumer" && described["epoch"].as_i64() > Some(0), "{described}");
    let text = broker.cli("group describe billing").succeed().await?;
    ensure!(text.contains("type consumer") && text.contains("members on the classic protocol"), "{text}");
    let error = broker.cli("consume orders --share-group billing").fail().await?;
    ensure!(error.contains("not a share group"), "{error}");
    classic.terminate().await?;
    newer.terminate().await?;
    assert_eq!(broker.cli("group delete billing").succeed().await?, "deleted billing\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_is_read_reset_and_deleted() -> Result<()> {
    let broker = start().await?;
    broker.cli("topic create jobs -p 1").succeed().await?;
    broker.cli("produce jobs").input("a\nb\nc\nd\n").succeed().await?;
    broker.cli("group config workers --set share.auto.offset.reset=earliest").succeed().await?;
    let settings = broker.cli("group config workers --json").json().await?;
    let set: Vec<_> = settings.as_array().context("a list")?.iter().filter(|one| one["source"] == "group").collect();
    assert_eq!(set, [&json!({ "name": "share.auto.offset.reset", "value": "earliest", "source": "group" })]);
    let error = broker.cli("group config workers --set share.delivery.count.limit=0").fail().await?;
    ensure!(error.contains("INVALID_CONFIG"), "{error}");

    let consume = "consume jobs --share-group workers";
    assert_eq!(broker.cli(&format!("{consume} -n 1")).succeed().await?, "a\n");
    assert_eq!(broker.cli(&format!("{consume} -n 1 --ack reject")).succeed().await?, "b\n");
    assert_eq!(broker.cli(&format!("{consume} -n 1 --ack release")).succeed().await?, "c\n");
    let described = describe(&broker, "workers").await?;
    ensure!(described["type"] == "share" && described["lag"] == 2, "{described}");
    assert_eq!(described["partitions"][0]["startOffset"], 2);
    let rest = broker.cli(&format!("{consume} --exit-at-end")).succeed().await?;
    ensure!(["d\nc\n", "c\nd\n"].contains(&rest.as_str()), "{rest}");
    assert_eq!(broker.cli("group list --type share -J").json().await?[0]["group"], "workers");
    assert_eq!(broker.cli("group list --type classic -J").json().await?, json!([]));

    let reset = "group reset-offsets workers --topic jobs --shift-by -1 --execute";
    let mut member = broker.cli(consume).spawn()?;
    with_members(&broker, "workers", 1).await?;
    ensure!(broker.cli(reset).fail().await?.contains("stop them first"));
    member.terminate().await?;
    broker.cli(reset).succeed().await?;
    assert_eq!(broker.cli(&format!("{consume} -n 1")).succeed().await?, "d\n");

    ensure!(broker.cli("group delete-offsets workers --topic jobs:0").fail().await?.contains("whole topics"));
    broker.cli("group delete-offsets workers --topic jobs").succeed().await?;
    assert_eq!(describe(&broker, "workers").await?["partitions"], json!([]));
    broker.cli("group delete workers").succeed().await?;
    broker.cli("group reset-offsets others --share --topic jobs --to 1 --execute").succeed().await?;
    assert_eq!(broker.cli("consume jobs --share-group others -n 1").succeed().await?, "b\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_continue_after_the_broker_is_killed() -> Result<()> {
    let mut broker = start().await?;
    broker.cli("produce jobs").input("before\n").succeed().await?;
    broker.cli("group reset-offsets workers --share --topic jobs --to start --execute").succeed().await?;
    broker.cli("group reset-offsets billing --topic jobs --to start --execute").succeed().await?;
    let mut members = [
        broker.cli("consume jobs --share-group workers -n 2").spawn()?,
        broker.cli("consume jobs --group billing --group-protocol consumer -n 2").spawn()?,
    ];
    with_members(&broker, "billing", 1).await?;
    wait_for("the acknowledgement", || async { Ok((describe(&broker, "workers").await?["lag"] == 0).then_some(())) })
        .await?;
    broker.kill().await?;
    broker.restart().await?;
    broker.cli("produce jobs").input("after\n").succeed().await?;
    for (member, group) in members.iter_mut().zip(["workers", "billing"]) {
        ensure!(member.ended().await?.success(), "{}", member.log());
        assert_eq!(describe(&broker, group).await?["lag"], 0, "{group}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_cannot_be_printed_is_not_acknowledged() -> Result<()> {
    let broker = start().await?;
    broker.cli("produce jobs").input("a\n").succeed().await?;
    broker.cli("group reset-offsets workers --share --topic jobs --to start --execute").succeed().await?;
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    broker.cli("consume jobs --share-group workers").command()?.stdout(writer).status().await?;
    assert_eq!(broker.cli("consume jobs --share-group workers --exit-at-end").succeed().await?, "a\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads confluent-kafka: make test-all"]
async fn the_work_queue_example_accepts_retries_and_rejects() -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/queue/run.sh");
    // The first run installs the client, which must not count against the waits below.
    let errors = String::from_utf8(tool(&script).output().await?.stderr)?;
    ensure!(errors.contains("Usage: worker.py"), "{errors}");
    let (broker, folder) = (start().await?, tempfile::tempdir()?);
    broker.cli("topic create jobs -p 1").succeed().await?;
    broker.cli("topic create dlq.jobs -p 1").succeed().await?;
    broker.cli("topic alter dlq.jobs --set errors.deadletterqueue.group.enable=true").succeed().await?;
    let settings = "group config workers -s share.auto.offset.reset=earliest -s share.delivery.count.limit=3 \
                    -s errors.deadletterqueue.topic.name=dlq.jobs -s errors.deadletterqueue.copy.record.enable=true";
    broker.cli(settings).succeed().await?;
    broker.cli("produce jobs").input("good\nflaky\ninvalid\nhopeless\n").succeed().await?;

    let job = r#"job=$(cat); echo "$job" >>attempts
        case $job in flaky) [ "$(grep -c flaky attempts)" = 2 ] || exit 75 ;; invalid) exit 1 ;; hopeless) exit 75 ;; esac"#;
    let mut command = tool(script);
    command.args([broker.address(), "jobs", "workers", "sh", "-c"]).arg(format!("cd \"$0\"; {job}")).arg(folder.path());

    let mut worker = Program::start_silent("the worker", command)?;
    let finished = wait_for("the queue to be empty", || async {
        let described = describe(&broker, "workers").await.unwrap_or_default();
        Ok((described["partitions"][0]["startOffset"] == 4).then_some(()))
    });
    finished.await.with_context(|| worker.log())?;
    worker.terminate().await?;

    let attempts = std::fs::read_to_string(folder.path().join("attempts"))?;
    let count = |job| attempts.lines().filter(|line| *line == job).count();
    assert_eq!(["good", "flaky", "invalid", "hopeless"].map(count), [1, 2, 1, 3]);
    assert_eq!(broker.cli("consume dlq.jobs -n 2").succeed().await?, "invalid\nhopeless\n");
    Ok(())
}
