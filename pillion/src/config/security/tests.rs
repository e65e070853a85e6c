use std::path::Path;

use pillion_client::SecurityConfig;
use tempfile::TempDir;

use super::*;
use crate::config::{Configuration, Layers, NO_DATABASE, Parts, effective};

const BOTH: Parts = Parts { broker: true, connector: true };
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"hunter2\";";

/// A directory with `broker.pem`, which holds a key and its certificate.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(directory.path().join("broker.pem"), made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();
    directory
}

/// The layers of a file and of variables, in which `@` stands for the directory.
fn layers(directory: &Path, (name, content): (&str, &str), variables: &[(&str, &str)]) -> Layers {
    let placed = |text: &str| text.replace('@', &directory.to_string_lossy());
    std::fs::write(directory.join(name), placed(content)).unwrap();
    let variables: Vec<_> = variables.iter().map(|(name, value)| ((*name).to_owned(), placed(value))).collect();
    let mut layers = Layers::default();
    layers.add_file(&directory.join(name));
    layers.add_environment(variables.iter().cloned());
    layers.add_kafka_environment(&variables);
    layers.add_default(keys::POSTGRES_URL, NO_DATABASE);
    layers
}

fn broker_keys(configuration: &Configuration) -> Vec<String> {
    configuration.broker.as_ref().unwrap().security_settings().into_iter().map(|(key, _)| key).collect()
}

#[test]
fn a_secured_server_properties_is_the_brokers_alone_and_shows_no_secret() {
    let directory = directory();
    let text = format!(
        "listeners=CLIENT://127.0.0.1:0,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CLIENT:SASL_SSL,CONTROLLER:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\n\
         listener.name.client.plain.sasl.jaas.config={PLAIN}\nlistener.name.controller.plain.sasl.jaas.config={PLAIN}\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\ninter.broker.listener.name=CLIENT\n\
         ssl.endpoint.identification.algorithm=\nssl.keystore.location=@/broker.pem\nssl.key.password=hunter2\n\
         ssl.client.auth=required\nsuper.users=User:alice\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
    );
    let layers = || layers(directory.path(), ("server.properties", &text), &[]);
    let configuration = Configuration::read(layers(), BOTH).unwrap();
    assert_eq!(configuration.connectors[0].config.security, SecurityConfig::default());
    let broker = configuration.broker.as_ref().unwrap();
    assert!(broker.authenticates_clients() && has_authorizer(broker));
    let shown = effective(layers()).unwrap();
    assert!(shown.iter().any(|setting| setting.key == "listener.name.client.plain.sasl.jaas.config"));
    assert!(!format!("{shown:?}{configuration:?}").contains("hunter2"));
}

#[test]
fn shared_keys_are_the_connectors_until_a_listener_is_secured() {
    let directory = directory();
    let client = "security.protocol = 'SSL'\nssl.keystore.location = '@/broker.pem'\n";
    let read = |text: &str| Configuration::read(layers(directory.path(), ("a.toml", text), &[]), BOTH).unwrap();
    let security = |configuration: &Configuration| format!("{:?}", configuration.connectors[0].config.security);
    let open = read(client);
    assert!(broker_keys(&open).is_empty() && security(&open).contains("broker.pem") && open.warnings.is_empty());
    let secured = read(&format!("{client}listeners = 'SSL://127.0.0.1:0'"));
    assert_eq!(broker_keys(&secured), ["ssl.keystore.location"]);
    assert!(!security(&secured).contains("broker.pem") && secured.warnings[0].contains("not to connectors"));

    let own = "listeners = 'SSL://127.0.0.1:0'\nssl.keystore.location = '@/broker.pem'\n\
               [connector.a]\nsecurity.protocol = 'SSL'\nssl.keystore.location = '@/client.pem'";
    let mut selected = layers(directory.path(), ("a.toml", own), &[]);
    selected.select("a");
    assert!(security(&Configuration::read(selected, BOTH).unwrap()).contains("client.pem"));
}

#[test]
fn variables_name_listeners_mechanisms_secret_files_and_users() {
    let directory = directory();
    std::fs::write(directory.path().join("jaas.conf"), format!("KafkaServer {{ {PLAIN} }};")).unwrap();
    std::fs::write(directory.path().join("password"), "hunter2\n").unwrap();
    let jaas = "listener.name.sasl_ssl.plain.sasl.jaas.config";
    for (users, expected) in [
        (&[("PILLION_LISTENER_NAME_SASL_SSL_PLAIN_SASL_JAAS_CONFIG", PLAIN)][..], jaas),
        (&[("KAFKA_LISTENER_NAME_SASL__SSL_PLAIN_SASL_JAAS_CONFIG", PLAIN)], jaas),
        (&[("KAFKA_OPTS", "-Xmx1G -Djava.security.auth.login.config=@/jaas.conf")], jaas),
        (&[("KAFKA_CLIENT_USERS", "a,b"), ("KAFKA_CLIENT_PASSWORDS", "hunter2,\"\\")], "sasl.scram.users"),
    ] {
        let mut variables = vec![
            ("KAFKA_LISTENERS", "SASL_SSL://127.0.0.1:0"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "@/broker.pem"),
            ("KAFKA_SSL_KEY_CREDENTIALS", "@/password"),
        ];
        variables.extend(users);
        let layers = layers(directory.path(), ("a.toml", "kafka.environment = true"), &variables);
        let keys = broker_keys(&Configuration::read(layers, BOTH).unwrap());
        assert!([expected, jaas, "ssl.key.password"].iter().all(|key| keys.iter().any(|own| own == key)), "{keys:?}");
    }
    for name in ["LISTENER_NAME_A_SCRAM___SHA___256_SASL_JAAS_CONFIG", "LISTENER_NAME_A_SCRAM_SHA_256_SASL_JAAS_CONFIG"]
    {
        assert_eq!(keys::listeners::of_variable(name), "listener.name.a.scram-sha-256.sasl.jaas.config");
    }
}

#[test]
fn a_protection_that_would_have_no_effect_is_refused() {
    let directory = directory();
    let tls = "listeners=SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:1\nssl.keystore.location=@/broker.pem\n";
    for (text, words) in [
        ("ssl.keystore.location=/k", "no listener uses SSL"),
        ("ssl.client.auth=required", "no listener uses SSL"),
        ("sasl.enabled.mechanisms=PLAIN", "no listener uses SASL"),
        ("sasl.scram.users=a=hunter2", "no listener uses SASL"),
        ("super.users=User:admin", "without an authorizer"),
        ("allow.everyone.if.no.acl.found=false", "without an authorizer"),
        (&format!("{tls}listener.name.sll.ssl.client.auth=required"), "there is no listener SLL"),
        (&format!("{tls}listener.name.plaintext.ssl.client.auth=required"), "PLAINTEXT does not use SSL"),
        (&format!("{tls}listener.name.ssl.ssl.client.auht=required"), "no such TLS or SASL setting"),
        ("listeners=SSL://127.0.0.1:0", "ssl.keystore.location"),
        ("listeners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=GSSAPI", "GSSAPI"),
    ] {
        let error = Configuration::read(layers(directory.path(), ("server.properties", text), &[]), BOTH).unwrap_err();
        assert!(error.problems.len() == 1 && error.problems[0].contains(words), "{text}: {error}");
        assert!(!error.problems[0].contains("hunter2"));
    }
}

#[test]
fn the_keys_of_consumer_and_share_groups_reach_the_broker() {
    let directory = directory();
    let text = "group.consumer.session.timeout.ms=50000\ngroup.share.max.size=7\ngroup.share.delivery.count.limit=3\n";
    let read = Configuration::read(layers(directory.path(), ("server.properties", text), &[]), BOTH).unwrap();
    assert!(read.warnings.is_empty(), "{:?}", read.warnings);
    assert!(read.broker.unwrap().settings().contains(&("group.share.max.size", "7".to_owned())));
}
