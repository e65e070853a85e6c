//! The parsers of JAAS lines and principal mapping rules, and the warning about open listeners.

use std::io::Read;

use super::principal_mapping::PrincipalMapping;
use super::{ListenerSecurity, jaas};
use crate::config::BrokerConfig;

#[test]
fn a_jaas_line_has_quotes_escapes_comments_and_several_modules() {
    let text =
        "a.First required /* ** */ user_a = \"x;\\\"\\101\" // note\n user_b=plain user_c='//'; b.Second OPTIONAL;";
    let modules = jaas::parse(text).unwrap();
    assert_eq!(
        ["user_a", "user_b", "user_c"].map(|name| modules[0].option(name)),
        [Some("x;\"A"), Some("plain"), Some("//")]
    );
    assert_eq!(modules[1].class, "b.Second");
    assert_eq!(jaas::parse("A required user_a=ab//cd;").unwrap()[0].option("user_a"), Some("ab//cd"));
    assert!(jaas::parse("A required user_a=x// user_old=y;").is_err());
    for invalid in ["", ";", "A required", "A always;", "A required x;", "A required x=\"y;", "A required /* ;"] {
        assert!(jaas::parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn the_first_rule_that_matches_the_whole_subject_gives_the_name() {
    let rules =
        r"RULE:^CN=(.*?),OU=Services.*$/$1/U, RULE:^CN=(.*?),OU=(.*?),O=a\/b$/$1@$2\/$12$7/L,RULE:CN=x/y/,DEFAULT";
    let mapping = PrincipalMapping::parse(rules).unwrap();
    for (subject, name) in [
        ("CN=shop,OU=Services,O=Example", "SHOP"),
        ("CN=Ann,OU=Staff,O=a/b", "ann@staff/ann2$7"),
        ("CN=x", "y"),
        ("CN=x,O=Other", "CN=x,O=Other"),
    ] {
        assert_eq!(mapping.apply(subject).as_deref(), Some(name));
    }
    assert_eq!(PrincipalMapping::parse("RULE:^CN=(.*)$/$1/").unwrap().apply("O=Example"), None);
    for invalid in ["default", "DEFAULTS", "RULE:a/b", "RULE:(/b/", "RULE:(?=a)/b/"] {
        assert!(PrincipalMapping::parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn only_a_listener_beyond_loopback_without_authentication_causes_a_warning() {
    let warns = |name: &str, address: &str| {
        let mut config = BrokerConfig::new("", "");
        config.set("sasl.enabled.mechanisms", "SCRAM-SHA-512").unwrap();
        let listener = ListenerSecurity::load(&config, name).unwrap();
        let (mut file, mut log) = (tempfile::NamedTempFile::new().unwrap(), String::new());
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
        tracing::subscriber::with_default(subscriber, || listener.warn_if_open(address.parse().unwrap()));
        file.read_to_string(&mut log).unwrap();
        log.contains("without authentication")
    };
    assert!(warns("PLAINTEXT", "0.0.0.0:9092") && warns("PLAINTEXT", "[::]:9092"));
    assert!(!warns("PLAINTEXT", "127.0.0.1:9092") && !warns("PLAINTEXT", "[::1]:9092"));
    assert!(!warns("SASL_PLAINTEXT", "0.0.0.0:9092"));
}
