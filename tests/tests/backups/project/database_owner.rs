//! A database's owner keeps its routines, whoever has run the setup.

use anyhow::Result;
use pillion_test_kit::program::succeed;

use super::{INSERT, Project, TEN_SLOTS, until_healthy, until_problems};

const HAS_LARGE_OBJECTS: &str = "SELECT count(*) > 0 FROM pg_largeobject_metadata";

/// Dumps the database of orders as its owner, and restores it into a new one, which is dropped again.
async fn dump_and_restore(project: &Project, flags: &[&str]) -> Result<()> {
    let owner = "SELECT datdba::regrole::text FROM pg_database WHERE datname = 'orders'";
    let owner: String = project.orders().await?.query_one(owner, &[]).await?.get(0);
    let url = |database: &str| format!("postgresql://{owner}@{}/{database}", project.proxy.address());
    let tool = |name: &str| pillion_test_kit::program::tool(project.postgres.binaries().join(name));
    let dump = project.path("dump");
    succeed(tool("pg_dump").args(["--format=custom", "--file"]).arg(&dump).arg(url("orders"))).await?;
    project.execute(&format!("CREATE DATABASE copy OWNER {owner}")).await?;
    succeed(tool("pg_restore").args(flags).args(["--exit-on-error", "--dbname", &url("copy")]).arg(&dump)).await?;
    let copy = project.postgres.connect_to("copy").await?;
    for table in ["TABLE pillion.outbox", "TABLE pillion.notes"] {
        assert_eq!(copy.query(table, &[]).await?.len(), project.orders().await?.query(table, &[]).await?.len());
    }
    project.execute("DROP DATABASE copy WITH (FORCE)").await
}

#[tokio::test]
async fn the_owner_dumps_restores_and_drops_its_database() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let server = project.postgres.connect().await?;
    for statement in
        ["CREATE ROLE shop LOGIN", "CREATE ROLE worker", "DROP DATABASE orders", "CREATE DATABASE orders OWNER shop"]
    {
        server.batch_execute(statement).await?;
    }
    let summary = project.setup().args(["--worker-role", "worker"]).succeed().await?;
    assert!(!summary.contains("--no-owner"), "{summary}");
    let running = project.run_with_history().await?;
    dump_and_restore(&project, &[]).await?;
    project.stop(running).await?;
    server.batch_execute("SET ROLE shop").await?;
    Ok(server.batch_execute("DROP DATABASE orders").await?)
}

#[tokio::test]
async fn the_setup_repairs_a_running_project() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    // The objects now belong to other roles than the database, as they do after the setup of release 0.3.0.
    project
        .execute(
            "CREATE ROLE shop LOGIN; ALTER DATABASE orders OWNER TO shop;
             CREATE ROLE migrations; ALTER TABLE pillion.scheduled_events OWNER TO migrations",
        )
        .await?;
    assert!(format!("{:#}", dump_and_restore(&project, &[]).await.unwrap_err()).contains("permission denied"));
    assert!(project.setup().succeed().await?.contains("scheduled_events, so it needs --no-owner"));
    dump_and_restore(&project, &["--no-owner"]).await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_hosted_service_the_owner_restores_its_dump_after_a_recovery_a_restore_and_a_replay() -> Result<()> {
    let project = Project::hosted(super::DEAD_LETTERS).await?;
    let orders = project.orders().await?;
    let recorder = "CREATE TABLE public.ddl (tag text); GRANT ALL ON public.ddl TO PUBLIC;
        CREATE FUNCTION record() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.ddl VALUES (tg_tag); END $$;
        CREATE EVENT TRIGGER record ON ddl_command_start EXECUTE FUNCTION record()";
    orders.batch_execute(recorder).await?;
    project.stop(project.run_with_history().await?).await?;

    project.drop_slots().await?;
    project.send(4..=4).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 4).await?;
    project.command("backup now").succeed().await?;
    project.lose_volume(running).await?;

    let running = project.run().await?;
    project.execute(&format!("{INSERT} VALUES ('order line', 'k', 'Placed', '5')")).await?;
    until_problems(&running, |list| list.contains("dead-letters")).await?;
    project.command("dead-letter replay 0:0 --column aggregatetype=order").succeed().await?;
    project.assert_delivered(&running, 5).await?;

    let ddl: Option<String> = orders.query_one("SELECT string_agg(tag, ', ') FROM public.ddl", &[]).await?.get(0);
    assert_eq!(ddl, None);
    assert!(!orders.query_one(HAS_LARGE_OBJECTS, &[]).await?.get::<_, bool>(0));
    orders.batch_execute("DROP FUNCTION record CASCADE; DROP TABLE public.ddl").await?;
    dump_and_restore(&project, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_moves_the_notes_of_an_earlier_release_into_the_table() -> Result<()> {
    let project = Project::hosted("").await?;
    project.stop(project.run_with_history().await?).await?;
    let note = "pillion: claim v1 to slot pillion_orders at 1700000000000";
    let earlier = format!(
        "DROP TABLE pillion.notes; SET ROLE orders; SELECT lo_create(7); COMMENT ON LARGE OBJECT 7 IS '{note}'"
    );
    project.execute(&earlier).await?;

    let running = project.run().await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    let orders = project.orders().await?;
    let moved: String = orders.query_one("SELECT name || ' at ' || time_ms FROM pillion.notes", &[]).await?.get(0);
    assert_eq!(moved, note);
    assert!(!orders.query_one(HAS_LARGE_OBJECTS, &[]).await?.get::<_, bool>(0));
    dump_and_restore(&project, &[]).await?;
    until_healthy(&running).await
}
