//! The update of the functions, from the SQL that releases 0.2.0, 0.4.0 and 0.5.0 printed.

use anyhow::Result;

use crate::scene::{Scene, words};

#[tokio::test(flavor = "multi_thread")]
async fn old_functions_work_and_are_reported_and_updated_beside_a_worker() -> Result<()> {
    let scene = Scene::start().await?;
    let old = include_str!("release-0.2.0.sql");
    let empty = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE ROLE worker; CREATE ROLE relay LOGIN";
    scene.database.batch_execute(&format!("{empty}; {old}")).await?;
    // This role cannot replace the functions.
    let url = format!("postgres.url={}", scene.url_of("relay"));
    let mut running = scene.subscribe(&[&url, "auto.init=true"])?;
    scene.produce("a1 a2 b1 b2 c1 d1").await?;
    scene.until_received("a1 a2 b1 b2 c1 d1").await?;
    running.terminate().await?;
    assert!(scene.command("status billing").succeed().await?.contains("older revision"));
    let (worker, take) = (scene.postgres.connect().await?, "SELECT payload FROM received_events_take()");
    worker
        .batch_execute("SET ROLE worker; SELECT received_events_fail(1, 'no stock') FROM generate_series(1, 10)")
        .await?;
    assert_eq!(words(&worker, &format!("BEGIN; {take}")).await?, "b1");

    let mut running = scene.subscribe(&["auto.init=true"])?;
    let revised = "SELECT count(*) FROM pg_proc WHERE prosrc ~ 'revision CONSTANT'";
    scene.until(revised, "3").await?;
    running.terminate().await?;
    let printed = scene.command("init billing").succeed().await?;
    scene.database.batch_execute(&format!("SET lock_timeout = '10s'; {printed}")).await?;
    assert!(!scene.command("status billing").succeed().await?.contains("older revision"));
    assert_eq!(words(&worker, &format!("ROLLBACK; {}", format!("{take};").repeat(5))).await?, "c1 d1 b1 b2");
    scene.until("SELECT payload, attempts, error FROM received_events ORDER BY seq", "a1 10 no stock a2 0 -").await?;

    // The prefix 99 makes a later revision of any current one.
    let newer = printed.replace("revision CONSTANT integer := ", "revision CONSTANT integer := 99");
    scene.database.batch_execute(&newer).await?;
    assert!(scene.command("init billing --apply").fail().await?.contains("newer version"));
    let _running = scene.subscribe(&["auto.init=true"])?;
    scene.produce("e1").await?;
    scene.until_received("a1 a2 e1").await?;
    scene.until("SELECT count(*) FROM pg_proc WHERE prosrc ~ 'integer := 99'", "3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_without_roles_gives_the_new_objects_to_the_old_owner_and_users() -> Result<()> {
    let scene = Scene::start().await?;
    let roles = "DROP SCHEMA public CASCADE; CREATE ROLE worker; CREATE ROLE relay LOGIN; CREATE ROLE billing;
        CREATE SCHEMA public AUTHORIZATION billing; ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC";
    let old = include_str!("release-0.4.0.sql");
    scene.database.batch_execute(&format!("{roles}; SET ROLE billing; {old}; RESET ROLE")).await?;
    let _running = scene.subscribe(&[&format!("postgres.url={}", scene.url_of("relay"))])?;
    scene.produce("a1#1:Viewed a2#2:Placed").await?;
    scene.until_received("a1 a2").await?;
    for command in ["redeliver billing --all --yes", "ignore billing --type Viewed"] {
        assert!(scene.command(command).fail().await?.contains("`pillion subscription init billing --apply`"));
    }
    scene.command("reset billing --all-topics --to start --forget-ids --execute").succeed().await?;
    scene.until("SELECT seq FROM received_events ORDER BY seq", "3 4").await?;

    scene.command("init billing --apply").succeed().await?;
    let owners = "SELECT relowner::regrole FROM pg_class WHERE relname ~ '^received_events'
        UNION SELECT proowner::regrole FROM pg_proc WHERE proname ~ '^received_events'";
    assert_eq!(words(&scene.database, owners).await?, "billing");
    // The update counts as a call of `take`, whose workers may have been running.
    scene.database.batch_execute("SELECT setval('received_events_take_time', 0)").await?;
    let worker = scene.postgres.connect().await?;
    worker.batch_execute("SET ROLE worker; SELECT received_events_request('{Placed}')").await?;
    assert_eq!(words(&worker, "SELECT payload FROM received_events_take_types('{Placed}')").await?, "a2");
    scene.produce("a3#3:Viewed").await?;
    scene.until("SELECT payload FROM received_events_aside ORDER BY seq", "a1 a3").await?;

    // After a rollback to a released worker, pillion returns the events to it.
    assert_eq!(words(&worker, "BEGIN; SELECT payload FROM received_events_take(); ROLLBACK").await?, "");
    scene.until_received("a1 a3").await
}

/// The fixture is the output of `pillion init` and `pillion setup --role relay --worker-role worker --only migration`.
#[tokio::test(flavor = "multi_thread")]
async fn the_tables_of_release_0_5_0_keep_their_events_and_ids_through_an_update() -> Result<()> {
    let scene = Scene::start().await?;
    let released = include_str!("release-0.5.0.sql");
    scene.database.batch_execute(&format!("CREATE ROLE worker; CREATE ROLE relay LOGIN; {released}")).await?;
    let url = format!("postgres.url={}", scene.url_of("relay"));
    let _running = scene.subscribe(&[&url, "table=pillion.received_events"])?;
    let waiting = "SELECT payload FROM pillion.received_events ORDER BY seq";
    scene.produce("a1#1:Placed a2#2:Placed").await?;
    scene.until(waiting, "a1 a2").await?;

    let update = scene.command("init billing --apply").set(["subscription.billing.table=pillion.received_events"]);
    update.succeed().await?;
    scene.produce("a1#1:Placed a3#3:Placed").await?;
    scene.until(waiting, "a1 a2 a3").await?;
    let worker = scene.postgres.connect().await?;
    worker.batch_execute("SET ROLE worker; SELECT pillion.received_events_request('{Placed}')").await?;
    assert_eq!(words(&worker, "SELECT payload FROM pillion.received_events_take_types('{Placed}')").await?, "a1");
    Ok(())
}
