//! A worker's attempts, on the SQL of a real subscription. The same cases run with each driver.

mod with_tokio_postgres {
    use anyhow::Result;
    use pillion_outbox::worker::{Session, heartbeat};
    use pillion_test_postgres::Server;
    use tokio_postgres::{Client, Transaction};

    async fn connect(server: &Server) -> Result<Client> {
        server.connect().await
    }

    async fn configure(connection: &mut Client, statements: &'static str) -> Result<()> {
        Ok(connection.batch_execute(statements).await?)
    }

    async fn execute(transaction: &mut Transaction<'_>, statements: &'static str) -> Result<()> {
        Ok(transaction.batch_execute(statements).await?)
    }

    async fn begin<'a>(transaction: &'a mut Transaction<'_>) -> Result<Transaction<'a>> {
        Ok(transaction.transaction().await?)
    }

    include!("worker/cases.rs");
}

#[cfg(feature = "sqlx")]
mod with_sqlx {
    use anyhow::Result;
    use pillion_outbox::sqlx::worker::{Session, heartbeat};
    use pillion_test_postgres::Server;
    use sqlx::{Connection as _, Executor as _, PgConnection, PgTransaction as Transaction};

    async fn connect(server: &Server) -> Result<PgConnection> {
        Ok(PgConnection::connect(&server.url()).await?)
    }

    async fn configure(connection: &mut PgConnection, statements: &'static str) -> Result<()> {
        Ok(connection.execute(statements).await.map(drop)?)
    }

    async fn execute(transaction: &mut Transaction<'_>, statements: &'static str) -> Result<()> {
        configure(transaction, statements).await
    }

    async fn begin<'a>(transaction: &'a mut Transaction<'_>) -> Result<Transaction<'a>> {
        Ok((**transaction).begin().await?)
    }

    include!("worker/cases.rs");
}
