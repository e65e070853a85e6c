//! Groups and records from the command line, as people use them: produce, read in several ways, reset, delete.

use anyhow::{Result, ensure};
use pillion_test_kit::{Pillion, wait_for};

mod consumer_and_share;

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_read_reset_and_deleted() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    broker.cli("topic create orders -p 2").succeed().await?;
    broker.cli("produce orders -p 0").input("a\nb\nc\n").succeed().await?;
    broker.cli("produce orders -p 1").input("d\n").succeed().await?;

    // As many as asked for are printed, and no more are committed.
    let read = broker.cli("consume orders --group billing -n 3").succeed().await?;
    ensure!(read.lines().count() == 3, "{read}");
    let described = broker.cli("group describe billing --json").json().await?;
    ensure!(described[0]["state"] == "Empty" && described[0]["members"] == serde_json::json!([]), "{described}");
    let rest = broker.cli("consume orders --group billing --exit-at-end").succeed().await?;
    ensure!(rest.lines().count() == 1, "the fourth, once: {rest}");

    let reset = |flags: &str| broker.cli(&format!("group reset-offsets billing --topic orders:0 {flags}"));
    let shown = reset("--to start").succeed().await?;
    ensure!(shown.contains("nothing was changed"), "{shown}");
    ensure!(broker.cli("group describe billing -J").json().await?[0]["lag"] == 0, "nothing was changed");
    reset("--shift-by -2 --execute").succeed().await?;
    let again = broker.cli("consume orders --group billing --exit-at-end").succeed().await?;
    ensure!(again == "b\nc\n", "{again}");
    let done = reset("--to 99 --execute --json").json().await?;
    ensure!(done["partitions"][0]["newOffset"] == 3 && done["executed"] == true, "{done}");

    let mut member = broker.cli("consume orders --group billing").spawn()?;
    wait_for("the member", || async {
        let described = broker.cli("group describe billing --json").json().await?;
        let members = described[0]["members"].as_array().map_or(0, Vec::len);
        Ok((described[0]["state"] == "Stable" && members == 1).then_some(()))
    })
    .await?;
    let error = reset("--to start --execute").fail().await?;
    ensure!(error.contains("stop them first"), "{error}");
    let error = broker.cli("group delete billing").fail().await?;
    ensure!(error.contains("NON_EMPTY_GROUP"), "{error}");
    member.terminate().await?;
    let status = broker.cli("status --json --console").arg(broker.console().await?).json().await?;
    ensure!(
        status["topics"].to_string().contains("\"orders\"") && status["groups"][0]["group"] == "billing",
        "{status}"
    );
    ensure!(broker.cli("group delete billing").succeed().await? == "deleted billing\n", "it has no members now");
    let error = broker.cli("group describe billing").fail().await?;
    ensure!(error.contains("group billing does not exist"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_read_by_place_time_key_and_header_and_copied_as_json() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    broker.cli("topic create orders copy").succeed().await?;
    let line = |timestamp: i64, key: &str, kind: &str| {
        format!(
            r#"{{"key":"{key}","value":"{timestamp}","timestamp":{timestamp},"headers":[{{"key":"type","value":"{kind}"}}]}}"#
        )
    };
    let lines = [line(1_000, "7", "Placed"), line(2_000, "8", "Placed"), line(3_000, "7", "Paid")].join("\n");
    broker.cli("produce orders --json").input(lines).succeed().await?;

    let consume = async |flags: &[&str]| broker.cli("consume orders -f").arg("%s ").args(flags).succeed().await;
    for (flags, expected) in [
        (&["-e"][..], "1000 2000 3000 "),
        (&["--from", "1970-01-01T00:00:02Z", "-e"], "2000 3000 "),
        (&["--from", "@1001", "--to", "e@3000"], "2000 "),
        (&["--to", "1"], "1000 "),
        (&["--from", "-1", "--to", "end"], "3000 "),
        (&["--from", "end", "-e"], ""),
        (&["--key", "7", "-e"], "1000 3000 "),
        (&["--header", "type=Placed", "--key", "8", "-e"], "2000 "),
        (&["--header", "other", "-e"], ""),
        (&["--key", "7", "-n", "1"], "1000 "),
    ] {
        let read = consume(flags).await?;
        ensure!(read == expected, "{flags:?}: {read}");
    }
    let pretty = broker.cli("consume orders --pretty -n 1").succeed().await?;
    ensure!(pretty.starts_with("orders[0] @ 0  1970-01-01T00:00:01.000Z  key 7\n  type: Placed\n  1000\n"), "{pretty}");
    ensure!(!pretty.contains('\u{1b}'), "colour is for terminals only");

    let copied = broker.cli("consume orders -e --json").succeed().await?;
    broker.cli("produce copy --json").input(&copied).succeed().await?;
    let strip = |text: String| text.replace("\"topic\":\"copy\"", "\"topic\":\"orders\"");
    ensure!(strip(broker.cli("consume copy -e --json").succeed().await?) == copied, "a copy is what it was made of");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_records_and_a_missing_one_is_named() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    std::fs::write(path("one.json"), "{\n}\n")?;
    std::fs::write(path("lines"), "a\nb")?;
    broker.cli("produce files").args([&path("one.json"), "-k", "7"]).succeed().await?;
    broker.cli("produce files --lines-from").args([&path("lines"), "--rate", "1000"]).succeed().await?;
    let read = broker.cli("consume files -e -f %k|%s|%S;").succeed().await?;
    ensure!(read == "7|{\n}\n|4;|a|1;|b|1;", "{read}");
    let error = broker.cli("produce files").arg(path("missing")).fail().await?;
    ensure!(error.contains("missing"), "{error}");
    Ok(())
}
