//! The servers that other tests rely on behave as documented.

use anyhow::Result;
use pillion_test_postgres::{PgBouncer, Server};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

async fn value(client: &Client, query: &str) -> Result<String> {
    let rows = client.simple_query(query).await?.into_iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    });
    Ok(rows.collect())
}

#[tokio::test]
async fn a_primary_and_its_standby_switch_roles_behind_pgbouncer() -> Result<()> {
    for major in [15, 18] {
        let mut primary = Server::start_version(major, &["fsync=off"]).await?;
        primary
            .connect()
            .await?
            .batch_execute("CREATE ROLE app LOGIN; CREATE TABLE t (); GRANT ALL ON t TO app")
            .await?;
        let mut standby = primary.standby("replica", &[]).await?;
        let pooler = PgBouncer::start(&primary).await?;
        let mut app = connect_through(&pooler).await?;
        assert!(value(&app, "SHOW server_version").await?.starts_with(&format!("{major}.")));
        for _ in 0..2 {
            app.batch_execute("INSERT INTO t DEFAULT VALUES").await?;
            pooler.redirect_to(&standby).await?;
            primary.stop().await?;
            standby.promote().await?;
            primary.follow(&standby, "replica", &[]).await?;
            std::mem::swap(&mut primary, &mut standby);
            app = connect_through(&pooler).await?;
            assert_eq!(value(&app, "SHOW port").await?, primary.port().to_string());
        }
        primary.stop_immediately().await?;
        primary.restart().await?;
        assert!(primary.log().contains("automatic recovery in progress"));
        let second = primary.standby("second", &[]).await?;
        primary.connect().await?.batch_execute("INSERT INTO t DEFAULT VALUES").await?;
        for standby in [standby, second] {
            standby.catch_up_with(&primary).await?;
            assert_eq!(value(&standby.connect().await?, "SELECT count(*) FROM t").await?, "3");
        }
    }
    Ok(())
}

/// A working connection. After a failed login to a server, PgBouncer closes its clients for a moment.
async fn connect_through(pooler: &PgBouncer) -> Result<tokio_postgres::Client> {
    let attempt = async || {
        let (client, connection) = tokio_postgres::connect(&pooler.url().replace("postgres@", "app@"), NoTls).await?;
        tokio::spawn(connection);
        client.batch_execute("SELECT 1").await?;
        Ok(client)
    };
    for _ in 0..200 {
        if let connected @ Ok(_) = attempt().await {
            return connected;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    attempt().await
}

#[tokio::test]
async fn a_missing_version_says_what_to_run() {
    let error = Server::start_version(7, &[]).await.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(error.contains("fetch.sh 7"), "{error}");
}

#[tokio::test]
async fn every_cluster_has_its_own_system_identifier() -> Result<()> {
    let query = "SELECT system_identifier FROM pg_control_system()";
    let (first, second) = (Server::start().await?, Server::start().await?);
    assert_ne!(value(&first.connect().await?, query).await?, value(&second.connect().await?, query).await?);
    Ok(())
}

#[tokio::test]
async fn a_failed_upgrade_shows_the_report_of_pg_upgrade() -> Result<()> {
    let mut server = pillion_test_postgres::start_upgradable(&[]).await?;
    // pg_upgrade refuses this type, and names the column only in a file.
    server.connect().await?.batch_execute("CREATE TABLE handlers (callback regproc)").await?;
    let error = server.upgrade().await.err().map(|error| format!("{error:#}")).unwrap_or_default();
    assert!(error.contains("public.handlers.callback"), "{error}");
    Ok(())
}
