use super::*;

#[test]
fn an_overview_is_read_and_nothing_else_is() {
    let body = r#"{"version":"1","process":{"startedMs":5,"residentBytes":7,"cpuSeconds":0.5},"more":1,
        "broker":{"clusterId":"c","receivedBytes":1,"sentBytes":2,"connections":3,"offlinePartitions":0},
        "connectors":[],"subscriptions":[],"problems":[]}"#;
    let answer = |status, body: &str| HttpAnswer { status, body: body.to_owned() };
    let overview: Overview = read(&answer(200, body)).unwrap();
    assert_eq!((overview.process.unwrap().started_ms, overview.broker.unwrap().connections), (5, 3));
    for wrong in [answer(200, ""), answer(200, "hello"), answer(404, body)] {
        assert!(read::<Overview>(&wrong).is_none(), "{wrong:?}");
    }
}

#[test]
fn the_password_of_a_remote_cluster_is_not_offered_to_the_local_console() {
    let cluster = |server: &str| ClientConfig { bootstrap_servers: vec![server.to_owned()], ..ClientConfig::default() };
    let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
    std::fs::write(&file, "listeners = 'SASL_SSL://0.0.0.0:9092=own.example:9092'").unwrap();
    let mut layers = config::Layers::default();
    layers.add_file(file.path());
    let process = config::Process::of(&layers);
    let gets_password = |console, server| ConsoleAccess::new(console, &cluster(server), &process).security.is_some();
    assert!(!gets_password(None, "kafka.example:9092"));
    assert!(gets_password(None, "localhost:9092"));
    assert!(gets_password(None, "own.example:9092"));
    assert!(gets_password(Some("kafka.example:9180"), "kafka.example:9092"));
}
