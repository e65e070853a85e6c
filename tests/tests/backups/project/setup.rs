//! `pillion setup` after an edit of the generated file.

use std::fs;

use anyhow::Result;
use pillion_test_kit::{succeed, tool};

use super::{Project, SERVICES, printed_command, until_healthy, until_problems};

/// Creates the outbox `events` with event 4, and names it in the project's file.
async fn add_outbox(project: &Project) -> Result<()> {
    project.execute("CREATE TABLE public.events (LIKE pillion.outbox INCLUDING ALL)").await?;
    project
        .execute("INSERT INTO events (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'Placed', '4')")
        .await?;
    let original = "ORDERS_DATABASE_URL}\"\ntable.include.list = \"pillion.outbox";
    project.edit(
        "pillion.toml",
        original,
        &format!("{original},public.events\"\nschedule.outbox.table = \"pillion.outbox"),
    )
}

#[tokio::test]
async fn the_rows_of_an_added_outbox_are_reported_with_the_command_that_publishes_them() -> Result<()> {
    let project = Project::in_one_file("").await?;
    project.stop(project.run_with_history().await?).await?;
    add_outbox(&project).await?;

    let warnings = project.setup().fail().await?;
    assert!(warnings.contains("public.events already has rows"), "{warnings}");
    project.setup().args(["--accept", "earlier-rows"]).succeed().await?;
    let (code, _, repeated) = project.setup().output().await?;
    assert!(code == 0 && !repeated.contains("already has rows"), "{repeated}");
    let running = project.run().await?;
    running.until_ready().await?;
    let audit = project.in_folder("relay", &printed_command(&warnings, "outbox audit")?).succeed().await?;
    assert!(!audit.contains("connector payments"), "{audit}");
    project.assert_delivered(&running, 4).await
}

#[tokio::test]
async fn a_polling_connector_reports_the_skipped_rows_of_an_added_outbox() -> Result<()> {
    let project = Project::new(super::TEN_SLOTS, "connector.orders.source.mode = 'polling'").await?;
    // The running connector does not know the new table, and passes the transaction of its row.
    let running = project.run().await?;
    running.until_ready().await?;
    add_outbox(&project).await?;
    project.send(1..=3).await?;
    project.assert_delivered(&running, 3).await?;
    project.stop(running).await?;

    project.setup().succeed().await?;
    let running = project.run().await?;
    until_problems(&running, |list| list.contains("public.events already had rows")).await?;
    assert_eq!(running.get("/problemz").await?.status, 503);
    project.command("outbox audit --repair --since all --connector orders").succeed().await?;
    project.assert_delivered(&running, 4).await
}

#[tokio::test]
async fn a_polling_connector_publishes_the_new_rows_of_an_added_outbox_without_a_report() -> Result<()> {
    let project = Project::new(super::TEN_SLOTS, "connector.orders.source.mode = 'polling'").await?;
    project.stop(project.run_with_history().await?).await?;
    add_outbox(&project).await?;
    project.setup().succeed().await?;

    let running = project.run().await?;
    project.assert_delivered(&running, 4).await?;
    until_problems(&running, |list| !list.contains("gap-accepted")).await.map(drop)
}

#[tokio::test]
async fn a_connector_switches_to_polling_with_a_new_name_and_a_recovery() -> Result<()> {
    let project = Project::in_one_file("").await?;
    project.stop(project.run_with_history().await?).await?;
    project.send(4..=20).await?;
    let section = "[connector.orders]\nsource.mode = 'polling'\nslot.name = 'pillion_orders_polling'";
    project.edit("pillion.toml", "[connector.orders]", section)?;

    let running = project.run().await?;
    until_problems(&running, |list| list.contains("pillion recover")).await?;
    project.command("recover --connector orders --yes").succeed().await?;
    project.assert_delivered(&running, 20).await?;
    project.send(21..=40).await?;
    project.assert_delivered(&running, 40).await
}

#[tokio::test]
async fn the_role_can_replicate_although_the_first_connector_polls() -> Result<()> {
    let project = Project::new(super::TEN_SLOTS, "connector.orders.source.mode = 'polling'").await?;
    let query = "SELECT rolreplication FROM pg_roles WHERE rolname = 'relay'";
    assert!(project.orders().await?.query_one(query, &[]).await?.get::<_, bool>(0));
    Ok(())
}

#[tokio::test]
async fn a_polling_connector_keeps_its_place_in_the_json() -> Result<()> {
    let project = Project::new(super::TEN_SLOTS, "connector.orders.source.mode = 'polling'").await?;
    let printed = project.command_as("postgres", "setup --role relay --apply --json").succeed().await?;
    let databases: serde_json::Value = serde_json::from_str(&printed)?;
    assert_eq!(databases[0]["names"][0], "orders");
    assert_eq!(databases[1]["names"][0], "payments");
    Ok(())
}

/// The definitions, owners and privileges of everything in a database, and its slots.
async fn catalogue(project: &Project, database: &str) -> Result<String> {
    let url = format!("postgresql://postgres@{}/{database}", project.proxy.address());
    let dump =
        succeed(tool(project.postgres.binaries().join("pg_dump")).args(["--schema-only", "--create", &url])).await?;
    // The dump has a random key. The publication's comment has the identity of the server and the slot's position.
    let varying = ["\\restrict ", "\\unrestrict ", "COMMENT ON PUBLICATION", "--"];
    let is_fixed = |line: &&str| !line.is_empty() && !varying.iter().any(|start| line.starts_with(start));
    let query = "SELECT string_agg(concat_ws(' ', slot_name, plugin), ', ' ORDER BY 1) FROM pg_replication_slots WHERE database = $1";
    let slots: String = project.orders().await?.query_one(query, &[&database]).await?.get(0);
    Ok(Vec::from_iter(dump.lines().filter(is_fixed).chain([&*slots])).join("\n"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_setup_gives_the_same_catalogue_as_the_applied_one() -> Result<()> {
    let (applied, printed) = (Project::hosted("").await?, Project::with_owners("").await?);
    for name in SERVICES {
        for (part, role) in [("migration", name), ("slot", "relay")] {
            fs::write(
                printed.path("setup.sql"),
                printed.command(&format!("setup {name} --only {part}")).succeed().await?,
            )?;
            let url = format!("postgresql://{role}@{}/{name}", printed.proxy.address());
            let mut psql = tool(printed.postgres.binaries().join("psql"));
            succeed(psql.args([&url, "-v", "ON_ERROR_STOP=1", "-f"]).arg(printed.path("setup.sql"))).await?;
        }
        assert_eq!(catalogue(&printed, name).await?, catalogue(&applied, name).await?);
    }
    until_healthy(&printed.run_with_history().await?).await
}
