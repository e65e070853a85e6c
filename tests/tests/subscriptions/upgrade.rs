//! The update of the functions, from the SQL that release 0.2.0 printed.

use anyhow::Result;

use crate::scene::{Scene, words};

#[tokio::test(flavor = "multi_thread")]
async fn old_functions_work_and_are_reported_and_updated_beside_a_worker() -> Result<()> {
    let scene = Scene::start().await?;
    let old = include_str!("release-0.2.0.sql");
    let empty = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE ROLE worker; CREATE ROLE relay LOGIN";
    scene.database.batch_execute(&format!("{empty}; {old}")).await?;
    // This role cannot replace the functions.
    let url = format!("postgres.url=postgresql://relay@{}", scene.postgres.url().split_once('@').unwrap().1);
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

    scene.database.batch_execute(&printed.replace("CONSTANT integer := 2", "CONSTANT integer := 99")).await?;
    assert!(scene.command("init billing --apply").fail().await?.contains("newer version"));
    let _running = scene.subscribe(&["auto.init=true"])?;
    scene.produce("e1").await?;
    scene.until_received("a1 a2 e1").await?;
    scene.until("SELECT count(*) FROM pg_proc WHERE prosrc ~ 'integer := 99'", "3").await
}
