//! Kafka's `server.properties`, and the variables of its container images.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Program};
use serde_json::{Value, json};

use super::{Outcome, Run, config_of};

const ENABLED: [&str; 2] = ["--set", "kafka.environment=true"];

/// `pillion config` with variables that are separated by blanks.
async fn with_variables(variables: &str, flags: &[&str]) -> Outcome {
    let variables: Vec<_> = variables.split_whitespace().filter_map(|variable| variable.split_once('=')).collect();
    Run { variables: &variables, ..Run::default() }.config(flags).await
}

#[tokio::test]
async fn a_file_with_every_default_of_kafka_is_accepted() {
    let table = include_str!("../../../../pillion/src/config/kafka/defaults.properties");
    let defaults: Vec<&str> = table.lines().filter(|line| line.contains('=')).collect();
    let outcome = config_of("server.properties", defaults.join("\n")).await;
    outcome.has(&[("group.initial.rebalance.delay.ms", "3000"), ("log.dirs", "/tmp/kafka-logs")]);
    assert!(outcome.stderr.contains("one copy") && outcome.stderr.contains("num.io.threads"), "{outcome:?}");
}

#[tokio::test]
async fn values_at_the_ends_of_kafkas_ranges_and_placeholders_are_accepted() {
    let file = b"socket.request.max.bytes=2147483647\nconnections.max.idle.ms=-1\nlog.retention.hours=-7\n\
                 confluent.support.metrics.enable=false\nbroker.id.generation.enable=false\nauthorizer.class.name=\n\
                 config.providers=env\nnum.partitions=${env:PARTITIONS}\n";
    let run = Run { files: &[("server.properties", file)], variables: &[("PARTITIONS", "4")], ..Run::default() };
    run.config(&[]).await.has(&[
        ("socket.request.max.bytes", "1073741824"),
        ("connections.max.idle.ms", "3153600000000"),
        ("log.retention.hours", "-1"),
        ("num.partitions", "4"),
    ]);
}

#[tokio::test]
async fn a_secured_listener_needs_its_settings_whichever_layer_defines_it() {
    let files = &[("server.properties", &b"listener.security.protocol.map=CLIENT:SASL_SSL"[..])];
    let run = Run { files, ..Run::default() };
    run.config(&["--listener", "CLIENT://127.0.0.1:1"]).await.fails_with(&["cannot be secured"]);
    let run = Run { files, variables: &[("KAFKA_ADVERTISED_LISTENERS", "CLIENT://kafka:1")], ..Run::default() };
    run.config(&ENABLED).await.fails_with(&["cannot be secured"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_topic_enable_of_a_file_reaches_the_broker() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "delete.topic.enable FALSE\r")?;
    let mut broker = Pillion::server("broker --config").arg(&file).start().await?;
    let topic = async |words: &[&str]| {
        Run::default().pillion(&[&["topic"], words, &["-b", broker.first_line()]].concat()).await
    };
    ensure!(topic(&["create", "ledger"]).await.code == 0);
    topic(&["delete", "ledger"]).await.fails_with(&["TOPIC_DELETION_DISABLED"]);
    ensure!(topic(&["list"]).await.stdout.contains("ledger"));
    broker.terminate().await
}

#[tokio::test]
async fn the_variables_of_each_image_are_read() {
    let confluent = "KAFKA_BROKER_ID=2 KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_JMX_PORT=9101 \
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092 \
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT \
        KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR=1 KAFKA_LOG4J_LOGGERS=kafka.controller=INFO";
    let outcome = with_variables(confluent, &ENABLED).await;
    outcome.has(&[("node.id", "2"), ("listeners", "PLAINTEXT://0.0.0.0:29092,PLAINTEXT_HOST://0.0.0.0:9092")]);

    let bitnami = "KAFKA_CFG_NODE_ID=0 KAFKA_NODE_ID=5 KAFKA_CFG_PROCESS_ROLES=controller,broker KAFKA_ENABLE_KRAFT=yes \
        KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093 \
        KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092 KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE=False \
        KAFKA_CFG_DELETE_TOPICS_ENABLE=false ALLOW_PLAINTEXT_LISTENER=yes PILLION_KAFKA_ENVIRONMENT=TRUE";
    let outcome = with_variables(bitnami, &[]).await;
    outcome.has(&[("node.id", "0"), ("listeners", "PLAINTEXT://:9092"), ("auto.create.topics.enable", "false")]);
    assert!(outcome.stderr.contains("check the spelling: KAFKA_CFG_DELETE_TOPICS_ENABLE"), "{outcome:?}");

    let wurstmeister = "KAFKA_ADVERTISED_HOST_NAME=192.168.99.100 KAFKA_ADVERTISED_PORT=32768 KAFKA_BROKER_ID=-1";
    let outcome = with_variables(wurstmeister, &ENABLED).await;
    outcome.has(&[
        ("listeners", "PLAINTEXT://0.0.0.0:9092"),
        ("advertised.listeners", "PLAINTEXT://192.168.99.100:32768"),
    ]);

    let apache = with_variables("KAFKA_HEAP_OPTS=-Xmx1G", &ENABLED).await;
    apache.has(&[("listeners", "PLAINTEXT://0.0.0.0:9092"), ("advertised.listeners", "PLAINTEXT://localhost:9092")]);
}

#[tokio::test]
async fn variables_that_pillion_cannot_honour_are_refused() {
    for variables in [
        "KAFKA_AUTHORIZER_CLASS_NAME=a.B",
        "KAFKA_CFG_SUPER_USERS=User:admin",
        "KAFKA_LISTENER_NAME_SASL__SSL_PLAIN_SASL_JAAS_CONFIG=x",
        "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SSL",
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093",
        "KAFKA_PROCESS_ROLES=controller",
        "KAFKA_NUM_PARTITIONS=many",
        "KAFKA_CREATE_TOPICS=orders:1:3",
        "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://_{HOSTNAME_COMMAND}:9092",
        "HOSTNAME_COMMAND=hostname",
    ] {
        with_variables(variables, &ENABLED).await.fails_with(&[variables.split('=').next().unwrap()]);
    }
}

#[tokio::test]
async fn kafkas_variables_lie_between_the_file_and_pillions_and_need_the_setting() {
    let files = &[("p.toml", &b"num.partitions = 1\nnode.id = 1\ngroup.max.size = 1\nlisteners = '127.0.0.1:1'"[..])];
    let variables = &[
        ("KAFKA_NUM_PARTITIONS", "2"),
        ("KAFKA_CFG_NODE_ID", "2"),
        ("KAFKA_GROUP_MAX_SIZE", "2"),
        ("PILLION_NODE_ID", "3"),
    ];
    let run = Run { files, variables, ..Run::default() };
    let outcome = run.config(&[&ENABLED[..], &["--set", "group.max.size=4"]].concat()).await;
    outcome.has(&[("num.partitions", "2"), ("node.id", "3"), ("group.max.size", "4"), ("listeners", "127.0.0.1:1")]);
    let unread = run.config(&[]).await;
    unread.has(&[("num.partitions", "1")]);
    let named = ["KAFKA_NUM_PARTITIONS", "KAFKA_CFG_NODE_ID", "kafka.environment=true"];
    assert!(named.iter().all(|name| unread.stderr.contains(name)), "{unread:?}");
    assert_eq!(run.config(&["--set", "kafka.environment=false"]).await.stderr, "");
}

#[tokio::test]
async fn variables_of_clients_and_kubernetes_are_left_alone() {
    let variables = "KAFKA_BOOTSTRAP_SERVERS=kafka:9092 KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_SERVICE_HOST=10.0.0.1 \
        KAFKA_PORT_9092_TCP_PORT=9092 KAFKA_SASL_USERNAME=me KAFKA_SECURITY_PROTOCOL=SASL_SSL KAFKA_OPTS=-Da=b";
    let (off, on) = (with_variables(variables, &[]).await, with_variables(variables, &ENABLED).await);
    assert_eq!((off.stdout.trim(), off.stderr.as_str(), on.stderr.as_str()), ("[]", "", ""));
    on.has(&[("listeners", "PLAINTEXT://0.0.0.0:9092")]);
    assert_eq!(on.setting("bootstrap.servers"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compose_file_of_the_documentation_starts_a_broker() -> Result<()> {
    let page = include_str!("../../../../docs/kafka.md");
    let compose = page.split("```yaml").nth(1).and_then(|rest| rest.split("```").next()).context("no compose file")?;
    let lines = compose.lines().filter_map(|line| line.split(" #").next()?.trim().split_once(": "));
    let data = tempfile::tempdir()?;
    let mut command = Pillion::new("broker --set ui.listen=127.0.0.1:0").command()?;
    for (name, value) in lines.filter(|(name, _)| name.contains("KAFKA_")) {
        // The test has free loopback ports and a temporary directory in place of the container's.
        let value = value.replace("://:9092", "://127.0.0.1:0").replace("://:19092", "://127.0.0.1:0");
        let value =
            value.replace("localhost:9092", "127.0.0.1").replace("/var/lib/kafka/data", &data.path().to_string_lossy());
        command.env(name, value.trim_matches('"'));
    }
    command.env("KAFKA_CREATE_TOPICS", "orders:2:1, prices:1:1:compact");
    let mut broker = Program::start("pillion broker", command).await?;
    let address = broker.first_line();
    ensure!(Run { input: b"a\n", ..Run::default() }.pillion(&["produce", "auto", "-b", address]).await.code == 0);
    let described =
        Run::default().pillion(&["topic", "describe", "auto", "orders", "prices", "-J", "-b", address]).await;
    let topics: Vec<Value> = serde_json::from_str(&described.stdout).context(described.stderr)?;
    let partitions: Vec<_> = topics.iter().map(|topic| topic["partitions"].as_array().map(Vec::len)).collect();
    ensure!(partitions == [Some(3), Some(2), Some(1)], "{topics:?}");
    ensure!(topics[2]["configs"] == json!({ "cleanup.policy": "compact" }), "{topics:?}");
    broker.terminate().await
}
