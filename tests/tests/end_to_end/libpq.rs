//! Connection settings from the environment, as libpq reads them. psql is the reference.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::{connect, until_streaming};
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use tokio::process::Command;

/// Makes a server log the user, database and application name of each session.
const LOGGING: [&str; 2] = ["log_connections=on", "log_line_prefix="];

/// Runs `command` with only these `NAME=value` variables, and returns the last session that each server logged meanwhile.
async fn sessions(
    mut command: Command,
    variables: &str,
    home: &Path,
    servers: &[&Server],
) -> Result<Vec<Option<String>>> {
    let offsets: Vec<usize> = servers.iter().map(|server| server.log().len()).collect();
    command.env_clear().env("HOME", home).env("PGAPPNAME", "compared");
    command.envs(variables.split(' ').filter_map(|variable| variable.split_once('=')));
    let output = command.output().await?;
    ensure!(!String::from_utf8_lossy(&output.stderr).contains("p:w@d"), "the password is printed: {output:?}");
    let last = |(server, offset): (&&Server, usize)| {
        let log = server.log();
        let sessions = log[offset..].lines().filter_map(|line| line.split_once("connection authorized: "));
        sessions.map(|(_, session)| session.to_owned()).next_back()
    };
    let mut sessions: Vec<_> = servers.iter().zip(offsets).map(last).collect();
    sessions.push(output.status.success().then(|| "success".to_owned()));
    Ok(sessions)
}

/// Checks that pillion and psql visit the same servers in the same way, and that both can write or both cannot.
async fn compare(text: &str, variables: &str, home: &Path, servers: &[&Server]) -> Result<bool> {
    let mut psql = Command::new(servers[0].binaries().join("psql"));
    psql.args(["-Xw", "-c", "create temporary table written ()", "-d", text]);
    let pillion = Pillion::new("outbox init --apply --postgres").arg(text).command()?;
    let expected = sessions(psql, variables, home, servers).await?;
    let found = sessions(pillion, variables, home, servers).await?;
    ensure!(found == expected, "{variables} {text}: pillion {found:?}, psql {expected:?}");
    Ok(matches!(found.last(), Some(Some(_))))
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_and_files_mean_what_they_mean_to_psql() -> Result<()> {
    let (server, home) = (Server::start_with(&LOGGING).await?, tempfile::tempdir()?);
    let (client, port) = (server.connect().await?, server.port());
    client.batch_execute("create role relay login superuser password 'p:w@d'").await?;
    fs::write(server.data().join("pg_hba.conf"), "host all relay all scram-sha-256\nhost all postgres all trust\n")?;
    client.batch_execute("select pg_reload_conf()").await?;
    let (plain, directory) = (format!("postgresql://relay@127.0.0.1:{port}/postgres"), home.path().display());
    wait_for("the new pg_hba.conf", || async {
        Ok(tokio_postgres::connect(&plain, tokio_postgres::NoTls).await.err().map(drop))
    })
    .await?;
    for (name, mode, content) in [
        (
            "private",
            0o600,
            format!("#*:*:*:*:no\n*:*:other:*:no\n\\*:*:*:*:no\n127.0.0.1:{port}:*:relay:p\\:w@d:rest\r\n"),
        ),
        ("public", 0o640, "*:*:*:*:p\\:w@d\n".to_owned()),
        (".pg_service.conf", 0o600, format!("[shop]\nhost=127.0.0.1\nport={port}\nuser=postgres\n")),
    ] {
        fs::write(home.path().join(name), content)?;
        fs::set_permissions(home.path().join(name), Permissions::from_mode(mode))?;
    }
    let all = format!("PGHOST=127.0.0.1 PGPORT={port} PGUSER=relay PGDATABASE=postgres PGPASSWORD=p:w@d");
    for (text, variables, succeeds) in [
        ("postgresql://", all.clone(), true),
        ("user=postgres application_name='my app'", all.clone(), true),
        ("postgresql://unused/?host=127.0.0.1&gssencmode=disable&application_name=a@b", all.clone(), true),
        ("password=wrong", all.clone(), false),
        ("password=''", all.clone(), false),
        ("postgresql://", format!("{all} PGSSLMODE=require"), false),
        ("sslmode=disable", format!("{all} PGSSLMODE=require"), true),
        ("postgresql://", format!("{all} PGCHANNELBINDING=require"), false),
        ("postgresql://", format!("{all} PGTARGETSESSIONATTRS=standby"), false),
        ("postgresql://", format!("{all} PGOPTIONS=-cwork_mem=wrong"), false),
        ("postgresql://", format!("{all} PGSERVICE=shop"), true),
        ("service=missing", all.clone(), false),
        (&plain, String::new(), false),
        (&plain, format!("PGPASSFILE={directory}/private"), true),
        (&plain, format!("PGPASSFILE={directory}/public"), false),
        (&plain, format!("PGPASSFILE={directory}/private PGPASSWORD=wrong"), false),
    ] {
        ensure!(compare(text, &variables, home.path(), &[&server]).await? == succeeds, "{variables} {text}");
    }
    fs::rename(home.path().join("private"), home.path().join(".pgpass"))?;
    ensure!(compare(&plain, "", home.path(), &[&server]).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn target_session_attrs_chooses_the_host_that_psql_chooses() -> Result<()> {
    let (primary, home, closed) = (Server::start_with(&LOGGING).await?, tempfile::tempdir()?, HeldPort::any()?);
    let standby = primary.standby("standby", &[]).await?;
    let (writer, reader, down) = (primary.port(), standby.port(), closed.address().port());
    for target in ["any", "read-write", "read-only", "primary", "standby", "prefer-standby"] {
        for [first, second] in [[writer, reader], [reader, writer], [down, writer], [reader, down]] {
            let hosts = format!("127.0.0.1:{first},127.0.0.1:{second}");
            let text = format!("postgresql://postgres@{hosts}/postgres?target_session_attrs={target}");
            compare(&text, "", home.path(), &[&primary, &standby]).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_do_not_apply_to_the_embedded_server() -> Result<()> {
    let variables = [("PGSSLMODE", "verify-full"), ("PGSERVICE", "missing"), ("PGOPTIONS", "-c nonsense=1")];
    let mut dev = Pillion::new("dev --listen 127.0.0.1:0 --set ui.listen=none").envs(variables).start().await?;
    let log = dev.log_with("PostgreSQL  ").await?;
    let url = log.lines().find_map(|line| line.strip_prefix("PostgreSQL  ")).context("the database URL")?;
    until_streaming(&connect(url).await?, 1).await?;
    dev.kill().await
}
