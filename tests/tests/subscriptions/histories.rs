//! The past of an event in the timeline and before a redelivery, and the console's redelivery of the state that a user saw.

use anyhow::{Context, Result};
use pillion_client::{Compression, ProducerRecord};
use pillion_test_kit::{Program, http};
use pillion_test_postgres::HeldPort;
use serde_json::{Value, json};

use crate::scene::{Scene, header, record, until_shown, words};

const TYPES: &str = "Placed,Cancelled";

/// A scene with a console, whose subscription has received these records.
struct Console {
    scene: Scene,
    port: HeldPort,
    running: Program,
}

impl Console {
    async fn start(records: &str, payloads: &str) -> Result<Self> {
        let (scene, port) = (Scene::start().await?, HeldPort::any()?);
        scene.produce(records).await?;
        let running = scene.subscribe_with_console(&port)?;
        scene.until_received(payloads).await?;
        until_shown(&port, "/api/subscriptions", |_| true).await?;
        Ok(Self { scene, port, running })
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let response = http::get(&self.port.address().to_string(), path).await?;
        anyhow::ensure!(response.status == 200, "{response:?}");
        Ok(response.body)
    }

    async fn form(&self, offset: i64) -> Result<Value> {
        self.get(&format!("/api/subscription/redelivery?name=billing&topic=orders&partition=0&offset={offset}")).await
    }

    /// Submits a form, and returns the status and the reason of a refusal.
    async fn submit(&self, offset: i64, form: &Value) -> Result<(u16, String)> {
        let body = json!({ "name": "billing", "topic": "orders", "partition": 0, "offset": offset, "version": form["version"] });
        let address = self.port.address().to_string();
        let response =
            http::request(&address, "POST", "/api/subscription/redeliver", &["x-pillion-console: 1"], Some(&body))
                .await?;
        Ok((response.status, response.body["error"].as_str().unwrap_or_default().to_owned()))
    }

    async fn redeliver(&self, offset: i64) -> Result<()> {
        assert_eq!(self.submit(offset, &self.form(offset).await?).await?, (200, String::new()));
        Ok(())
    }

    /// The subscription's progress with each event of a key.
    async fn progress(&self, key: &str) -> Result<Vec<Value>> {
        let timeline = self.get(&format!("/api/timeline?q={key}")).await?;
        let events = timeline["events"].as_array().with_context(|| timeline.to_string())?;
        Ok(Vec::from_iter(events.iter().map(|event| event["consumers"][0].clone())))
    }

    async fn verdicts(&self, key: &str) -> Result<String> {
        let progress = self.progress(key).await?;
        Ok(Vec::from_iter(progress.iter().map(|one| one["verdict"].as_str().unwrap_or("-"))).join("; "))
    }

    async fn preview(&self, flags: &str) -> Result<String> {
        self.scene.command(&format!("redeliver billing {flags} --dry-run")).succeed().await
    }

    /// Lets the handler fail once on the first waiting event, which is then due again.
    async fn fail(&self) -> Result<()> {
        let fail = "SELECT received_events_fail(min(seq), 'declined') FROM received_events;
            UPDATE received_events SET retry_at = now() WHERE retry_at IS NOT NULL";
        Ok(self.scene.database.batch_execute(fail).await?)
    }

    async fn discard(&self) -> Result<()> {
        let discard = "SELECT received_events_discard(ARRAY[min(seq)], 'given up') FROM received_events";
        Ok(self.scene.database.batch_execute(discard).await?)
    }

    /// Sends records as `outbox republish` does.
    async fn republish(&self, records: &str) -> Result<()> {
        let mut copies = Vec::from_iter(records.split(' ').map(record));
        for copy in &mut copies {
            copy.headers.push(header("pillion.republished", b"1 orders"));
        }
        self.scene.send(copies, Compression::None).await
    }

    /// Resets the subscription to the start, and waits until it has reached its former offset.
    async fn read_again(&self) -> Result<()> {
        let offset = "SELECT next_offset FROM received_events_offsets";
        let end = words(&self.scene.database, offset).await?;
        self.scene.command("reset billing --all-topics --to start --execute").succeed().await?;
        self.scene.until(offset, &end).await
    }

    /// Lets time pass for the rows that expire.
    async fn age(&self, time: &str) -> Result<()> {
        for table in ["checkpoints", "history", "skipped", "ids"] {
            let age = format!("UPDATE received_events_{table} SET stored_at = stored_at - interval '{time}'");
            self.scene.database.batch_execute(&age).await?;
        }
        Ok(())
    }

    /// Deletes the traces that the maintenance would delete after its settling time.
    async fn expire(&self) -> Result<()> {
        for table in ["checkpoints", "history", "skipped"] {
            let expire = format!("DELETE FROM received_events_{table} WHERE stored_at < now() - interval '21 days'");
            self.scene.database.batch_execute(&expire).await?;
        }
        Ok(())
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_is_refused_once_the_event_has_changed_even_if_its_outcome_is_the_same() -> Result<()> {
    let console = Console::start("a1#1:Placed", "a1").await?;
    console.discard().await?;
    let discarded = console.form(0).await?;
    assert!(discarded["mayRepeat"] == false && discarded["payload"]["text"] == "a1", "{discarded}");
    assert_eq!(console.submit(0, &discarded).await?.0, 200);
    let (status, reason) = console.submit(0, &discarded).await?;
    assert!(status == 409 && reason.contains("is waiting for a worker"), "{reason}");
    assert_eq!(console.scene.handle(TYPES).await?, "a1");
    let (status, reason) = console.submit(0, &discarded).await?;
    assert!(status == 409 && reason.contains("was handled by billing"), "{reason}");

    let handled = console.form(0).await?;
    console.scene.command("redeliver billing --id 1 --yes").succeed().await?;
    assert_eq!(console.scene.handle(TYPES).await?, "a1");
    assert_eq!(console.submit(0, &handled).await?.0, 409);
    assert_eq!(console.scene.handle(TYPES).await?, "");
    assert_eq!(console.verdicts("a").await?, "handled again");
    assert_eq!(console.submit(99, &handled).await?.0, 404);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_checks_the_state_after_it_has_waited_for_another_one() -> Result<()> {
    let console = Console::start("a1#1:Placed", "a1").await?;
    console.scene.handle(TYPES).await?;
    let form = console.form(0).await?;
    // An instant worker: the event is never seen waiting, so only the version can reveal the other redelivery.
    let instant_worker = "CREATE TABLE effects (payload text);
        CREATE FUNCTION handle() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO effects VALUES (NEW.payload); RETURN NULL; END';
        CREATE TRIGGER handle BEFORE INSERT ON received_events FOR EACH ROW EXECUTE FUNCTION handle()";
    console.scene.database.batch_execute(instant_worker).await?;

    let blocker = console.scene.postgres.connect().await?;
    blocker.batch_execute("BEGIN; SELECT FROM received_events_owner FOR UPDATE").await?;
    let blocked =
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query ~ 'SET token = token'";
    let mut other = console.scene.command("redeliver billing --id 1 --yes").spawn()?;
    console.scene.until(blocked, "1").await?;
    let release = async {
        console.scene.until(blocked, "2").await?;
        anyhow::Ok(blocker.batch_execute("COMMIT").await?)
    };
    let ((status, reason), ()) = tokio::try_join!(console.submit(0, &form), release)?;
    assert!(other.ended().await?.success(), "{}", other.log());
    assert!(status == 409 && reason.contains("has changed since you saw it"), "{reason}");

    let form = console.form(0).await?;
    let (first, second) = tokio::try_join!(console.submit(0, &form), console.submit(0, &form))?;
    assert_eq!([first.0.min(second.0), first.0.max(second.0)], [200, 409]);
    assert_eq!(words(&console.scene.database, "TABLE effects").await?, "a1 a1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_was_handled_once_stays_handled_after_its_repetition_is_discarded() -> Result<()> {
    for repetition in ["redeliver billing --id 1 --yes", "reset billing --all-topics --to start --forget-ids --execute"]
    {
        let console = Console::start("a1#1:Placed", "a1").await?;
        console.scene.handle(TYPES).await?;
        console.scene.command(repetition).succeed().await?;
        console.scene.until_received("a1").await?;
        // The second round shows that a redelivery of the discarded event does not erase the fact.
        for _ in 0..2 {
            console.fail().await?;
            console.discard().await?;
            let progress = &console.progress("a").await?[0];
            assert!(progress["state"] == "passed" && progress["outcome"] == "discarded", "{progress}");
            assert_eq!(progress["verdict"], "handled, then redelivered and discarded", "{repetition}");
            let form = console.form(0).await?;
            assert!(form["mayRepeat"] == true && text(&form["standing"]).contains("was handled by billing"), "{form}");
            assert!(console.preview("--discarded").await?.contains("Handled before"));
            let printed = console.scene.configured("timeline a", &[]).succeed().await?;
            assert!(printed.contains("billing: handled, then redelivered and discarded"), "{printed}");
            console.redeliver(0).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discard_by_an_earlier_release_and_a_forgotten_event_have_an_unknown_past() -> Result<()> {
    let console = Console::start("a1#1:Placed b1#2:Placed", "a1 b1").await?;
    console.discard().await?;
    console.scene.handle(TYPES).await?;
    console.scene.database.batch_execute("TRUNCATE received_events_history, received_events_ids").await?;
    assert!(text(&console.progress("a").await?[0]["remarks"][0]).contains("cannot tell"));
    assert!(console.preview("--all").await?.contains("does not know their earlier outcome: 2 events"));
    for offset in [0, 1] {
        console.redeliver(offset).await?;
        console.discard().await?;
        let form = console.form(offset).await?;
        assert!(form["mayRepeat"] == true && text(&form["standing"]).contains("cannot tell"), "{form}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_warns_of_the_later_events_that_were_handled_and_do_not_run_again() -> Result<()> {
    let console = Console::start("a1#1:Placed b1#2:Placed a2#3:Cancelled", "a1 b1 a2").await?;
    console.discard().await?;
    assert_eq!(console.scene.handle("Placed").await?, "b1");
    let unwarned = console.form(0).await?;
    assert!(unwarned["laterEvents"].is_null(), "{unwarned}");
    assert!(!console.preview("--discarded").await?.contains("ater events"));

    assert_eq!(console.scene.handle(TYPES).await?, "a2");
    let (status, reason) = console.submit(0, &unwarned).await?;
    assert!(status == 409 && reason.contains("1 later event of this key (Cancelled)"), "{reason}");
    for flags in ["--discarded", "--id 1", "--type Placed"] {
        let preview = console.preview(flags).await?;
        assert!(preview.contains("were already handled: 1 event (Cancelled)"), "{flags}: {preview}");
    }
    for flags in ["--key a", "--id 1 --id 3", "--type Cancelled"] {
        let preview = console.preview(flags).await?;
        assert!(!preview.contains("ater events"), "{flags}: {preview}");
    }
    assert!(text(&console.form(0).await?["laterEvents"]).contains("Cancelled"));
    console.redeliver(0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_without_a_handler_is_refused() -> Result<()> {
    let console = Console::start("a1#1:Viewed b1#2:Refunded", "a1 b1").await?;
    console.scene.command("ignore billing --type Viewed").succeed().await?;
    console.scene.request(TYPES).await?;
    for (offset, expected) in [(0, "until a worker of billing has a handler"), (1, "is set aside")] {
        let form = console.form(offset).await?;
        let (status, reason) = console.submit(offset, &form).await?;
        assert!(form["canRedeliver"] == false && status == 409 && reason.contains(expected), "{form} {reason}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_told_from_its_original_also_in_one_batch_and_after_a_reset() -> Result<()> {
    // The last record reuses the id for another payload, so it is another event.
    let console = Console::start("a1#1:Placed a1#1:Placed a2#1:Placed", "a1 a2").await?;
    assert_eq!(console.verdicts("a").await?, "waiting for a worker; skipped as a duplicate; waiting for a worker");
    console.scene.database.batch_execute("SELECT received_events_take()").await?;
    console.discard().await?;
    console.scene.produce("a1#1:Placed").await?;
    console.scene.until("SELECT next_offset FROM received_events_offsets", "4").await?;
    let expected = "handled; skipped as a duplicate; discarded; skipped as a duplicate";
    assert_eq!(console.verdicts("a").await?, expected);
    let copy = &console.progress("a").await?[3];
    assert!(copy["state"] == "passed" && copy["outcome"].is_null() && copy["isDuplicate"] == true, "{copy}");

    console.read_again().await?;
    assert_eq!(console.verdicts("a").await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_recognized_on_a_page_without_its_original() -> Result<()> {
    let console = Console::start("a1#1:Placed a1#1:Placed a1#1:Placed", "a1").await?;
    console.scene.handle(TYPES).await?;
    let page = console.get("/api/timeline?q=a&limit=2").await?;
    let first = &page["events"][0]["consumers"][0];
    assert_eq!(first["verdict"], "skipped as a duplicate; first copy: handled");
    assert!(first["isDuplicate"] == true && first["outcome"] == "handled", "{first}");
    assert_eq!(page["events"][1]["consumers"][0]["verdict"], "skipped as a duplicate");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_does_not_call_a_first_copy_handled_that_waits_beyond_the_rows_that_are_read() -> Result<()> {
    let payloads = Vec::from_iter((1..=60).map(|number| format!("a{number}")));
    let records = Vec::from_iter(payloads.iter().zip(1..).map(|(payload, id)| format!("{payload}#{id}:Placed")));
    let console = Console::start(&records.join(" "), &payloads.join(" ")).await?;
    console.scene.produce("a60#60:Placed").await?;
    console.scene.until("SELECT next_offset FROM received_events_offsets", "61").await?;
    let page = console.get("/api/timeline?q=a&limit=1").await?;
    let events = page["events"].as_array().context("no events")?;
    let copy = &events.iter().find(|event| event["offset"] == 60).context("no duplicate")?["consumers"][0];
    assert_eq!(copy["verdict"], "skipped as a duplicate; first copy: outcome unknown");
    assert!(text(&copy["detail"]).contains("waits under another record"), "{copy}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeline_does_not_read_all_repeats_of_an_event_for_each_record() -> Result<()> {
    let console = Console::start("a1#1:Placed", "a1").await?;
    let (scene, repeats) = (&console.scene, |count| vec!["a1#1:Placed"; count].join(" "));
    scene.produce(&repeats(2000)).await?;
    scene.produce(&Vec::from_iter((2..202).map(|id| format!("b{id}#{id}:Placed"))).join(" ")).await?;
    scene.until("SELECT next_offset FROM received_events_offsets", "2201").await?;
    scene.database.batch_execute("ANALYZE received_events_history").await?;
    let reads =
        "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'received_events_history'";
    let read_rows = async || anyhow::Ok(words(&scene.database, reads).await?.parse::<u64>()?);
    let check = async |key: &str, verdict: &str| {
        let before = read_rows().await?;
        assert_eq!(console.verdicts(key).await?.matches(verdict).count(), 200);
        // A session reports its statistics when it ends.
        let sessions = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%WITH known' || ' AS%' AND pid <> pg_backend_pid()";
        scene.until(sessions, "0").await?;
        let rows = read_rows().await? - before;
        assert!(rows < 100_000, "{rows} rows were read for the records that are {verdict}");
        anyhow::Ok(rows)
    };
    assert!(check("a", "skipped as a duplicate").await? >= 200, "the statistics do not show the timeline's reads");
    check("b", "waiting for a worker").await?;

    // The delivery waits for this row, so the next repeats have no history.
    let blocker = scene.postgres.connect().await?;
    blocker.batch_execute("BEGIN; SELECT FROM received_events_owner FOR UPDATE").await?;
    scene.produce(&repeats(200)).await?;
    check("a", "not received yet").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_republished_record_that_has_delivered_its_event_is_no_duplicate_after_a_reset() -> Result<()> {
    let console = Console::start("b1#9:Placed", "b1").await?;
    console.scene.handle(TYPES).await?;
    console.republish("a1#1:Placed a2#2:Cancelled").await?;
    console.scene.until_received("a1 a2").await?;
    console.discard().await?;
    console.scene.handle(TYPES).await?;
    console.read_again().await?;
    assert_eq!(console.verdicts("a").await?, "discarded; handled");
    assert!(text(&console.form(1).await?["laterEvents"]).contains("Cancelled"));
    assert_eq!(words(&console.scene.database, "SELECT record_offset FROM received_events_history").await?, "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_event_is_remembered_as_long_as_a_repeat_keeps_its_id() -> Result<()> {
    for is_reset in [true, false] {
        let console = Console::start("a1#1:Placed a2#2:Viewed", "a1 a2").await?;
        console.fail().await?;
        console.discard().await?;
        console.scene.command("ignore billing --type Viewed").succeed().await?;
        console.age("15 days").await?;
        let discards = || console.get("/api/subscription/discarded?name=billing");
        let discarded_at = discards().await?["events"][0]["discardedAtMs"].as_i64().context("no discard")?;
        if is_reset {
            console.read_again().await?;
        } else {
            console.republish("a1#1:Placed a2#2:Viewed").await?;
            console.scene.until("SELECT next_offset FROM received_events_offsets", "4").await?;
        }
        assert_eq!(discards().await?["events"][0]["discardedAtMs"], discarded_at);

        console.age("7 days").await?;
        console.expire().await?;
        assert!(console.verdicts("a").await?.starts_with("discarded; no handler, ignored"), "{is_reset}");
        assert_eq!(console.progress("a").await?[0]["history"]["failures"], 1);
        assert_eq!(console.form(0).await?["mayRepeat"], false);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_does_not_rewrite_the_marks_of_earlier_repeats() -> Result<()> {
    let console = Console::start("a1#1:Placed", "a1").await?;
    console.discard().await?;
    let repeat = async |count, end| {
        console.scene.produce(&vec!["a1#1:Placed"; count].join(" ")).await?;
        console.scene.until("SELECT next_offset FROM received_events_offsets", end).await
    };
    repeat(500, "501").await?;
    console.age("1 day").await?;
    repeat(1, "502").await?;
    let renewed =
        "SELECT record_offset FROM received_events_history WHERE stored_at > now() - interval '1 hour' ORDER BY 1";
    assert_eq!(words(&console.scene.database, renewed).await?, "0 501");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_does_not_make_an_event_handled_whose_id_has_outlasted_its_discard() -> Result<()> {
    let console = Console::start("a1#1:Placed", "a1").await?;
    console.discard().await?;
    // A subscription keeps its ids for longer while an outbox could publish their events again.
    let keep_ids = "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER keep BEFORE DELETE ON received_events_ids FOR EACH ROW EXECUTE FUNCTION keep()";
    console.scene.database.batch_execute(keep_ids).await?;
    console.age("30 days").await?;
    console.expire().await?;
    console.read_again().await?;
    assert_eq!(console.verdicts("a").await?, "outcome unknown");
    assert!(text(&console.form(0).await?["standing"]).contains("cannot tell"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_a_reset_has_forgotten_and_another_has_skipped_is_neither_handled_nor_redelivered() -> Result<()>
{
    let mut console = Console::start("a1#1:Placed a2#2:Placed", "a1 a2").await?;
    console.discard().await?;
    console.discard().await?;
    console.redeliver(1).await?;
    console.running.kill().await?;
    for target in ["start --forget-ids", "end"] {
        console.scene.command(&format!("reset billing --all-topics --to {target} --execute")).succeed().await?;
    }
    console.running = console.scene.subscribe_with_console(&console.port)?;
    until_shown(&console.port, "/api/subscriptions", |_| true).await?;
    assert_eq!(console.verdicts("a").await?, "outcome unknown; outcome unknown");
    assert_eq!(console.progress("a").await?[0]["history"]["redeliveries"], 0);

    console.scene.command("reset billing --all-topics --to start --force --execute").succeed().await?;
    console.scene.until_received("a1 a2").await?;
    assert_eq!(console.progress("a").await?[0]["history"]["redeliveries"], 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_republished_copy_is_a_duplicate_without_its_original_and_no_later_event() -> Result<()> {
    let console = Console::start("a1#1:Placed a2#2:Cancelled", "a1 a2").await?;
    console.scene.handle(TYPES).await?;
    console.republish("a1#1:Placed").await?;
    console.scene.until("SELECT next_offset FROM received_events_offsets", "3").await?;
    let newest = console.get("/api/timeline?q=a&limit=1").await?;
    assert_eq!(newest["events"][0]["consumers"][0]["verdict"], "skipped as a duplicate; first copy: handled");
    assert!(console.form(1).await?["laterEvents"].is_null());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_outlast_a_success_and_only_they_leave_a_history_that_expires() -> Result<()> {
    let console = Console::start("a1#1:Placed a2#2:Placed a3#3:Placed", "a1 a2 a3").await?;
    let database = &console.scene.database;
    console.fail().await?;
    console.fail().await?;
    database.batch_execute("SELECT received_events_take()").await?;
    // A rollback that has counted as a failure turns out to be a postponement.
    database.batch_execute("BEGIN; SELECT received_events_take(); ROLLBACK").await?;
    let postpone = "SELECT received_events_fail_rollbacks('{Placed}');
        SELECT received_events_report('{2}', NULL, 'postponed', NULL, 1); UPDATE received_events SET retry_at = NULL";
    database.batch_execute(postpone).await?;
    assert_eq!(console.scene.handle(TYPES).await?, "a2 a3");
    assert_eq!(console.verdicts("a").await?, "handled after 2 failures; handled; handled");
    assert_eq!(words(database, "SELECT count(*) FROM received_events_history WHERE record_offset = 2").await?, "0");

    database.batch_execute("UPDATE received_events_history SET stored_at = now() - interval '1 year'").await?;
    console.scene.until("SELECT count(*) FROM received_events_history", "0").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_was_skipped_because_its_sender_has_lost_it_is_not_called_handled() -> Result<()> {
    let console = Console::start("a1#1:Placed a2#2:Placed", "a1 a2").await?;
    let topic_id = words(&console.scene.database, "SELECT topic_id FROM received_events_offsets").await?;
    let records =
        json!({ "topic": "orders", "topicId": topic_id, "partition": 0, "ranges": [[1, 1]], "untilMs": i64::MAX });
    let id = "00000000-0000-0000-0000-000000000001";
    let now_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let entry = json!({ "version": 1, "id": id, "timeMs": now_ms, "finding": { "records": records } });
    console.scene.broker.cli("topic create __pillion-undone -p 1").succeed().await?;
    let entry =
        ProducerRecord { topic: "__pillion-undone".into(), value: Some(entry.to_string().into()), ..record("e") };
    console.scene.send(vec![entry], Compression::None).await?;
    console.scene.until_received("a1").await?;
    console.scene.handle(TYPES).await?;
    assert_eq!(console.verdicts("a").await?, "handled; outcome unknown");
    assert!(text(&console.progress("a").await?[1]["detail"]).contains("its sender has lost the event"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_marks_a_cut_payload_and_offers_all_of_it() -> Result<()> {
    let payload = "a".repeat(5000);
    let console = Console::start(&format!("{payload}#1:Placed"), &payload).await?;
    let form = console.form(0).await?;
    assert!(
        form["payload"]["cut"] == true && form["payload"]["bytes"] == 5000 && form["mayDownload"] == true,
        "{form}"
    );
    Ok(())
}
