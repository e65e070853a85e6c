//! The printed SQL, privileges, and mistakes in the configuration.

use anyhow::Result;
use pillion_test_kit::Pillion;

use crate::scene::{Scene, words};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_table_and_a_missing_privilege_are_explained_and_then_delivery_resumes() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute("CREATE ROLE relay LOGIN PASSWORD 'hunter2'; CREATE ROLE worker").await?;
    let url = format!("postgres.url=postgresql://relay:hunter2@{}", scene.postgres.url().split_once('@').unwrap().1);
    let running = scene.subscribe(&[&url, "table=Billing.order"])?;
    scene.produce("a").await?;
    running.log_with("Billing.order does not exist").await?;
    let init = Pillion::new("subscription init billing --table Billing.order --role relay --worker-role worker");
    let sql = init.succeed().await?;
    scene.database.batch_execute(&format!("BEGIN; {sql} {sql} COMMIT")).await?;
    let take = r#"SET LOCAL ROLE worker; SELECT payload FROM "Billing".order_take()"#;
    scene.until(take, "a").await?;
    assert_eq!(words(&scene.database, r#"SET LOCAL ROLE worker; SELECT "Billing".order_fail(1, '')"#).await?, "f");

    scene.database.batch_execute(r#"REVOKE INSERT ON "Billing".order_ids FROM relay"#).await?;
    scene.produce("b").await?;
    running.log_with("role relay lacks a privilege on Billing.order_ids").await?;
    let (_, report, _) = scene.configured("doctor", &[&url, "table=Billing.order"]).output().await?;
    // No subscription of this configuration fills the scene's default table.
    let (fix, warning) = report.split_once("run: ").unwrap().1.split_once("\nwarning").unwrap();
    assert!(warning.contains("received_events"), "{report}");
    scene.database.batch_execute(fix).await?;
    scene.until(take, "b").await?;
    assert!(!running.log().contains("hunter2"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_init_waits_for_a_connector_that_creates_the_same_schema() -> Result<()> {
    let scene = Scene::start().await?;
    let connector = scene.postgres.connect().await?;
    connector.batch_execute("BEGIN; SELECT pg_advisory_xact_lock(x'70696c6c696f6e'::int8); CREATE SCHEMA shop").await?;
    let running = scene.subscribe(&["on.failure=stop", "auto.init=true", "table=shop.received"])?;
    scene.until("SELECT locktype FROM pg_locks WHERE NOT granted", "advisory").await?;
    connector.batch_execute("COMMIT").await?;
    scene.until("SELECT relname FROM pg_class WHERE relname = 'received'", "received").await?;
    scene.produce("a").await?;
    scene.until("SELECT payload FROM shop.received", "a").await?;
    assert!(!running.log().contains("duplicate key"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_of_another_subscription_or_format_or_purpose_are_refused() -> Result<()> {
    let scene = Scene::start().await?;
    for (statement, table, expected) in [
        (
            "INSERT INTO received_events_owner (name, token) VALUES ('other', 1)",
            "received_events",
            "belongs to the subscription other",
        ),
        ("COMMENT ON TABLE received_events IS 'pillion: subscription, format 2'", "received_events", "upgrade pillion"),
        ("CREATE TABLE inbox (id uuid)", "inbox", "a name that no other table has"),
    ] {
        scene.database.batch_execute(statement).await?;
        let error =
            scene.configured("cdc", &["on.failure=stop", "auto.init=true", &format!("table={table}")]).fail().await?;
        assert!(error.contains(expected), "{error}");
    }
    assert!(scene.command("init billing --apply").fail().await?.contains("format 2"));
    scene.until("SELECT relname FROM pg_class WHERE relname LIKE 'inbox%'", "inbox").await
}

#[tokio::test]
async fn settings_are_checked_and_shown_without_secrets() -> Result<()> {
    let variables = [
        ("PILLION_SUBSCRIPTION_A_B_POSTGRES_URL", "postgresql://me:hunter2@127.0.0.1/shop"),
        ("PILLION_SUBSCRIPTION_A_B_TOPICS_PATTERN", "order.*"),
    ];
    let config = || Pillion::new("config --changed").envs(variables);
    let shown = config().succeed().await?;
    assert!(shown.contains("subscription.a_b.topics.pattern") && !shown.contains("hunter2"), "{shown}");
    for (setting, expected) in [
        ("a_b.topic=x", "did you mean topics?"),
        ("a_b.topics=order.*", "use topics.pattern"),
        ("a_b.topics.pattern=(", "expected a regular expression"),
        ("a_b.max.pending=0", "from 1 to"),
        ("a_b.table=a$pillion$", "letters, digits"),
        ("a_b.slot.name=x", "unknown key for a subscription"),
        ("topics=x", "expected subscription.NAME.KEY"),
        ("c.table=x", "subscription c has no topics"),
        ("c.postgres.url=postgresql://you@127.0.0.1/shop", "already used by the subscription a_b"),
    ] {
        let error = config().set([format!("subscription.{setting}")]).fail().await?;
        assert!(error.contains(expected) && !error.contains("hunter2"), "{setting}: {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_waited_for_and_a_lost_sequence_reorders_nothing() -> Result<()> {
    let scene = Scene::start().await?;
    assert!(scene.command("status billing").succeed().await?.contains("no process has run it"));
    scene
        .database
        .batch_execute("ALTER TABLE received_events_owner DROP CONSTRAINT received_events_owner_pkey")
        .await?;
    scene.produce("a1 a2").await?;
    let running = scene.subscribe(&[])?;
    running.log_with("has no primary key").await?;
    scene.database.batch_execute("ALTER TABLE received_events_owner ADD PRIMARY KEY (only_row)").await?;
    scene.until_received("a1 a2").await?;
    scene
        .database
        .batch_execute("SELECT received_events_take(); ALTER TABLE received_events ALTER seq RESTART")
        .await?;
    scene.produce("a3").await?;
    scene.until_received("a2 a3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_anonymous_roles_can_use_are_reported_with_the_revoke() -> Result<()> {
    let scene = Scene::start().await?;
    let grants = "CREATE ROLE anon; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon; CREATE TABLE articles ();
        GRANT SELECT (payload) ON received_events TO PUBLIC;
        GRANT SELECT ON received_events_ids TO anon; ALTER TABLE received_events_ids ENABLE ROW LEVEL SECURITY";
    scene.database.batch_execute(grants).await?;
    let (_, _, warning) = scene.command("init billing --apply").output().await?;
    assert!(warning.contains("`REVOKE ALL ON public.received_events FROM PUBLIC`"), "{warning}");
    let revoke =
        "REVOKE ALL ON pillion.notes, public.outbox, public.received_events, public.scheduled_events FROM PUBLIC, anon";
    let (_, _, warning) =
        Pillion::new("outbox init --scheduled --apply --postgres").arg(scene.postgres.url()).output().await?;
    assert!(warning.contains(revoke), "{warning}");
    let doctor = scene.configured("doctor", &[]).args(["--postgres", &scene.postgres.url()]);
    assert!(doctor.output().await?.1.contains(revoke));
    scene.database.batch_execute(revoke).await?;
    assert!(!doctor.output().await?.1.contains("REVOKE"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timers_of_each_service_of_a_connector_fire() -> Result<()> {
    let scene = Scene::start().await?;
    let url = scene.postgres.url();
    let settings = [
        "table.include.list=a.outbox,b.outbox",
        "schedule.table=a.timers",
        "schedule.outbox.table=a.outbox",
        "auto.init=true",
    ];
    let _running =
        scene.configured("cdc", &["topics=outbox.event.t"]).args(["--postgres", &url]).set(settings).spawn()?;
    scene.until("SELECT state FROM pg_stat_replication", "streaming").await?;
    for (service, table) in [("a", "archive"), ("c", "timers"), ("b", "timers"), ("a", "timers")] {
        let init =
            format!("outbox init --table {service}.outbox --scheduled={service}.{table} --apply --postgres {url}");
        Pillion::new(&init).succeed().await?;
        let columns = "id, aggregatetype, aggregateid, type, deliver_at";
        let insert = format!(
            "INSERT INTO {service}.{table} ({columns}) VALUES (gen_random_uuid(), 't', '{service}', 'Due', now())"
        );
        scene.database.batch_execute(&insert).await?;
    }
    scene.until("SELECT key FROM received_events ORDER BY 1", "a b").await?;
    let (_, report, _) = scene.configured("doctor", &[]).args(["--postgres", &url]).set(settings).output().await?;
    assert!(report.contains("can be released from b.timers"), "{report}");
    scene.until("SELECT count(*) FROM c.timers, a.archive", "1").await
}
