//! `pillion setup` after an edit of the generated file.

use anyhow::Result;

use super::{Project, printed_command};

#[tokio::test]
async fn the_rows_of_an_added_outbox_are_reported_with_the_command_that_publishes_them() -> Result<()> {
    let project = Project::in_one_file("").await?;
    project.stop(project.run_with_history().await?).await?;
    project.execute("CREATE TABLE public.events (LIKE pillion.outbox INCLUDING ALL)").await?;
    project
        .execute("INSERT INTO events (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'Placed', '4')")
        .await?;
    let original = "ORDERS_DATABASE_URL}\"\ntable.include.list = \"pillion.outbox";
    project.edit(
        "pillion.toml",
        original,
        &format!("{original},public.events\"\nschedule.outbox.table = \"pillion.outbox"),
    )?;

    let (code, _, warnings) = project.setup().output().await?;
    assert!(code == 0 && warnings.contains("public.events already has rows"), "{warnings}");
    let (code, _, repeated) = project.setup().output().await?;
    assert!(code == 0 && !repeated.contains("already has rows"), "{repeated}");
    let running = project.run().await?;
    running.until_ready().await?;
    project.in_folder("relay", &printed_command(&warnings, "outbox audit")?).succeed().await?;
    project.assert_delivered(&running, 4).await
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
