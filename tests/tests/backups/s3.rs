//! An S3 destination. `make test-s3` installs the server for the ignored tests.

use anyhow::{Context, Result};
use pillion_test_kit::{Program, tool};
use pillion_test_postgres::HeldPort;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::scene::{Scene, now, produce};

const KEY_ID: &str = "AKIDEXAMPLE4711";
const SECRET: &str = "secret-of-the-test";

fn scene(port: &HeldPort) -> Result<Scene> {
    let mut scene = Scene::new()?;
    scene.url = format!("s3://bucket/shop?endpoint=http://{}", port.address());
    scene.variables = vec![("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    Ok(scene)
}

async fn served() -> Result<(Scene, (Program, HeldPort))> {
    let port = HeldPort::any()?;
    let scene = scene(&port)?;
    std::fs::create_dir_all(scene.path("s3/bucket"))?;
    std::os::unix::fs::symlink("s3/bucket/shop", scene.path("store"))?;
    let mut rclone = tool(std::env::var_os("RCLONE").context("run `make test-s3`")?);
    rclone.args([
        "serve",
        "s3",
        "--config=",
        &format!("--addr={}", port.address()),
        &format!("--auth-key={KEY_ID},{SECRET}"),
    ]);
    rclone.arg(scene.path("s3"));
    let server = Program::start_silent("rclone", rclone)?;
    server.log_with("Starting s3 server").await?;
    Ok((scene, (server, port)))
}

#[tokio::test]
async fn an_unreachable_server_fails_backups_but_not_the_broker() -> Result<()> {
    let port = HeldPort::any()?;
    let scene = scene(&port)?;
    let broker = scene.broker("data").start().await?;
    produce(&broker, "1\n").await?;
    broker.log_with("cannot list s3://bucket/shop").await?;
    assert_eq!(broker.metric("pillion_backup_last_success_timestamp_seconds").await?, 0.0);
    assert!(scene.command("restore --data-dir restored").fail().await?.contains("refused"));
    assert!(!scene.path("restored").exists());
    let error = scene.command("backup list").envs([("AWS_ACCESS_KEY_ID", "two\nlines")]).fail().await?;
    assert!(error.contains("AWS_ACCESS_KEY_ID must be") && !error.contains("two"), "{error}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an S3 server"]
async fn the_newest_backup_loses_and_repeats_nothing() -> Result<()> {
    let (scene, _server) = served().await?;
    crate::lost_disk::under_load(&scene, "exactly-once").await
}

#[tokio::test]
#[ignore = "needs an S3 server"]
async fn expired_backups_free_their_chunks_and_no_others() -> Result<()> {
    let (scene, _server) = served().await?;
    crate::destination::expiry(&scene).await
}

#[tokio::test]
#[ignore = "needs an S3 server"]
async fn wrong_keys_and_a_missing_bucket_are_named_without_any_key() -> Result<()> {
    let (mut scene, _server) = served().await?;
    let variables = [("AWS_SECRET_ACCESS_KEY", "wrong-secret"), ("PILLION_LOG", "trace")];
    let broker = scene.broker("data").envs(variables).start().await?;
    let printed = now(&broker).fail().await? + &broker.log() + &broker.get("/api/overview").await?.text;
    assert!(printed.contains("check the S3 keys") && !printed.contains("wrong-secret") && !printed.contains(KEY_ID));
    scene.url = scene.url.replace("bucket", "absent");
    assert!(scene.command("backup list").fail().await?.contains("check that the bucket exists"));
    Ok(())
}

#[tokio::test]
#[ignore = "needs an S3 server"]
async fn a_lost_volume_restores_itself_twice() -> Result<()> {
    let (scene, _server) = served().await?;
    crate::empty_volume::restores_itself(&scene, &["backup.interval.ms=2000"]).await
}

/// An empty bucket with Object Lock, which accepts chunks with a checksum and no manifest.
async fn respond_as_locked_bucket(connection: TcpStream) -> Result<()> {
    let (mut connection, mut head) = (BufReader::new(connection), String::new());
    while connection.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
    connection.read_exact(&mut vec![0; length.parse()?]).await?;
    let (status, body) = match head.split(' ').next() {
        Some("GET") => (200, "<ListBucketResult></ListBucketResult>".to_owned()),
        Some("PUT") if head.contains("/manifests/") => (400, format!("<Message>No room for {KEY_ID}</Message>")),
        Some("PUT") if head.contains("x-amz-checksum-") => (200, String::new()),
        _ => (400, String::new()),
    };
    let response =
        format!("HTTP/1.1 {status} -\r\netag: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    Ok(connection.write_all(response.as_bytes()).await?)
}

#[tokio::test]
async fn a_bucket_gets_the_checksums_that_it_requires_and_its_message_is_shown() -> Result<()> {
    let (mut scene, listener) = (scene(&HeldPort::any()?)?, TcpListener::bind("127.0.0.1:0").await?);
    scene.url = format!("s3://bucket/shop?endpoint=http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(respond_as_locked_bucket(connection));
        }
    });
    let error = now(&scene.broker("data").start().await?).fail().await?;
    assert!(error.contains("No room for ***"), "{error}");
    Ok(())
}

/// Lists the backups on a server that answers each request with this response, after it has ignored some.
async fn list_with(ignored_requests: usize, status: u16, body: &'static str) -> Result<String> {
    let (mut scene, listener) = (scene(&HeldPort::any()?)?, TcpListener::bind("127.0.0.1:0").await?);
    scene.url = format!("s3://bucket/shop?endpoint=http://{}", listener.local_addr()?);
    scene.variables.push(("AWS_TIMEOUT", "21s"));
    tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((connection, _)) = listener.accept().await {
            let (mut connection, mut head) = (BufReader::new(connection), String::new());
            while connection.read_line(&mut head).await? > 2 {}
            if connections.len() >= ignored_requests {
                let headers = format!("connection: close\r\ncontent-length: {}", body.len());
                connection.write_all(format!("HTTP/1.1 {status} -\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
            }
            connections.push(connection);
        }
        anyhow::Ok(())
    });
    scene.command("backup list").fail().await
}

#[tokio::test]
async fn an_endpoint_with_the_buckets_name_gets_advice() -> Result<()> {
    let error = list_with(0, 404, "<Error><Code>NoSuchKey</Code></Error>").await?;
    assert!(error.contains("if the endpoint has the bucket's name"), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_stalled_request_is_repeated() -> Result<()> {
    let error = list_with(1, 400, "<Error><Code>SecondAttempt</Code></Error>").await?;
    assert!(error.contains("SecondAttempt"), "{error}");
    Ok(())
}
