//! A wrong pattern, a bad deploy and an exposed console, in a new project.

use anyhow::Result;
use pillion_test_kit::http;

use super::{INSERT, Project, TEN_SLOTS, printed_command, until, until_healthy, until_problems};

const PATTERN: &str = r"'outbox\.event\..*'";

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_that_selects_no_topic_is_a_problem_until_it_is_corrected() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "ui.stuck.time.ms = '1s'").await?;
    project.edit("pillion.toml", PATTERN, "'orders'")?;
    let running = project.run().await?;
    project.send(1..=1).await?;
    let is_critical = |list: &str| list.contains("topics-unmatched") && list.contains("critical");
    assert!(until_problems(&running, is_critical).await?.contains("such as outbox.event.order"));
    project.stop(running).await?;

    project.edit("pillion.toml", "'orders'", "['outbox.event.order', 'outbox.event.payment']")?;
    let running = project.run().await?;
    project.assert_delivered(&running, 1).await?;
    until_problems(&running, |list| !list.contains("topics-unmatched")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn later_events_wait_until_the_rows_that_exhaust_the_topics_are_corrected() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "max.routed.partitions = 1").await?;
    let running = project.run().await?;
    project.send(1..=1).await?;
    project.execute(&format!("{INSERT} SELECT n, 'k', 'Placed', to_jsonb(n) FROM generate_series(2, 4) n")).await?;
    project.send(5..=5).await?;
    let is_waiting_for =
        |topic: &'static str| move |list: &str| list.contains(topic) && list.contains("Later events wait");
    until_problems(&running, is_waiting_for("outbox.event.2 cannot be created")).await?;

    project.execute("UPDATE pillion.outbox SET aggregatetype = 'other' WHERE payload = '2'").await?;
    until_problems(&running, is_waiting_for("outbox.event.other cannot be created")).await?;
    assert_eq!(project.until_received(&running, 1).await?, "1\n");

    project.execute("UPDATE pillion.outbox SET aggregatetype = 'order'").await?;
    project.assert_delivered(&running, 5).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_does_not_warn_of_a_subscription_before_the_first_event() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run().await?;
    until_healthy(&running).await?;
    let (_, report, _) = project.command("doctor").output().await?;
    let lines = Vec::from_iter(report.lines().filter(|line| line.contains("no topic matches")));
    assert!(!lines.is_empty() && lines.iter().all(|line| line.trim_start().starts_with("ok")), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_expires_while_it_is_set_aside_is_reported_until_that_is_dismissed() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "num.partitions = 1").await?;
    let (running, payments) = (project.run().await?, project.payments().await?);
    payments.batch_execute("SELECT pillion.received_events_request('{Paid}')").await?;
    project.send(1..=2).await?;
    until(&payments, "SELECT coalesce(sum(skipped), 0) = 2 FROM pillion.received_events_types").await?;
    until(&project.orders().await?, "SELECT count(*) = 2 FROM pillion.received_events").await?;
    project.stop(running).await?;
    let running = project.run().await?;
    project.command("topic records delete outbox.event.order --before 1").succeed().await?;

    payments.batch_execute("SELECT pillion.received_events_request('{Paid,Placed}')").await?;
    assert_eq!(project.until_received(&running, 2).await?, "2\n");
    running.log_with("has missed events").await?;
    let problems = until_problems(&running, |list| list.contains("records-expired")).await?;
    assert!(problems.contains("payments") && problems.contains("critical"), "{problems}");
    project.command(&printed_command(&problems, "dismiss")?).succeed().await?;
    until_problems(&running, |list| !list.contains("records-expired")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn with_dead_letters_later_events_pass_the_rows_that_exhaust_the_topics() -> Result<()> {
    for (limit, cause) in [
        ("max.partitions = 40", "exceed max.partitions=40"),
        ("max.routed.partitions = 10", "max.routed.partitions is 10"),
    ] {
        let project = Project::new(TEN_SLOTS, &[limit, super::DEAD_LETTERS].join("\n")).await?;
        let running = project.run().await?;
        project.send(1..=1).await?;
        project.execute(&format!("{INSERT} SELECT n, 'order', 'Placed', '0' FROM generate_series(1, 60) n")).await?;
        project.send(2..=2).await?;
        project.until_received(&running, 2).await?;

        let topics = project.command("topic list").succeed().await?.matches("outbox.event.").count();
        let letters = project.command("consume outbox.dead-letter --exit-at-end").succeed().await?;
        assert_eq!(topics - 1 + letters.matches(cause).count(), 60, "{limit}: {letters}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_deleted_topics_need_no_reset_if_they_were_delivered_and_otherwise_one() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "num.partitions = 1").await?;
    let topics = |first: u32, last: u32| (first..=last).map(|number| format!("outbox.event.{number}"));
    let positions = "SELECT count(*) FROM pillion.received_events_offsets WHERE next_offset > 0";
    let (running, payments) = (project.run().await?, project.payments().await?);
    project.execute(&format!("{INSERT} SELECT n, 'order', 'Placed', '0' FROM generate_series(1, 74) n")).await?;
    until(&payments, &format!("SELECT ({positions}) = 74")).await?;
    project.command("topic delete").args(topics(1, 70)).succeed().await?;
    until(&payments, &format!("SELECT ({positions}) = 4")).await?;
    project.stop(running).await?;

    // The broker forgets its deletions when it stops, so a subscription that has not seen them needs a reset.
    project.edit("pillion.toml", PATTERN, "'none'")?;
    let running = project.run().await?;
    project.command("topic delete").args(topics(71, 73)).succeed().await?;
    project.stop(running).await?;
    project.edit("pillion.toml", "'none'", PATTERN)?;
    let running = project.run().await?;
    let problems =
        until_problems(&running, |list| list.contains("topic outbox.event.71 and 2 more were deleted")).await?;
    let plan = project.command(&printed_command(&problems, "subscription reset payments")?).succeed().await?;
    assert!(plan.contains("outbox.event.73") && !plan.contains("outbox.event.74"), "{plan}");
    until(&payments, &format!("SELECT ({positions}) = 1")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cluster_fails_the_connector_instead_of_skipping_events() -> Result<()> {
    let project =
        Project::new(TEN_SLOTS, "on.error = 'skip'\noutbox.retention.ms = -1\nmax.routed.partitions = 0").await?;
    let running = project.run().await?;
    project.send(1..=1).await?;
    until_problems(&running, |list| list.contains("connector-failed") && list.contains("max.routed.partitions"))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_letter_of_a_large_event_names_the_setting_that_raises_all_limits() -> Result<()> {
    let project = Project::new(TEN_SLOTS, super::DEAD_LETTERS).await?;
    let running = project.run().await?;
    project.execute(&format!("{INSERT} VALUES ('order', 'k', 'Placed', to_jsonb(repeat('x', 2200000)))")).await?;
    project.send(1..=1).await?;
    project.until_received(&running, 1).await?;
    let letters = project.command("dead-letter list --json").succeed().await?;
    assert!(letters.contains("max.message.bytes") && letters.contains("max.event.bytes"), "{letters:.2000}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_refuses_unlisted_host_names_beyond_loopback() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let port = project._ports[1].address().port();
    // Pillion treats the mapped form of the loopback address as a public one.
    let _running = project.command("run").set([format!("ui.listen=[::ffff:127.0.0.1]:{port}")]).start().await?;
    for (host, status) in [("host: foreign.test", 403), ("host: localhost", 401), ("host: 10.0.0.7", 401)] {
        let response = http::send(&format!("127.0.0.1:{port}"), "GET", "/api/overview", &[host], "").await?;
        assert_eq!(response.status, status, "{host}");
    }
    Ok(())
}
