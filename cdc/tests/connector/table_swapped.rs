//! An outbox table that becomes another one while the connector runs: rows are read by the name that their table had.

use anyhow::Result;
use pillion_cdc::setup::Setup;
use pillion_test_postgres::Server;

use crate::recorder::Recorder;
use crate::{config, id, ids, insert, start};

#[tokio::test]
async fn a_table_made_anew_or_swapped_under_the_connector_costs_no_row_that_was_written_by_its_name() -> Result<()> {
    let server = Server::start().await?;
    let mut client = server.connect().await?;
    let config = config(&server);
    let statements = crate::printed_statements(&config, &Setup::default())?;
    let find = |text: &str| statements.iter().find(|statement| statement.contains(text)).unwrap();
    let (make, publish) = (find("CREATE TABLE"), find("ADD TABLE"));
    let recorder = Recorder::default();
    let running = start(config, &recorder);
    running.until_streaming().await;

    insert(&client, "outbox", 1).await?;
    let transaction = client.transaction().await?;
    insert(&transaction, "outbox", 2).await?;
    transaction.batch_execute("drop table outbox").await?;
    transaction.batch_execute(make).await?;
    transaction.batch_execute(publish).await?;
    insert(&transaction, "outbox", 3).await?;
    transaction.commit().await?;
    insert(&client, "outbox", 4).await?;

    let transaction = client.transaction().await?;
    transaction.batch_execute("alter table outbox rename to outbox_before").await?;
    transaction.batch_execute(make.as_str()).await?;
    transaction.batch_execute(publish).await?;
    transaction.commit().await?;
    // Still published, and not the connector's.
    insert(&client, "outbox_before", 5).await?;
    insert(&client, "outbox", 6).await?;
    client.batch_execute("alter table outbox replica identity full").await?;
    insert(&client, "outbox", 7).await?;
    client
        .batch_execute(
            "alter table outbox replica identity nothing; alter table outbox alter column aggregateid drop not null",
        )
        .await?;
    insert(&client, "outbox", 8).await?;
    recorder.until_id(&id(8)).await;
    assert_eq!(ids(&recorder), [1, 2, 3, 4, 6, 7, 8].map(id));
    assert_eq!(running.status.snapshot().sessions, 1, "{:?}", running.status.snapshot());
    running.stop().await?;
    Ok(())
}
