//! An event that cannot be published is refused by pillion's tables, and holds up the later ones in any other.

use anyhow::{Context, Result};
use pillion_test_kit::Running;

use super::{INSERT, Project, TEN_SLOTS, printed_command, until_healthy, until_problems};
use crate::scene::{EVENTS, consume, until};

const OWN_OUTBOX: &str =
    "CREATE TABLE public.events (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text,
    aggregateid text, type text, payload jsonb, created_at timestamptz DEFAULT now())";
const OWN_INSERT: &str = "INSERT INTO events (aggregatetype, aggregateid, type, payload)";

fn text_of(bytes: usize) -> String {
    format!("to_jsonb(repeat('x', {bytes}))")
}

impl Project {
    async fn refusal(&self, statement: &str) -> Result<String> {
        let error = self.orders().await?.batch_execute(statement).await.err().context("the event was accepted")?;
        Ok(error.as_db_error().context("the server has refused nothing")?.message().to_owned())
    }

    /// A running project whose service `orders` has an outbox of its own.
    async fn with_own_outbox() -> Result<(Self, Running)> {
        let settings = "[connector.orders]\ntable.include.list = 'public.events'";
        let project = Self::generate(super::new_server(TEN_SLOTS).await?, settings).await?;
        project.execute(OWN_OUTBOX).await?;
        project.setup().succeed().await?;
        let running = project.run().await?;
        running.until_ready().await?;
        Ok((project, running))
    }

    /// Commits the events 1 and 3 around one with this topic and payload.
    async fn send_around(&self, aggregate: &str, payload: &str) -> Result<()> {
        let rows = format!("('order', 'k', 'A', '1'), ('{aggregate}', 'k', 'B', {payload}), ('order', 'k', 'C', '3')");
        self.execute(&format!("{OWN_INSERT} VALUES {rows}")).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pillions_tables_refuse_an_event_that_could_not_be_published() -> Result<()> {
    let project = Project::hosted("").await?;
    for (function, time) in [("emit", ""), ("schedule", ", now()")] {
        let send = |aggregate: &str, payload: &str| {
            format!("SELECT pillion.{function}({aggregate}, 'k', 'A', {payload}{time})")
        };
        let refusal = project.refusal(&send("'order'", &text_of(1_047_550))).await?;
        assert!(refusal.contains("up to 1047552 bytes (max.event.bytes)"), "{refusal}");
        for aggregate in ["'order line'", "'commandé'", "E'order\\n'", "repeat('a', 237)"] {
            let refusal = project.refusal(&send(aggregate, "'1'")).await?;
            assert!(refusal.contains("up to 236 of a-z A-Z 0-9 . _ -"), "{refusal}");
        }
    }

    // The largest event that the table accepts also fits its topic and the subscription.
    let running = project.run().await?;
    let context = "traceparent=00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let payload = text_of(1_047_552 - context.len() - 4);
    project.execute(&format!("SELECT pillion.emit(repeat('a', 236), 'k', 'A', {payload}, '{context}')")).await?;
    let arrival = until(&project.payments().await?, "SELECT count(*) = 1 FROM pillion.received_events").await;
    arrival.with_context(|| running.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_setting_raises_the_size_for_the_table_the_topic_and_the_subscription() -> Result<()> {
    let project = Project::hosted("").await?;
    project.stop(project.run_with_history().await?).await?;
    let running = project.command("run --set max.event.bytes=20000000").start().await?;
    running.until_ready().await?;
    project.execute(&format!("{INSERT} VALUES ('order', 'k', 'Placed', {})", text_of(19_000_000))).await?;
    let has_arrived = "SELECT count(*) = 1 FROM pillion.received_events WHERE length(payload) > 19000000";
    until(&project.payments().await?, has_arrived).await.with_context(|| running.log())?;
    let refusal =
        project.refusal(&format!("{INSERT} VALUES ('order', 'k', 'Placed', {})", text_of(20_000_000))).await?;
    assert!(refusal.contains("up to 20000000 bytes"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_event_from_before_the_limit_blocks_no_other() -> Result<()> {
    let project = Project::hosted("max.event.bytes = 2000000").await?;
    let schedule = |payload: &str| format!("SELECT pillion.schedule('order', 'k', 'Due', {payload}, now());");
    project.execute(&[schedule("'1'"), schedule(&text_of(1_500_000)), schedule("'2'")].concat()).await?;
    project.edit("machine.toml", "max.event.bytes = 2000000", "")?;
    let running = project.run().await?;
    project.assert_delivered(&running, 2).await?;
    until(&project.orders().await?, "SELECT bool_and(error ~ 'max.event.bytes') FROM pillion.scheduled_events").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_row_is_published_in_its_place() -> Result<()> {
    for (aggregate, payload) in [("order line", "'2'".to_owned()), ("order", text_of(1_200_000))] {
        let (project, running) = Project::with_own_outbox().await?;
        project.send_around(aggregate, &payload).await?;
        until_problems(&running, |list| list.contains("outbox give-up")).await?;
        assert_eq!(consume(&running, EVENTS).await?, "1\n");

        project.execute("UPDATE events SET aggregatetype = 'order', payload = '2' WHERE type = 'B'").await?;
        project.assert_delivered(&running, 3).await?;
        until_healthy(&running).await?;
        project.command("outbox audit --connector orders").succeed().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_command_gives_a_row_up_and_leaves_no_problem() -> Result<()> {
    let (project, running) = Project::with_own_outbox().await?;
    project.send_around("order", &text_of(1_200_000)).await?;
    let problems = until_problems(&running, |list| list.contains("outbox give-up")).await?;
    let unknown = project.command("outbox give-up 17").fail().await?;
    assert!(unknown.contains("no outbox has a row"), "{unknown}");

    project.command(&printed_command(&problems, "outbox give-up")?).succeed().await?;
    assert_eq!(project.until_received(&running, 3).await?, "1\n3\n");
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_row_becomes_a_dead_letter_and_a_critical_problem() -> Result<()> {
    let (project, running) = Project::with_own_outbox().await?;
    project.send_around("order line", "'2'").await?;
    until_problems(&running, |list| list.contains("outbox give-up")).await?;
    project.execute("DELETE FROM events WHERE type = 'B'").await?;
    assert_eq!(project.until_received(&running, 3).await?, "1\n3\n");
    until_problems(&running, |list| list.contains("dead-letters-open") && !list.contains("connector-failed")).await?;
    assert_eq!(running.get("/problemz").await?.status, 503);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_advises_no_update_and_reports_the_row_that_one_has_taken_from_it() -> Result<()> {
    let settings = "[connector.orders]\ntable.include.list = 'public.events'\nsnapshot = 'initial'";
    let project = Project::generate(super::new_server(TEN_SLOTS).await?, settings).await?;
    project.execute(OWN_OUTBOX).await?;
    project.send_around("order line", "'2'").await?;
    project.setup().succeed().await?;
    let running = project.run().await?;
    until_problems(&running, |list| list.contains("Do not update the row")).await?;

    project.execute("UPDATE events SET aggregatetype = 'order' WHERE type = 'B'").await?;
    let problems =
        until_problems(&running, |list| list.contains("gap-accepted") && !list.contains("connector-failed")).await?;
    project.command(&printed_command(&problems, "outbox audit")?).succeed().await?;
    assert_eq!(project.until_received(&running, 2).await?, "1\n3\n2\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_asks_for_dead_letters_gets_them() -> Result<()> {
    let project = Project::hosted("").await?;
    let running = project.command("run --set on.error=dead-letter").start().await?;
    running.until_ready().await?;
    project.execute(&format!("{INSERT} VALUES ('order line', 'k', 'Placed', '0')")).await?;
    project.send(1..=1).await?;
    project.assert_delivered(&running, 1).await?;
    until_problems(&running, |list| list.contains("dead-letters-open")).await.map(drop)
}
