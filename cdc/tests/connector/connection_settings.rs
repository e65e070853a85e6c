//! Choosing among several hosts, timeouts, the password file and TLS parameters, on real servers.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use pillion_cdc::admin::doctor;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::{ConnectorConfig, ControlError, PostgresUrl, TableName, setup};
use pillion_test_postgres::{HeldPort, PgBouncer, Server};
use tokio::net::TcpListener;

use crate::recorder::Recorder;
use crate::tls::{Encrypted, PASSWORD, refusal};
use crate::{config, id, insert, start, until};

fn url(ports: &[u16], query: &str) -> PostgresUrl {
    let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("postgresql://postgres@{}/postgres?{query}", hosts.join(",")).parse().unwrap()
}

fn config_for(server: &Server, postgres: PostgresUrl) -> ConnectorConfig {
    let mut config = config(server);
    config.postgres = postgres;
    config
}

/// Connects and writes, which only a primary allows.
async fn write(url: &PostgresUrl) -> Result<(), ControlError> {
    Ok(setup::apply(url, &setup::inbox_steps(&"public.inbox".parse::<TableName>().unwrap())).await?)
}

#[tokio::test]
async fn the_stream_comes_from_the_primary_wherever_it_is_listed() -> Result<()> {
    let primary = Server::start().await?;
    let (standby, closed) = (primary.standby("standby", &[]).await?, HeldPort::any()?);
    let hosts =
        url(&[closed.address().port(), standby.port(), primary.port()], "options=-c%20log_replication_commands%3Don");
    let recorder = Recorder::default();
    let running = start(config_for(&primary, hosts), &recorder);
    running.until_streaming().await;
    insert(&primary.connect().await?, "outbox", 1).await?;
    recorder.until_id(&id(1)).await;
    assert!(primary.log().contains("received replication command: START_REPLICATION SLOT \"pillion\""));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn the_connector_waits_until_a_host_matches() -> Result<()> {
    let mut primary = Server::start().await?;
    let standby = primary.standby("standby", &[]).await?;
    primary.stop().await?;
    let hosts = url(&[primary.port(), standby.port()], "target_session_attrs=primary");
    let running = start(config_for(&standby, hosts), &Recorder::default());
    let reason = format!("127.0.0.1:{}: it is a standby", standby.port());
    until("the reason", || running.status.snapshot().last_error.is_some_and(|error| error.contains(&reason))).await;
    standby.promote().await?;
    running.until_streaming().await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_host_that_accepts_and_hangs_times_out_and_the_next_is_tried() -> Result<()> {
    let (server, silent) = (Server::start().await?, TcpListener::bind("127.0.0.1:0").await?);
    let silent_port = silent.local_addr()?.port();
    let error = write(&url(&[silent_port], "connect_timeout=1")).await.unwrap_err();
    assert!(matches!(error, ControlError::Unreachable { .. }), "{error:?}");
    assert!(format!("{:#}", anyhow::Error::new(error)).contains("no response within 1 s"));
    Ok(write(&url(&[silent_port, server.port()], "connect_timeout=3")).await?)
}

#[tokio::test]
async fn a_refusal_is_permanent_only_if_every_host_refuses() -> Result<()> {
    let (encrypted, closed) = (Encrypted::start().await?, HeldPort::any()?);
    let (port, wrong) = (encrypted.server.port(), "user=relay&password=wrong");
    refusal(&config_for(&encrypted.server, url(&[port, port], wrong)), "password authentication failed").await?;
    let error = write(&url(&[port, closed.address().port()], wrong)).await.unwrap_err();
    assert!(matches!(error, ControlError::Unreachable { .. }), "{error:?}");
    assert!(format!("{:#}", anyhow::Error::new(error)).contains("password authentication failed"));
    let error = write(&url(&[port], "options=-c%20no_such_setting%3D1")).await.unwrap_err();
    assert!(matches!(error, ControlError::Refused { .. }) && error.to_string().contains("PGOPTIONS"), "{error:?}");
    Ok(())
}

#[tokio::test]
async fn the_password_file_is_read_for_each_connection_and_serves_the_stream() -> Result<()> {
    let encrypted = Encrypted::start().await?;
    let (file, port) = (encrypted.files.path().join("pgpass"), encrypted.server.port());
    let url = url(&[port], &format!("user=relay&passfile={}", file.display()));
    fs::write(&file, format!("*:1:*:*:wrong\n127.0.0.1:{port}:postgres:relay:{PASSWORD}\n"))?;
    fs::set_permissions(&file, Permissions::from_mode(0o644))?;
    let error = write(&url).await.unwrap_err().to_string();
    assert!(error.contains("chmod 600") && !error.contains(PASSWORD), "{error}");
    fs::set_permissions(&file, Permissions::from_mode(0o600))?;
    let recorder = Recorder::default();
    let running = start(config_for(&encrypted.server, url), &recorder);
    running.until_streaming().await;

    // Kubernetes replaces a mounted Secret in this way.
    let (client, next) = (encrypted.server.connect().await?, file.with_extension("next"));
    fs::write(&next, "*:*:*:relay:rotated\n")?;
    fs::set_permissions(&next, Permissions::from_mode(0o440))?;
    fs::rename(next, file)?;
    client.batch_execute("alter role relay password 'rotated'").await?;
    client
        .batch_execute("select pg_terminate_backend(pid, 10000) from pg_stat_activity where usename = 'relay'")
        .await?;
    crate::insert(&client, "outbox", 1).await?;
    recorder.until_id(&crate::id(1)).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn tls_parameters_of_libpq_and_of_other_drivers_take_effect() -> Result<()> {
    let encrypted = Encrypted::start().await?;
    encrypted.works("localhost", "sslaccept=strict&sslcert={}/authority.crt&sslsni=0").await?;
    refusal(
        &encrypted.config(PASSWORD, "127.0.0.1", "sslaccept=strict&sslcert={}/authority.crt"),
        "not valid for 127.0.0.1",
    )
    .await?;

    let server = &encrypted.server;
    server.connect().await?.batch_execute("alter system set ssl_max_protocol_version = 'TLSv1.2'").await?;
    encrypted.admit("hostssl all relay all cert").await?;
    let client = server.connect().await?;
    while client.query_one("show ssl_max_protocol_version", &[]).await?.get::<_, &str>(0) != "TLSv1.2" {}
    let with =
        |more: &str| encrypted.config("", "localhost", &format!("sslcert={{}}/relay.crt&sslkey={{}}/relay.key&{more}"));
    write(&with("").postgres).await?;
    refusal(&with("ssl_min_protocol_version=TLSv1.3"), "protocol version").await?;
    refusal(&with("sslcertmode=disable"), "requires a valid client certificate").await?;
    Ok(())
}

#[tokio::test]
async fn hosts_are_chosen_through_pgbouncer_in_transaction_mode() -> Result<()> {
    let (server, closed) = (Server::start().await?, HeldPort::any()?);
    let pooler = PgBouncer::start(&server).await?;
    let ports = [closed.address().port(), pooler.port()];
    write(&url(&ports, "target_session_attrs=read-write&schema=app&pgbouncer=true")).await?;
    let config = config_for(&server, url(&ports[1..], "options=-c%20work_mem%3D8MB"));
    let connection = doctor::examine_database(&config).await.remove(0);
    assert!(connection.verdict == Verdict::Failed && connection.message.contains("PGOPTIONS"), "{connection:?}");
    Ok(())
}
