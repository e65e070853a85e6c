use super::*;

/// What Kafka 4's own `config/server.properties` says, its comments aside.
const KAFKAS_OWN: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

fn translated(text: &str) -> Translation {
    read(text, &mut Context::default())
}

fn settings(translation: &Translation) -> Vec<(&str, &str)> {
    translation.settings.iter().map(|(key, property)| (key.as_str(), property.value.as_str())).collect()
}

#[test]
fn kafkas_own_file_is_taken_without_its_controller() {
    let file = translated(KAFKAS_OWN);
    assert_eq!(file.problems, Vec::<String>::new());
    for expected in [
        ("listeners", "PLAINTEXT://:9092"),
        ("advertised.listeners", "PLAINTEXT://localhost:9092"),
        ("log.dirs", "/tmp/kraft-combined-logs"),
        ("node.id", "1"),
        ("log.segment.bytes", "1073741824"),
    ] {
        assert!(settings(&file).contains(&expected), "{expected:?}");
    }
    assert!(file.settings.keys().all(|key| keys::find(key).is_some()), "{:?}", file.settings);
    let [warning] = file.warnings.as_slice() else { panic!("{:?}", file.warnings) };
    assert!(warning.contains("num.io.threads") && warning.contains("controller.quorum.bootstrap.servers"), "{warning}");
}

#[test]
fn every_key_of_kafka_is_known() {
    assert_eq!(broker_keys().count(), 379);
    for key in broker_keys() {
        let file = translated(&format!("{key}=7"));
        assert!(file.settings.keys().all(|key| is_own_broker_key(key)), "{key}");
    }
}

#[test]
fn older_keys_are_translated() {
    assert_eq!(settings(&translated("broker.id=7\nlog.dir=/d\n")), [("log.dirs", "/d"), ("node.id", "7")]);
    assert_eq!(settings(&translated("broker.id=7\nnode.id=8\n")), [("node.id", "8")]);
    assert_eq!(settings(&translated("broker.id=-1\n")), []);
    assert_eq!(
        settings(&translated("host.name=127.0.0.1\nport=1\nadvertised.host.name=kafka\n")),
        [("advertised.listeners", "PLAINTEXT://kafka:1"), ("listeners", "PLAINTEXT://127.0.0.1:1")]
    );
    assert_eq!(settings(&translated("port=1\nlisteners=a-b://:2\n")), [("listeners", "A-B://:2")]);
}

#[test]
fn a_brokers_schema_registry_does_not_reach_a_connector() {
    let of_broker = translated("schema.registry.url=http://registry\n");
    assert!(of_broker.settings.is_empty() && of_broker.warnings.concat().contains("schema.registry.url"));
    let of_connector = translated("capture=tables\nschema.registry.url=http://registry\n");
    assert!(of_connector.settings.contains_key("schema.registry.url"));
}

#[test]
fn a_protection_that_pillion_cannot_enforce_is_refused_with_the_reason() {
    for (line, word) in [
        ("ssl.ca.location=/k", "no such TLS"),
        ("delegation.token.secret.key=k", "delegation tokens"),
        ("confluent.authorizer.access.rule.providers=CONFLUENT", "authorizer"),
        ("create.topic.policy.class.name=a.B", "plug-ins"),
        ("confluent.value.schema.validation=true", "plug-ins"),
        ("max.connection.creation.rate=10", "quota"),
        ("max.connections.per.ip.overrides=10.0.0.1:0", "quota"),
        ("listener.name.external.max.connections=5", "quota"),
        ("quota.producer.default=1000", "quota"),
        ("cordoned.log.dirs=*", "one data directory"),
        ("remote.log.storage.system.enable=TRUE", "tiered"),
        ("zookeeper.connect=z:2181", "KRaft"),
        ("process.roles=controller", "controller"),
    ] {
        let problems = translated(&format!("process.roles=broker\n{line}\n")).problems;
        assert!(problems.len() == 1 && problems[0].contains(word), "{line}: {problems:?}");
    }
}

#[test]
fn a_key_that_kafka_does_not_have_either_is_left_to_be_refused() {
    let file = translated("process.roles=broker\nnum.partitons=3\nremote.log.storage.system.enable=false\n");
    assert_eq!(settings(&file), [("num.partitons", "3")]);
}

#[test]
fn a_dropped_backslash_and_other_nodes_are_warned_about() {
    let file = translated("# C:\\data\nclient.id=a\\\\d\\:\nslot.name=\\d\ncontroller.quorum.voters=1@a:1,2@b:1");
    let warnings = file.warnings.join("\n");
    assert!(warnings.contains("line 3 has a backslash") && warnings.contains("several nodes"), "{warnings}");
}

#[test]
fn the_default_data_directory_is_the_one_on_a_volume() {
    for (mount, expected) in [
        ("/var/lib/kafka/data", Some("/var/lib/kafka/data")),
        ("/bitnami", Some("/bitnami/kafka/data")),
        ("/kafka", Some("/kafka/kafka-logs-broker")),
        ("/tmp/kafka-logs", Some("/tmp/kafka-logs")),
        ("/tmp", None),
        ("/var", None),
    ] {
        let directory = environment::data_directory("broker", |path| path.as_os_str() == mount);
        assert_eq!(directory, expected.map(Into::into), "{mount}");
    }
}
