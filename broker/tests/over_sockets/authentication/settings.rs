//! Security settings that prevent the start, and those that must stay secret.

use std::error::Error;
use std::sync::Arc;

use pillion_broker::{BrokerConfig, ListenerConfig, RealDisk};
use pillion_wire::messages::DescribeConfigsRequest;
use pillion_wire::messages::describe_configs::DescribeConfigsResource;

use super::certificates::{Authority, EXPIRED, file};
use super::{MAP, MECHANISMS, PLAIN, PLAIN_USERS, broker_with, plain};
use crate::support::{TestBroker, config};

fn with_listeners(names: &[&str], settings: &[(&str, &str)]) -> BrokerConfig {
    let listener =
        |name: &&str| ListenerConfig { name: (*name).to_owned(), bind: "127.0.0.1:0".to_owned(), advertised: None };
    let mut config = config("unused".as_ref(), settings);
    config.listeners = names.iter().map(listener).collect();
    config
}

#[test]
fn what_cannot_be_honoured_is_refused_by_name() {
    const UNSECURED: &str =
        "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
    let directory = tempfile::tempdir().unwrap();
    let expired = file(directory.path(), "expired.pem", &Authority::new().issue("broker", EXPIRED));
    let (jaas, oauth) = ("listener.name.sasl_plaintext.plain.sasl.jaas.config", (MECHANISMS, "OAUTHBEARER"));
    let refused = |names: &[&str], settings: &[(&str, &str)], expected: &str| {
        let error = with_listeners(names, settings).validate_security().unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    };
    refused(&["SSL"], &[], "set ssl.keystore.location");
    refused(&["SSL"], &[("ssl.keystore.location", "/missing.pem")], "/missing.pem");
    refused(&["SSL"], &[("ssl.keystore.location", &expired)], "expired");
    refused(&["SASL_OTHER"], &[], "listener SASL_OTHER has no entry");
    refused(&["CLIENT"], &[(MAP, "CLEINT:SASL_SSL")], "listener CLIENT has no entry");
    refused(&["TYPO", "SSL"], &[(MAP, "EXTERNAL:SSL")], "listener TYPO has no entry");
    refused(&["PLAINTEXT"], &[("principal.builder.class", "com.example.Builder")], "com.example.Builder");
    refused(&["PLAINTEXT"], &[("sasl.scram.users", "a=b,hunter2")], "entry 2");
    let sasl = |settings: &[(&str, &str)], expected| refused(&["SASL_PLAINTEXT"], settings, expected);
    sasl(&[], "set sasl.enabled.mechanisms");
    sasl(&[(MECHANISMS, "SCRAM-SHA-256,GSSAPI")], "GSSAPI is not supported");
    sasl(&[(MECHANISMS, "PLAIN"), ("sasl.jaas.config", PLAIN_USERS.1)], jaas);
    sasl(&[(MECHANISMS, "PLAIN"), (jaas, "com.example.Ldap required;")], "com.example.Ldap");
    sasl(&[(MECHANISMS, "PLAIN"), (jaas, "Module required user_a=\"hunter2\"")], "semicolon");
    sasl(&[oauth], "unsecured validator");
    sasl(
        &[oauth, ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", UNSECURED)],
        UNSECURED,
    );
    sasl(&[oauth, ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys")], "sasl.oauthbearer.expected.issuer");
}

#[test]
fn a_start_fails_with_the_cause_and_open_configurations_stay_valid() {
    let Err(error) = TestBroker::try_start(Arc::new(RealDisk), with_listeners(&["SSL"], &[])) else {
        panic!("it started")
    };
    assert_eq!(error.to_string(), "the security settings cannot be used");
    assert!(error.source().unwrap().to_string().contains("listener.security.protocol.map=SSL:PLAINTEXT"));
    let for_other_brokers = ("sasl.mechanism.inter.broker.protocol", "GSSAPI");
    assert_eq!(
        with_listeners(&["DOCKER", "SSL"], &[(MAP, "ssl:PLAINTEXT"), for_other_brokers]).validate_security(),
        Ok(())
    );
}

#[test]
fn secrets_are_not_shown_and_a_changed_one_waits_for_a_restart() {
    let broker = broker_with(&PLAIN, &[]);
    let mut client = broker.client();
    plain(&mut client, "bob", "builder");
    let resource =
        DescribeConfigsResource { resource_type: 4, resource_name: "1".to_owned(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let configs = client.call(&request, 4).results.remove(0).configs;
    let described = |name| {
        configs.iter().find(|config| config.name == name).map(|config| (config.is_sensitive, config.value.as_deref()))
    };
    assert_eq!([described(PLAIN_USERS.0), described(MECHANISMS)], [Some((true, None)), Some((false, Some("PLAIN")))]);
    let mut changed = config("unused".as_ref(), &PLAIN);
    assert!(!format!("{configs:?} {changed:?} {:?}", changed.security_settings()).contains("wonder land"));
    changed.set(PLAIN_USERS.0, "").unwrap();
    assert!(broker.reload_from(changed).contains(&"sasl.jaas.config"));
    assert_eq!(plain(&mut broker.client(), "bob", "builder").error_code, 0);
}
