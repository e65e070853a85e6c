//! Consumer groups (KIP-848) and share groups from the command line, and the work queue example.

use std::path::Path;

use serde_json::json;
use tokio::process::Command;

use super::*;

async fn start() -> Result<Broker> {
    Broker::start(&[
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.heartbeat.interval.ms=100",
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=100",
    ])
    .await
}

/// Runs a command line that has no quoting, and returns its standard output.
async fn run(broker: &Broker, line: &str) -> Result<String> {
    output(broker.address(), &line.split(' ').collect::<Vec<_>>()).await
}

async fn refusal(broker: &Broker, line: &str) -> Result<String> {
    let (code, stdout, stderr) = pillion(broker.address(), &line.split(' ').collect::<Vec<_>>()).await?;
    ensure!(code == Some(1), "{line}: {code:?} {stdout}{stderr}");
    Ok(stderr)
}

async fn describe(broker: &Broker, group: &str) -> Result<Value> {
    Ok(json(broker.address(), &["group", "describe", group, "--json"]).await?[0].take())
}

fn background(broker: &Broker, line: &str) -> Result<Program> {
    let mut command = program::command("pillion")?;
    command.args(line.split(' ')).args(["-b", broker.address()]).stdout(Stdio::null());
    Program::start_silent(line, command)
}

/// The group's description once `count` members have partitions.
async fn with_members(broker: &Broker, group: &str, count: usize) -> Result<Value> {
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
    run(&broker, "topic create orders -p 2").await?;
    fed(broker.address(), &["produce", "orders", "-p", "0"], "a\nb\nc\n").await?;
    let consume = "consume orders --group billing --group-protocol consumer";
    assert_eq!(run(&broker, &format!("{consume} -n 2")).await?, "a\nb\n");
    let described = describe(&broker, "billing").await?;
    assert_eq!((&described["type"], &described["lag"]), (&json!("consumer"), &json!(1)), "{described}");
    run(&broker, "group reset-offsets billing --topic orders --shift-by -1 --execute").await?;
    assert_eq!(run(&broker, &format!("{consume} --exit-at-end")).await?, "b\nc\n");

    let mut newer = background(&broker, consume)?;
    with_members(&broker, "billing", 1).await?;
    let mut classic = background(&broker, "consume orders --group billing")?;
    let described = with_members(&broker, "billing", 2).await?;
    ensure!(described["type"] == "consumer" && described["epoch"].as_i64() > Some(0), "{described}");
    let text = run(&broker, "group describe billing").await?;
    ensure!(text.contains("type consumer") && text.contains("members on the classic protocol"), "{text}");
    let error = refusal(&broker, "consume orders --share-group billing").await?;
    ensure!(error.contains("not a share group"), "{error}");
    classic.terminate().await?;
    newer.terminate().await?;
    assert_eq!(run(&broker, "group delete billing").await?, "deleted billing\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_is_read_reset_and_deleted() -> Result<()> {
    let broker = start().await?;
    run(&broker, "topic create jobs -p 1").await?;
    fed(broker.address(), &["produce", "jobs"], "a\nb\nc\nd\n").await?;
    run(&broker, "group config workers --set share.auto.offset.reset=earliest").await?;
    let settings = json(broker.address(), &["group", "config", "workers", "--json"]).await?;
    let set: Vec<_> = settings.as_array().context("a list")?.iter().filter(|one| one["source"] == "group").collect();
    assert_eq!(set, [&json!({ "name": "share.auto.offset.reset", "value": "earliest", "source": "group" })]);
    let error = refusal(&broker, "group config workers --set share.delivery.count.limit=0").await?;
    ensure!(error.contains("INVALID_CONFIG"), "{error}");

    let consume = "consume jobs --share-group workers";
    assert_eq!(run(&broker, &format!("{consume} -n 1")).await?, "a\n");
    assert_eq!(run(&broker, &format!("{consume} -n 1 --ack reject")).await?, "b\n");
    assert_eq!(run(&broker, &format!("{consume} -n 1 --ack release")).await?, "c\n");
    let described = describe(&broker, "workers").await?;
    ensure!(described["type"] == "share" && described["lag"] == 2, "{described}");
    assert_eq!(described["partitions"][0]["startOffset"], 2);
    assert_eq!(run(&broker, &format!("{consume} --exit-at-end")).await?, "c\nd\n");
    assert_eq!(json(broker.address(), &["group", "list", "--type", "share", "-J"]).await?[0]["group"], "workers");
    assert_eq!(json(broker.address(), &["group", "list", "--type", "classic", "-J"]).await?, json!([]));

    let reset = "group reset-offsets workers --topic jobs --shift-by -1 --execute";
    let mut member = background(&broker, consume)?;
    with_members(&broker, "workers", 1).await?;
    ensure!(refusal(&broker, reset).await?.contains("stop them first"));
    member.terminate().await?;
    run(&broker, reset).await?;
    assert_eq!(run(&broker, &format!("{consume} -n 1")).await?, "d\n");

    ensure!(refusal(&broker, "group delete-offsets workers --topic jobs:0").await?.contains("whole topics"));
    run(&broker, "group delete-offsets workers --topic jobs").await?;
    assert_eq!(describe(&broker, "workers").await?["partitions"], json!([]));
    run(&broker, "group delete workers").await?;
    run(&broker, "group reset-offsets others --share --topic jobs --to 1 --execute").await?;
    assert_eq!(run(&broker, "consume jobs --share-group others -n 1").await?, "b\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_continue_after_the_broker_is_killed() -> Result<()> {
    let mut broker = start().await?;
    fed(broker.address(), &["produce", "jobs"], "before\n").await?;
    run(&broker, "group reset-offsets workers --share --topic jobs --to start --execute").await?;
    run(&broker, "group reset-offsets billing --topic jobs --to start --execute").await?;
    let mut members = [
        background(&broker, "consume jobs --share-group workers -n 2")?,
        background(&broker, "consume jobs --group billing --group-protocol consumer -n 2")?,
    ];
    with_members(&broker, "billing", 1).await?;
    wait_for("the acknowledgement", || async { Ok((describe(&broker, "workers").await?["lag"] == 0).then_some(())) })
        .await?;
    broker.program.kill().await?;
    broker.restart().await?;
    fed(broker.address(), &["produce", "jobs"], "after\n").await?;
    for (member, group) in members.iter_mut().zip(["workers", "billing"]) {
        ensure!(member.ended().await?.success(), "{}", member.log());
        assert_eq!(describe(&broker, group).await?["lag"], 0, "{group}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_cannot_be_printed_is_not_acknowledged() -> Result<()> {
    let broker = start().await?;
    fed(broker.address(), &["produce", "jobs"], "a\n").await?;
    run(&broker, "group reset-offsets workers --share --topic jobs --to start --execute").await?;
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let mut command = program::command("pillion")?;
    command.args(["consume", "jobs", "--share-group", "workers", "-b", broker.address()]).stdout(writer);
    command.status().await?;
    assert_eq!(run(&broker, "consume jobs --share-group workers --exit-at-end").await?, "a\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads confluent-kafka; CI runs it"]
async fn the_work_queue_example_accepts_retries_and_rejects() -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/queue/run.sh");
    // The first run installs the client, which must not count against the waits below.
    let errors = String::from_utf8(Command::new(&script).output().await?.stderr)?;
    ensure!(errors.contains("Usage: worker.py"), "{errors}");
    let (broker, folder) = (start().await?, tempfile::tempdir()?);
    run(&broker, "topic create jobs -p 1").await?;
    run(&broker, "topic create dlq.jobs -p 1").await?;
    run(&broker, "topic alter dlq.jobs --set errors.deadletterqueue.group.enable=true").await?;
    let settings = "group config workers -s share.auto.offset.reset=earliest -s share.delivery.count.limit=3 \
                    -s errors.deadletterqueue.topic.name=dlq.jobs -s errors.deadletterqueue.copy.record.enable=true";
    run(&broker, settings).await?;
    fed(broker.address(), &["produce", "jobs"], "good\nflaky\ninvalid\nhopeless\n").await?;

    let job = r#"job=$(cat); echo "$job" >>attempts
        case $job in flaky) [ "$(grep -c flaky attempts)" = 2 ] || exit 75 ;; invalid) exit 1 ;; hopeless) exit 75 ;; esac"#;
    let mut command = Command::new(script);
    command.args([broker.address(), "jobs", "workers", "sh", "-c"]).arg(format!("cd \"$0\"; {job}")).arg(folder.path());
    command.kill_on_drop(true);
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
    assert_eq!(run(&broker, "consume dlq.jobs -n 2").await?, "invalid\nhopeless\n");
    Ok(())
}
