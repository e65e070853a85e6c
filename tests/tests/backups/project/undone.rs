//! A subscription does not deliver an event whose transaction its sender has lost.

use anyhow::Result;
use pillion_test_kit::{Running, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::proxy::Proxy;

use super::memory::{USUAL_BUDGET, peak_bytes};
use super::{INSERT, Project, TEN_SLOTS, printed_command, until_healthy, until_problems};
use crate::scene::{EVENTS, RESUME, consume, lines, until};

const REWOUND: &str = "the database of connector orders has gone back in time";
const HANDLED: &str = "undone-events-handled";
const HELD: &str = "undone-events-held";
const DERIVED_ID: &str = "00000000-0000-4000-8000-000000000001";

impl Project {
    /// Requires exactly these payloads in the table of payments.
    async fn assert_waiting(&self, running: &Running, numbers: &[u32]) -> Result<()> {
        let expected = String::from_iter(numbers.iter().map(|number| format!("{number}\n")));
        let arrived = wait_for("the events", || async { Ok((self.received().await? == expected).then_some(())) }).await;
        assert!(arrived.is_ok(), "expected {expected:?}, found {:?}\n{}", self.received().await?, running.log());
        Ok(())
    }

    /// Waits until the connector of orders has stored a horizon that follows the events so far.
    pub(super) async fn until_anchored(&self, running: &Running) -> Result<()> {
        let next: i64 = self.orders().await?.query_one("SELECT pg_current_xact_id()::text::int8", &[]).await?.get(0);
        let is_later = |text: &str| text.split([',', '}']).next().and_then(|xid| xid.parse().ok()) > Some(next);
        wait_for("a horizon", || async {
            let headers = self.progress_records(running).await?;
            let mut horizons = headers.split("\"horizon\":").skip(1).filter_map(|rest| rest.split_once("\"xid\":"));
            Ok(horizons.any(|(_, text)| is_later(text)).then_some(()))
        })
        .await
    }

    /// Commits events that a failover then loses, together with everything else that the server has committed since.
    async fn lose_in_failover(&mut self, running: Running, statements: &str, last: u32) -> Result<Running> {
        let promoted = self.copy_server().await?;
        self.execute(statements).await?;
        self.until_received(&running, last).await?;
        self.stop(running).await?;
        self.replace_server(promoted);
        self.run().await
    }

    /// Stops pillion, restores the dump of orders, and starts pillion again.
    async fn restore_orders(&self, running: Running) -> Result<Running> {
        self.stop(running).await?;
        self.drop_database("orders").await?;
        self.restore_dump("orders").await?;
        self.run().await
    }

    /// The server's present time, as the option of `pillion recover`.
    async fn undone_since_now(&self) -> Result<String> {
        let query = r#"SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')"#;
        let time: String = self.orders().await?.query_one(query, &[]).await?.get(0);
        Ok(format!("--connector orders --undone-since {time}"))
    }

    /// Restores only the database of orders to a dump that lacks events 100 and 101, which wait for a worker.
    async fn undo_deploy(&self, running: Running, meanwhile: &str) -> Result<Running> {
        self.dump("orders").await?;
        self.send(100..=101).await?;
        self.until_received(&running, 101).await?;
        self.payments().await?.batch_execute(meanwhile).await?;
        self.restore_orders(running).await
    }

    /// Runs the recovery that the problem advises.
    async fn recover_as_advised(&self, running: &Running, flags: &str) -> Result<String> {
        let message = until_problems(running, |list| list.contains(REWOUND)).await?;
        self.command(&format!("{} --yes {flags}", printed_command(&message, "recover")?)).succeed().await
    }

    /// Restores pillion to the time that the problem names.
    async fn restore_as_advised(&self, running: Running) -> Result<Running> {
        let message = until_problems(&running, |list| list.contains(REWOUND)).await?;
        self.stop(running).await?;
        std::fs::rename(self.path("pillion-data"), self.path("undone"))?;
        self.command(&printed_command(&message, "restore --at")?).succeed().await?;
        self.command("run").arg(RESUME).start().await
    }
}

fn events(first: u32, last: u32) -> String {
    format!("{INSERT} SELECT 'order', 'k', 'Placed', to_jsonb(n) FROM generate_series({first}, {last}) n")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lost_commits_of_each_failover_are_skipped_without_a_person() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let running = project.lose_in_failover(running, &events(100, 101), 101).await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 4]).await?;
    until_healthy(&running).await?;

    project
        .execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical'")
        .await?;
    let running = project.lose_in_failover(running, &events(102, 102), 102).await?;
    project.send(5..=5).await?;
    project.assert_waiting(&running, &[1, 2, 3, 4, 5]).await?;
    assert_eq!(consume(&running, EVENTS).await?, "1\n2\n3\n100\n101\n4\n102\n5\n");
    let (code, _, error) = project.command("recover --yes --keep-undone").output().await?;
    assert!(code == 1 && error.contains("redeliver NAME --undone"), "{error}");
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undone_event_returns_neither_as_a_dead_letter_nor_as_a_republished_copy() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, super::DEAD_LETTERS).await?;
    let running = project.run_with_history().await?;
    let promoted = project.copy_server().await?;
    let lost = format!(
        "{INSERT} VALUES ('order line', 'k', 'Placed', '100');
         INSERT INTO pillion.outbox (id, aggregatetype, aggregateid, type, payload) VALUES ('{DERIVED_ID}', 'order', 'k', 'Placed', '101')"
    );
    project.execute(&lost).await?;
    project.until_received(&running, 101).await?;
    project.command(&format!("outbox republish --connector orders --id {DERIVED_ID}")).succeed().await?;
    project.stop(running).await?;
    project.replace_server(promoted);

    let running = project.run().await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 4]).await?;
    let replay = project.command("dead-letter replay 0:0 --connector orders --column aggregatetype=order");
    let (code, output, error) = replay.output().await?;
    assert!(code == 1 && [output, error].concat().contains("has undone this event"));

    project.payments().await?.batch_execute("DELETE FROM pillion.received_events").await?;
    project.command(&format!("subscription redeliver payments --topic {EVENTS} --yes")).succeed().await?;
    project.assert_waiting(&running, &[1, 2, 3, 4]).await?;
    replay.arg("--force").succeed().await?;
    project.assert_waiting(&running, &[1, 2, 3, 4, 100]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_commits_are_delivered_if_the_setting_asks_for_it() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "undone.events = 'deliver'").await?;
    let running = project.run_with_history().await?;
    let running = project.lose_in_failover(running, &events(100, 100), 100).await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 100, 4]).await?;
    until_problems(&running, |list| list.contains("gap-accepted")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_committed_again_under_its_undone_id_is_delivered() -> Result<()> {
    let event = format!(
        "INSERT INTO pillion.outbox (id, aggregatetype, aggregateid, type, payload)
         VALUES ('{DERIVED_ID}', 'order', 'k', 'Placed', '100')"
    );
    for is_repeated_before_recovery in [true, false] {
        let mut project = Project::new(TEN_SLOTS, "").await?;
        let running = project.run_with_history().await?;
        let promoted = project.copy_server().await?;
        project.execute(&event).await?;
        project.until_received(&running, 100).await?;
        project.stop(running).await?;
        project.replace_server(promoted);

        if is_repeated_before_recovery {
            project.execute(&format!("{}; {event}", events(4, 4))).await?;
        }
        let running = project.run().await?;
        if !is_repeated_before_recovery {
            project.send(4..=4).await?;
            project.assert_waiting(&running, &[1, 2, 3, 4]).await?;
            project.execute(&event).await?;
        }
        project.send(5..=5).await?;
        project.assert_waiting(&running, &[1, 2, 3, 4, 100, 5]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_sender_loses_only_its_own_events_in_a_shared_topic() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let running = project.undo_deploy(running, &events(50, 50)).await?;
    assert!(project.recover_as_advised(&running, "").await?.contains("2 published events"));
    project.assert_waiting(&running, &[1, 2, 3, 50]).await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 50, 4]).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_undone_events_that_were_handled_are_reported() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let handling = "CREATE TABLE effects AS SELECT id FROM pillion.received_events WHERE payload = '100';
        DELETE FROM pillion.received_events WHERE payload <> '101'";
    let running = project.undo_deploy(running, handling).await?;
    project.recover_as_advised(&running, "").await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[4]).await?;

    let id: String = project.payments().await?.query_one("TABLE effects", &[]).await?.get(0);
    let problems = until_problems(&running, |list| list.contains(HANDLED) && !list.contains("connector-")).await?;
    assert!(problems.contains(&format!("lists 1 of them, such as {id}")), "{problems}");
    project.command(&printed_command(&problems, "dismiss")?).succeed().await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undone_event_that_was_set_aside_is_removed_too() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let worker = "DELETE FROM pillion.received_events WHERE payload::int < 100;
        SELECT pillion.received_events_request('{Other}')";
    let running = project.undo_deploy(running, worker).await?;
    let payments = project.payments().await?;
    payments.batch_execute("SELECT pillion.received_events_request('{Other}')").await?;
    until(&payments, "SELECT count(*) = 2 FROM pillion.received_events_skipped").await?;
    project.recover_as_advised(&running, "").await?;
    until(&payments, "SELECT count(*) = 0 FROM pillion.received_events_skipped").await?;
    until_healthy(&running).await?;

    project.send(4..=4).await?;
    until(&payments, "SELECT count(*) = 1 FROM pillion.received_events_skipped").await?;
    payments.batch_execute("SELECT pillion.received_events_request('{Placed}')").await?;
    project.assert_waiting(&running, &[4]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undone_event_that_was_handled_is_reported_although_it_was_redelivered() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("orders").await?;
    project.send(100..=101).await?;
    project.until_received(&running, 101).await?;
    project.payments().await?.batch_execute("DELETE FROM pillion.received_events WHERE payload <> '101'").await?;
    project.command("subscription redeliver payments --all --yes").succeed().await?;
    let running = project.restore_orders(running).await?;
    project.recover_as_advised(&running, "").await?;

    project.assert_waiting(&running, &[1, 2, 3]).await?;
    until_problems(&running, |list| list.contains(HANDLED) && list.contains("lists 1 of them")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_an_undone_event_waits_for_its_keys_handler_and_does_not_read_the_backlog() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let payments = project.payments().await?;
    // The backlog's payloads are stored apart, so the statistics show whether they are read.
    let backlog = "DELETE FROM pillion.received_events WHERE payload <> '3';
        ALTER TABLE pillion.received_events ALTER payload SET STORAGE EXTERNAL;
        INSERT INTO pillion.received_events (type, payload, lane, topic, partition, record_offset, earlier_from)
        SELECT 'Imported', repeat('x', 3000), n, topic, 0, n, NULL FROM pillion.received_events, generate_series(1, 5000) n";
    payments.batch_execute(backlog).await?;
    // The recovery would wait for an open transaction, so the subscription is paused until the handler has begun.
    let running = project.undo_deploy(running, "UPDATE pillion.received_events_owner SET name = 'paused'").await?;
    project.recover_as_advised(&running, "").await?;
    let worker = project.payments().await?;
    worker.batch_execute("BEGIN; SELECT pillion.received_events_take_types('{Placed}')").await?;
    let payload_reads =
        "SELECT toast_blks_read + toast_blks_hit FROM pg_statio_user_tables WHERE relname = 'received_events'";
    payments.batch_execute("SELECT pg_stat_force_next_flush()").await?;
    let before: i64 = payments.query_one(payload_reads, &[]).await?.get(0);

    payments.batch_execute("UPDATE pillion.received_events_owner SET name = 'payments'").await?;
    until(
        &payments,
        "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'transactionid' AND query ~ '^WITH lost'",
    )
    .await?;
    worker.batch_execute("COMMIT").await?;
    until(&payments, "SELECT count(*) = 0 FROM pillion.received_events WHERE type = 'Placed'").await?;
    project.stop(running).await?;
    until(&payments, "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name LIKE 'pillion%'").await?;
    let after: i64 = payments.query_one(payload_reads, &[]).await?.get(0);
    assert!(after - before < 1000, "{} pages of other payloads were read", after - before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_subscriptions_remove_undone_events_within_the_budget() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, USUAL_BUDGET).await?;
    let tables = Vec::from_iter((0..18).map(|number| format!("inbox{number}")));
    // This server survives the failover, so its subscriptions have the lost events.
    let receivers = Server::start().await?;
    let database = receivers.connect().await?;
    let start = async |project: &Project| {
        let url = format!("postgres.url={}", receivers.url());
        let mut command =
            project.command("run").envs([("MALLOC_ARENA_MAX", "1"), ("MALLOC_MMAP_THRESHOLD_", "131072")]);
        for table in &tables {
            let settings = [&url, &format!("table={table}"), "topics.pattern=outbox.event.*", "auto.init=true"];
            command = command.set(settings.map(|setting| format!("subscription.{table}.{setting}")));
        }
        crate::scene::start(command).await
    };
    let until_each_has = async |count: u32| {
        for table in &tables {
            until(&database, &format!("SELECT to_regclass('{table}') IS NOT NULL")).await?;
            until(&database, &format!("SELECT count(*) = {count} FROM {table}")).await?;
        }
        anyhow::Ok(())
    };
    project.stop(project.run_with_history().await?).await?;
    let running = start(&project).await?;
    until_each_has(3).await?;
    let usual = peak_bytes(&running)?;
    let promoted = project.copy_server().await?;
    project
        .execute(&format!(
            "{INSERT} SELECT 'order', n, 'Lost', to_jsonb(repeat('x', 2000)) FROM generate_series(1, 1500) n"
        ))
        .await?;
    until_each_has(1503).await?;
    project.stop(running).await?;
    project.replace_server(promoted);

    let running = start(&project).await?;
    until_each_has(3).await?;
    let added = peak_bytes(&running)?.saturating_sub(usual);
    assert!(added < 14 << 20, "{added} bytes");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn undone_events_can_be_kept_or_brought_back() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.undo_deploy(project.run_with_history().await?, "").await?;
    project.recover_as_advised(&running, "--keep-undone").await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 100, 101, 4]).await?;

    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.undo_deploy(project.run_with_history().await?, "").await?;
    project.recover_as_advised(&running, "").await?;
    project.assert_waiting(&running, &[1, 2, 3]).await?;
    project.payments().await?.batch_execute("DELETE FROM pillion.received_events").await?;
    let redeliver = format!("subscription redeliver payments --topic {EVENTS} --since 1h --yes");
    project.command(&redeliver).succeed().await?;
    project.assert_waiting(&running, &[1, 2, 3]).await?;
    project.command(&redeliver).arg("--undone").succeed().await?;
    project.assert_waiting(&running, &[1, 2, 3, 100, 101]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_an_earlier_time_holds_the_waiting_events_until_a_person_decides() -> Result<()> {
    for (answer, expected) in [("discard", [1, 2, 3, 4, 5].as_slice()), ("retry", &[1, 2, 3, 4, 5, 100, 101])] {
        let project = Project::new(TEN_SLOTS, "").await?;
        let running = project.run_with_history().await?;
        // The backup lacks this event too, but its sender publishes it again.
        project.send(4..=4).await?;
        let running = project.undo_deploy(running, "").await?;
        let running = project.restore_as_advised(running).await?;
        project.send(5..=5).await?;
        project.assert_waiting(&running, &[1, 2, 3, 4, 5]).await?;
        assert_eq!(consume(&running, EVENTS).await?, lines(1..=5));

        let problems = until_problems(&running, |list| list.contains(HELD) && list.contains("lists 2 of them")).await?;
        let output =
            project.command(&printed_command(&problems, &format!("subscription {answer} payments"))?).succeed().await?;
        assert!(output.contains("2 held events"), "{output}");
        project.assert_waiting(&running, expected).await?;
        until_healthy(&running).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_decides_if_the_service_deletes_its_rows() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.execute("DELETE FROM pillion.outbox WHERE payload = '2'").await?;
    let running = project.lose_in_failover(running, &events(100, 100), 100).await?;
    let problems = until_problems(&running, |list| list.contains("connector-failed")).await?;
    assert_eq!(project.received().await?, lines(1..=3));
    project.command(&printed_command(&problems, "recover")?).arg("--yes").succeed().await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 100, 4]).await?;
    until_problems(&running, |list| list.contains("gap-accepted")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_removes_no_valid_event_whose_row_was_deleted_just_before_it() -> Result<()> {
    // A restarted server does not report its last replayed commit.
    for is_restarted in [false, true] {
        let mut project = Project::new(TEN_SLOTS, "backup.url = ''").await?;
        let running = project.run().await?;
        project.send(1..=3).await?;
        project.assert_delivered(&running, 3).await?;
        project.until_anchored(&running).await?;
        project.send(4..=4).await?;
        project.execute("DELETE FROM pillion.outbox WHERE payload = '4'").await?;
        let mut promoted = project.copy_server().await?;
        let since_fork = project.undone_since_now().await?;
        if is_restarted {
            promoted.stop().await?;
            promoted.restart().await?;
        }
        project.send(100..=100).await?;
        project.until_received(&running, 100).await?;
        project.stop(running).await?;
        project.replace_server(promoted);

        let running = project.run().await?;
        until_problems(&running, |list| list.contains("connector-failed")).await?;
        // The problem's text depends on whether the connector has noticed the deletion, but the plan asks in both cases.
        let plan = project.command("recover --dry-run").succeed().await?;
        assert!(plan.contains("--undone-since"), "{plan}");
        assert_eq!(project.received().await?, lines(1..=4));
        project.command(&format!("recover --yes {since_fork}")).succeed().await?;
        project.send(5..=5).await?;
        project.assert_waiting(&running, &[1, 2, 3, 4, 5]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_restore_asks_for_its_time_if_a_row_may_have_been_deleted() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    project.execute("DELETE FROM pillion.outbox WHERE payload = '4'").await?;
    let since_dump = project.undone_since_now().await?;
    let running = project.undo_deploy(running, "").await?;
    until_problems(&running, |list| list.contains("connector-failed")).await?;

    let plan = project.command("recover --dry-run").succeed().await?;
    // The connector may have noticed the deletion, in which case the plan lists no event.
    assert!(plan.contains("--undone-since"), "{plan}");
    project.command(&format!("recover --yes {since_dump}")).succeed().await?;
    project.assert_waiting(&running, &[1, 2, 3, 4]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_copy_after_too_early_a_one_delivers_the_events_whose_rows_have_returned() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    // Both copies begin the same timeline, as two recoveries from one base backup do.
    let early = project.copy_server().await?;
    project
        .execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical'")
        .await?;
    project.send(100..=101).await?;
    project.until_received(&running, 101).await?;
    let late = project.copy_server().await?;
    project.stop(running).await?;

    // The first recovery's horizon passes the transactions of the lost events, and the later copy passes that horizon.
    let advance = |count: u32| {
        format!("DO $$ BEGIN FOR n IN 1..{count} LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
    };
    project.replace_server(early);
    project.execute(&advance(100)).await?;
    let running = project.run().await?;
    until(&project.payments().await?, "SELECT count(*) > 0 FROM pillion.received_events_undone").await?;
    until_healthy(&running).await?;
    project.stop(running).await?;

    project.replace_server(late);
    project.execute(&advance(1000)).await?;
    project.execute("SELECT pg_switch_wal()").await?;
    let running = project.run().await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 100, 101, 4]).await?;
    assert_eq!(consume(&running, EVENTS).await?, "1\n2\n3\n100\n101\n100\n101\n4\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_only_reuses_an_undone_id_is_not_published_again() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    project
        .execute(
            "CREATE SEQUENCE ids; ALTER TABLE pillion.outbox ALTER id DROP DEFAULT, ALTER id TYPE bigint USING 0;
             ALTER TABLE pillion.outbox ALTER id SET DEFAULT nextval('ids')",
        )
        .await?;
    let running = project.run_with_history().await?;
    let running = project.lose_in_failover(running, &events(100, 100), 100).await?;
    project.assert_waiting(&running, &[1, 2, 3]).await?;
    project.execute(&format!("SELECT setval('ids', 3); {}", events(4, 4))).await?;
    project.assert_waiting(&running, &[1, 2, 3, 4]).await?;
    // The service erases the payload, so the row matches no record.
    project.execute("UPDATE pillion.outbox SET payload = '0' WHERE id = 4").await?;
    // The stored horizon advances with the events.
    let keep_sending = async {
        loop {
            project.send(5..=5).await?;
            project.until_confirmed().await?;
        }
    };
    tokio::select! {
        anchored = project.until_anchored(&running) => anchored?,
        failed = keep_sending => return failed,
    }
    project.stop(running).await?;

    project.drop_slots().await?;
    project.send(6..=6).await?;
    let running = project.run().await?;
    project.until_received(&running, 6).await?;
    let received = project.received().await?;
    assert!(received.lines().all(|payload| payload != "0"), "{received}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_restore_holds_exactly_the_events_that_its_topics_lack() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    // Each event has its own transaction, so the recovery after the lost volume publishes it at a lower offset.
    for number in 4..=8 {
        project.send(number..=number).await?;
        project.until_received(&running, number).await?;
    }
    project.lose_volume(running).await?;
    let running = project.run().await?;
    wait_for("the recovery", || async { Ok((consume(&running, EVENTS).await? == lines(1..=8)).then_some(())) }).await?;
    until_healthy(&running).await?;
    project.command("backup now").succeed().await?;

    let running = project.undo_deploy(running, "").await?;
    let running = project.restore_as_advised(running).await?;
    project.assert_waiting(&running, &[1, 2, 3, 4, 5, 6, 7, 8]).await?;
    // The restored sender's own table has the earlier offsets too.
    let held = "SELECT FROM pillion.received_events_undone WHERE state = 'held'";
    until(&project.orders().await?, "SELECT count(*) > 0 FROM pillion.received_events_undone").await?;
    assert_eq!(project.orders().await?.query(held, &[]).await?.len(), 0);
    let status = project.command("subscription status payments").succeed().await?;
    assert!(status.contains("lists 2 events (held after a restore)"), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undone_event_that_was_published_twice_is_removed() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("orders").await?;
    let event = format!("{} RETURNING id::text", events(100, 100));
    let id: String = project.orders().await?.query_one(&event, &[]).await?.get(0);
    project.until_received(&running, 100).await?;
    project.command(&format!("outbox republish --connector orders --id {id}")).succeed().await?;
    project.send(101..=101).await?;
    project.until_received(&running, 101).await?;

    let running = project.restore_orders(running).await?;
    project.recover_as_advised(&running, "").await?;
    project.assert_waiting(&running, &[1, 2, 3]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_dump_on_a_new_server_at_a_new_address_undoes_a_deploy() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("orders").await?;
    project.send(100..=100).await?;
    project.until_anchored(&running).await?;
    project.send(101..=101).await?;
    project.until_received(&running, 101).await?;
    project.until_anchored(&running).await?;
    project.stop(running).await?;

    project.dump("payments").await?;
    project.postgres = super::new_server(TEN_SLOTS).await?;
    project.proxy = Proxy::raw(super::address(&project.postgres)).await?;
    project.execute("CREATE ROLE relay LOGIN REPLICATION").await?;
    for database in super::SERVICES {
        project.drop_database(database).await?;
        project.restore_dump(database).await?;
    }
    let running = project.run().await?;
    project.recover_as_advised(&running, "").await?;
    project.command("recover --yes").succeed().await?;
    project.send(4..=4).await?;
    project.assert_waiting(&running, &[1, 2, 3, 4]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_before_a_change_of_server_undoes_that_servers_events_too() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    project.dump("orders").await?;
    std::fs::rename(project.path("orders"), project.path("earlier"))?;
    project.send(100..=100).await?;
    project.until_received(&running, 100).await?;
    project.stop(running).await?;
    super::recovery::move_by_dump(&mut project).await?;
    let running = project.run().await?;
    project.send(101..=101).await?;
    project.until_received(&running, 101).await?;
    until_healthy(&running).await?;

    std::fs::rename(project.path("earlier"), project.path("orders"))?;
    let running = project.restore_orders(running).await?;
    project.recover_as_advised(&running, "").await?;
    project.assert_waiting(&running, &[1, 2, 3]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_that_needs_a_second_attempt_still_warns_of_kafka_consumers() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    running.cli(&format!("consume {EVENTS} --group billing --exit-at-end")).succeed().await?;
    let promoted = project.copy_server().await?;
    // The recovery's new slot waits for this transaction, after the list has been stored.
    let blocker = promoted.connect_to("orders").await?;
    blocker.batch_execute("BEGIN; SELECT pg_current_xact_id()").await?;
    project.send(100..=100).await?;
    project.until_received(&running, 100).await?;
    project.stop(running).await?;
    project.replace_server(promoted);
    let mut running = project.run().await?;
    until(&project.orders().await?, "SELECT count(*) > 0 FROM pg_replication_slots WHERE database = 'orders'").await?;
    running.kill().await?;
    blocker.batch_execute("COMMIT").await?;

    let running = project.run().await?;
    until_problems(&running, |list| list.contains("Kafka consumers receive them")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_names_the_time_of_a_restore_whose_outbox_is_empty() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run().await?;
    project.until_anchored(&running).await?;
    let since_dump = project.undone_since_now().await?;
    let running = project.undo_deploy(running, "").await?;
    until_problems(&running, |list| list.contains("connector-failed")).await?;
    let plan = project.command("recover --dry-run").succeed().await?;
    assert!(plan.contains("subscriptions may deliver events that the database has lost"), "{plan}");

    let too_late = project.undone_since_now().await?;
    for (flags, reason) in [
        (too_late.as_str(), "no event since"),
        ("--undone-since 1h", "name it with --connector"),
        ("--connector payments --undone-since 1h", "has no gap"),
        ("--connector orders --undone-since 2999-01-01", "in the future"),
    ] {
        let (code, _, error) = project.command(&format!("recover --yes {flags}")).output().await?;
        assert!(code == 1 && error.contains(reason), "{flags}: {error}");
    }
    project.command(&format!("recover --yes {since_dump}")).succeed().await?;
    project.send(1..=1).await?;
    project.assert_waiting(&running, &[1]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_names_the_time_of_a_restore_whose_service_deletes_every_row() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run().await?;
    project.until_anchored(&running).await?;
    project.execute(&format!("{}; DELETE FROM pillion.outbox", events(1, 2))).await?;
    project.until_received(&running, 2).await?;
    let since_dump = project.undone_since_now().await?;
    let running = project.undo_deploy(running, "").await?;
    until_problems(&running, |list| list.contains("connector-failed")).await?;
    project.command(&format!("recover --yes {since_dump}")).succeed().await?;
    project.send(3..=3).await?;
    project.assert_waiting(&running, &[1, 2, 3]).await
}
