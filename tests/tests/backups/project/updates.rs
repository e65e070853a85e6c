//! Overlapping transactions and updated rows in pillion's own outbox keep their order, and cause no false report.

use anyhow::Result;
use pillion_test_kit::wait_for;

use super::{DEAD_LETTERS, INSERT, Project, new_server, until_healthy, until_problems};
use crate::scene::{EVENTS, consume, until};

const COMMIT_TIMES: &str = "track_commit_timestamp=on";
const CREATE_OUTBOX: &str = "CREATE SCHEMA pillion; CREATE TABLE pillion.outbox (
    id uuid NOT NULL DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb,
    tracingspancontext text, created_at timestamptz NOT NULL DEFAULT clock_timestamp(), seq bigint GENERATED ALWAYS AS IDENTITY
)";

impl Project {
    /// Sends two events of one key, and inserts the later one first.
    async fn send_overlapping(&self, first: u32) -> Result<()> {
        let slow = self.orders().await?;
        slow.batch_execute(&format!("BEGIN; {INSERT} VALUES ('order', 'k', 'Placed', '{}')", first + 1)).await?;
        self.send(first..=first).await?;
        Ok(slow.batch_execute("COMMIT").await?)
    }

    async fn update(&self, number: u32) -> Result<()> {
        self.execute(&format!("UPDATE pillion.outbox SET type = type WHERE payload = '{number}'")).await
    }

    /// Writes events 4 to 7 with overlaps, and updates some of them and the last published one.
    async fn write_and_update(&self) -> Result<()> {
        self.send_overlapping(4).await?;
        self.send_overlapping(6).await?;
        for number in [6, 4, 4, 3] {
            self.update(number).await?;
        }
        Ok(())
    }

    async fn assert_recovered_without_a_report(&self, last: u32) -> Result<()> {
        let running = self.run().await?;
        self.assert_delivered(&running, last).await?;
        // The recovery has stored any report once the stream has begun.
        self.send(last + 1..=last + 1).await?;
        self.assert_delivered(&running, last + 1).await?;
        until_healthy(&running).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_server_recovers_an_overlap_of_one_key_without_a_report() -> Result<()> {
    let mut project = Project::new(COMMIT_TIMES, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.send_overlapping(4).await?;
    project.replace_server(project.copy_server().await?);
    project.assert_recovered_without_a_report(5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn updated_rows_keep_their_place_after_a_lost_slot_or_a_promotion() -> Result<()> {
    for is_promoted in [false, true] {
        let mut project = Project::new(COMMIT_TIMES, "").await?;
        project.stop(project.run_with_history().await?).await?;
        project.write_and_update().await?;
        if is_promoted {
            project.replace_server(project.copy_server().await?);
        } else {
            project.drop_slots().await?;
        }
        project.assert_recovered_without_a_report(7).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_keeps_its_place_if_an_older_transaction_updates_it() -> Result<()> {
    let project = Project::new(COMMIT_TIMES, "").await?;
    project.stop(project.run_with_history().await?).await?;
    let older = project.orders().await?;
    older.batch_execute("BEGIN; SELECT pg_current_xact_id()").await?;
    for number in 4..=6 {
        project.send(number..=number).await?;
    }
    let updates = [4, 5, 5].map(|number| format!("UPDATE pillion.outbox SET type = type WHERE payload = '{number}';"));
    older.batch_execute(&format!("{} COMMIT", updates.concat())).await?;
    project.drop_slots().await?;
    project.assert_recovered_without_a_report(6).await
}

#[tokio::test(flavor = "multi_thread")]
async fn updated_rows_keep_their_place_in_a_partition_that_was_added_during_the_gap() -> Result<()> {
    let project = Project::generate(new_server(COMMIT_TIMES).await?, "").await?;
    let early = "CREATE TABLE pillion.early PARTITION OF pillion.outbox FOR VALUES FROM (1) TO (5)";
    project.execute(&format!("{CREATE_OUTBOX} PARTITION BY RANGE (seq); {early}")).await?;
    project.setup().succeed().await?;
    project.stop(project.run_with_history().await?).await?;
    project.drop_slots().await?;
    project
        .execute(
            "CREATE TABLE pillion.late (LIKE pillion.outbox INCLUDING ALL EXCLUDING IDENTITY);
             ALTER TABLE pillion.outbox ATTACH PARTITION pillion.late FOR VALUES FROM (5) TO (100)",
        )
        .await?;
    project.write_and_update().await?;
    project.assert_recovered_without_a_report(7).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_gives_the_trigger_to_the_outbox_of_an_earlier_release() -> Result<()> {
    let project = Project::hosted("").await?;
    project.execute("DROP FUNCTION pillion.pillion_keep_original_xmin CASCADE").await?;
    project.execute("ALTER TABLE pillion.outbox DROP pillion_original_xmin").await?;
    let running = project.run_with_history().await?;
    let (orders, second) = (project.orders().await?, "FROM pillion.outbox WHERE payload = '2'");
    let inserted_by: i64 = orders.query_one(&format!("SELECT xmin::text::int8 {second}"), &[]).await?.get(0);
    project.update(2).await?;
    project.execute("UPDATE pillion.outbox SET pillion_original_xmin = NULL").await?;
    let recorded: i64 = orders.query_one(&format!("SELECT pillion_original_xmin {second}"), &[]).await?.get(0);
    assert_eq!(recorded, inserted_by);

    project.execute("SELECT pillion.schedule('order', 'k', 'Placed', '4', now())").await?;
    project.assert_delivered(&running, 4).await?;
    assert!(!running.log().contains("pillion_original_xmin"), "{}", running.log());
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outbox_that_is_locked_at_the_start_gets_its_trigger_and_its_limits_later() -> Result<()> {
    let project = Project::hosted("").await?;
    project.execute("DROP FUNCTION pillion.pillion_keep_original_xmin CASCADE").await?;
    let dump = project.orders().await?;
    dump.batch_execute("BEGIN; LOCK pillion.outbox IN ACCESS SHARE MODE").await?;
    let running = project.command("run --set max.event.bytes=2000000").start().await?;
    running.until_ready().await?;
    project.send(1..=1).await?;
    project.assert_delivered(&running, 1).await?;
    dump.batch_execute("COMMIT").await?;

    let are_installed = "SELECT EXISTS (SELECT FROM pg_trigger WHERE tgname = 'pillion_keep_original_xmin')
        AND EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'pillion.outbox'::regclass AND conname ~ '2000000')";
    until(&dump, are_installed).await
}

#[tokio::test(flavor = "multi_thread")]
async fn updated_rows_keep_their_place_when_they_are_republished() -> Result<()> {
    let project = Project::new(COMMIT_TIMES, "").await?;
    project.stop(project.run_with_history().await?).await?;
    let orders = project.orders().await?;
    orders.batch_execute("CREATE EXTENSION pg_walinspect; GRANT pg_read_server_files TO relay").await?;
    let position: String = orders.query_one("SELECT pg_current_wal_insert_lsn()::text", &[]).await?.get(0);
    project.send_overlapping(4).await?;
    project.send(6..=7).await?;
    for number in [6, 4, 4, 3] {
        project.update(number).await?;
    }
    let id: String = orders.query_one("SELECT id::text FROM pillion.outbox WHERE payload = '4'", &[]).await?.get(0);

    let broker = project.command("broker").start().await?;
    let mut expected = "1\n2\n3\n".to_owned();
    for (start, events) in
        [(&*id, "4\n5\n6\n7\n"), (&position, "4\n5\n6\n7\n"), ("2000-01-01", "1\n2\n3\n4\n5\n6\n7\n")]
    {
        project.command(&format!("outbox republish --connector orders --from {start}")).succeed().await?;
        expected += events;
        assert_eq!(consume(&broker, EVENTS).await?, expected, "from {start}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_updated_row_whose_record_has_expired_is_neither_reported_nor_published_again() -> Result<()> {
    let project = Project::new(COMMIT_TIMES, "num.partitions = 1").await?;
    let running = project.run_with_history().await?;
    project.until_anchored(&running).await?;
    project.command(&format!("topic records delete {EVENTS} --before 1")).succeed().await?;
    project.stop(running).await?;
    project.drop_slots().await?;
    project.execute("UPDATE pillion.outbox SET payload = '0' WHERE payload = '1'").await?;
    project.send(4..=4).await?;

    let plan = project.command("recover --dry-run --json --connector orders").json().await?;
    assert_eq!(plan[0]["gap"]["missingRows"], 1, "{plan}");
    assert_eq!(plan[0]["gap"]["risks"], serde_json::json!([]), "{plan}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn updated_rows_do_not_overtake_the_others_in_a_table_that_was_rewritten_or_restored() -> Result<()> {
    for is_restored in [false, true] {
        let project = Project::new(COMMIT_TIMES, "").await?;
        project.stop(project.run_with_history().await?).await?;
        project.drop_slots().await?;
        project.send(4..=4).await?;
        project.send(5..=5).await?;
        project.update(5).await?;
        if is_restored {
            project.dump("orders").await?;
            project.drop_database("orders").await?;
            project.restore_dump("orders").await?;
        } else {
            project.execute("ALTER TABLE pillion.outbox ALTER payload TYPE json").await?;
        }
        project.command("recover --yes --connector orders").succeed().await?;
        project.assert_delivered(&project.run().await?, 5).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_row_that_is_replayed_counts_as_a_new_row() -> Result<()> {
    let project = Project::new(COMMIT_TIMES, DEAD_LETTERS).await?;
    let running = project.run().await?;
    project.execute(&format!("{INSERT} VALUES ('no topic', 'k', 'Placed', '1')")).await?;
    until_problems(&running, |list| list.contains("dead-letters-open")).await?;
    project.execute("UPDATE pillion.outbox SET aggregatetype = 'order'").await?;
    project.command("dead-letter replay --all --connector orders").succeed().await?;
    project.assert_delivered(&running, 1).await?;
    until(&project.orders().await?, "SELECT pillion_original_xmin IS NULL FROM pillion.outbox").await
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_an_unpublished_row_however_often_its_time_is_updated() -> Result<()> {
    let settings = "snapshot = 'never'\noutbox.retention.ms = '2s'\nbackup.interval.ms = 1000";
    let project = Project::generate(new_server(COMMIT_TIMES).await?, settings).await?;
    project.execute(CREATE_OUTBOX).await?;
    project.send(0..=0).await?;
    project.setup().succeed().await?;
    let (_running, orders) = (project.run().await?, project.orders().await?);
    for _ in 0..3 {
        // Pruning may keep the rows that are present when it notices an update, so any later row may go.
        let last: i64 = orders.query_one("SELECT last_value FROM pillion.outbox_seq_seq", &[]).await?.get(0);
        let has_pruned = format!("SELECT count(*) < max(seq) - {last} FROM pillion.outbox WHERE seq > {last}");
        wait_for("a later row to be pruned", || async {
            project.send(1..=1).await?;
            Ok(orders.query_one(&has_pruned, &[]).await?.get::<_, Option<bool>>(0).filter(|it| *it))
        })
        .await?;
        let update = "UPDATE pillion.outbox SET created_at = now() WHERE payload = '0'";
        assert_eq!(orders.execute(update, &[]).await?, 1);
        orders.batch_execute("SELECT pg_stat_force_next_flush()").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_of_a_major_upgrade_keep_the_order_of_overlapping_transactions() -> Result<()> {
    for is_dumped in [false, true] {
        let mut project = Project::new(COMMIT_TIMES, "").await?;
        let running = project.run_with_history().await?;
        project.send_overlapping(4).await?;
        project.assert_delivered(&running, 5).await?;
        project.stop(running).await?;
        project.drop_slots().await?;
        if is_dumped {
            super::recovery::move_by_dump(&mut project).await?;
        } else {
            let upgraded = project.postgres.upgrade().await?;
            project.replace_server(upgraded);
        }

        let running = project.run().await?;
        until_healthy(&running).await?;
        project.send_overlapping(6).await?;
        project.assert_delivered(&running, 7).await?;
        until_healthy(&running).await?;
    }
    Ok(())
}
