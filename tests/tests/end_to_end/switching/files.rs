//! A file that passes `pillion config check` publishes.

use pillion_test_postgres::HeldPort;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_for_three_brokers_publishes_on_one() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start().await?;
    server.connect().await?.batch_execute(&(TABLE.to_owned() + &event("1"))).await?;
    let lines = "topic.creation.default.replication.factor=3 topic.creation.default.min.insync.replicas=2";
    let file = write(&files, "shop", &server, lines)?;
    Pillion::new("config check --config").arg(&file).succeed().await?;
    let mut running = run(file).start().await?;
    assert_eq!(values(&running, 1).await?, ["1"]);
    running.log_with("fewer nodes than the configured replication factor").await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_names_what_would_keep_a_file_from_publishing() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start().await?;
    for (lines, words, suits_kafka) in [
        ("topic.creation.default.confluent.placement.constraints=x", "confluent.placement", true),
        ("producer.override.security.protocol=SSL", "security.protocol differs", true),
        ("producer.override.transaction.timeout.ms=3600000", "transaction.max.timeout.ms", true),
        ("database.sslmode=verify-full database.sslrootcert=absent.pem", "absent.pem", false),
        ("transforms.r.route.topic.replacement={routedByValue}", "no valid topic name", false),
    ] {
        let check = Pillion::new("config check --config").arg(write(&files, "shop", &server, lines)?);
        let (_, report, _) = check.output().await?;
        assert!(report.starts_with("problem: ") && report.contains(words), "{report}");
        assert_eq!(check.arg("--bootstrap=127.0.0.1:1").succeed().await.is_ok(), suits_kafka, "{lines}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_or_truncated_json_file_is_named_and_an_empty_toml_file_is_valid() -> Result<()> {
    let files = tempfile::tempdir()?;
    for text in
        ["", " \r\n", "\u{feff}", "{", r#"["outbox"]"#, r#"{"name": "a", "config": {"#, r#"{"error_code": 404}"#]
    {
        std::fs::write(files.path().join("payments.json"), text)?;
        let (_, report, _) = Pillion::new("config check --config").arg(files.path()).output().await?;
        assert!(report.starts_with("problem: ") && report.contains("payments.json"), "{text:?}: {report}");
    }
    let toml = files.path().join("empty.toml");
    std::fs::write(&toml, "")?;
    Pillion::new("config check --config").arg(toml).succeed().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connector_and_commands_reach_a_broker_whose_advertised_port_is_mapped() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start().await?;
    server.connect().await?.batch_execute(&(TABLE.to_owned() + &event("1"))).await?;
    let file = write(&files, "shop", &server, "")?;
    let bound = HeldPort::any()?;
    let unreachable = HeldPort::any()?;
    let listener = format!("{}={}", bound.address(), unreachable.address());
    let mut running = run(&file).listen(&listener).start().await?;
    let has_topic = || async { Ok(running.get("/api/topics").await?.text.contains("outbox.event.t").then_some(())) };
    wait_for("the topic", has_topic).await?;
    running.until_ready().await?;
    let variables = [("PILLION_LISTENERS", listener.as_str()), ("PILLION_UI_LISTEN", running.console().await?)];
    let report = Pillion::new("doctor --config").arg(&file).envs(variables).succeed().await?;
    assert!(report.contains("missing topics can be created"), "{report}");
    let credentials = files.path().join("client.properties");
    std::fs::write(&credentials, "security.protocol=PLAINTEXT")?;
    Pillion::new("outbox audit --config")
        .arg(&file)
        .arg("--command-config")
        .arg(credentials)
        .envs(variables)
        .succeed()
        .await?;
    running.terminate().await
}
