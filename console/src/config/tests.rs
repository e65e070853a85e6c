use super::*;

#[test]
fn addresses_and_none_are_taken_and_remembered_as_chosen() {
    let mut config = ConsoleConfig::default();
    assert!(!config.is_listen_given);
    for address in ["127.0.0.1:0", "0.0.0.0:9180", "[::1]:80", "localhost:9180"] {
        config.set("ui.listen", address).unwrap();
        assert_eq!((config.listen.as_deref(), config.is_listen_given), (Some(address), true));
    }
    config.set("ui.listen", "none").unwrap();
    assert_eq!(config.listen, None);
}

#[test]
fn what_is_no_value_is_refused_and_changes_nothing() {
    let mut config = ConsoleConfig::default();
    for (key, value) in [
        ("ui.listen", "9180"),
        ("ui.listen", ":9180"),
        ("ui.listen", "localhost"),
        ("ui.listen", "localhost:70000"),
        ("ui.listen", "::1:80"),
        ("ui.allow.writes", "yes"),
        ("ui.trace.url", "javascript:alert({traceId})"),
        ("ui.trace.url", "http://jaeger/trace"),
        ("ui.sagas.url", "localhost:8081"),
        ("ui.sagas.url", "https://order:8080"),
        ("ui.sagas.url", "http://"),
        ("ui.sagas.url", "http://user:secret@order:8080"),
        ("ui.sagas.url", "http://order:8080/?to=elsewhere"),
        ("ui.sagas.url", "http://order:8080/#there"),
        ("ui.colour", "blue"),
    ] {
        assert!(config.set(key, value).is_err(), "{key}={value}");
    }
    assert_eq!(config, ConsoleConfig::default());
}

#[test]
fn every_key_can_be_set() {
    let mut config = ConsoleConfig::default();
    for key in [ConsoleConfig::LISTEN, ConsoleConfig::ALLOW_WRITES, ConsoleConfig::TRACE_URL, ConsoleConfig::SAGAS_URL]
    {
        assert_ne!(config.set(key, "?"), Err(ConsoleConfigError::Unknown(key.to_owned())));
    }
    config.set("ui.allow.writes", "true").unwrap();
    config.set("ui.trace.url", "https://jaeger/trace/{traceId}").unwrap();
    assert!(config.allow_writes && config.trace_url.is_some());
    config.set("ui.sagas.url", "http://order:8080/shop/").unwrap();
    assert_eq!(config.sagas_url.as_deref(), Some("http://order:8080/shop"));
    config.set("ui.sagas.url", "").unwrap();
    assert_eq!(config.sagas_url, None);
}

#[test]
fn a_refused_url_is_quoted_without_its_credentials() {
    for key in [ConsoleConfig::LISTEN, ConsoleConfig::ALLOW_WRITES, ConsoleConfig::TRACE_URL, ConsoleConfig::SAGAS_URL]
    {
        for value in ["http://user:hunter2@host/", "user:hunter2@host", "ftp://host/?token=hunter2"] {
            let error = ConsoleConfig::default().set(key, value).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
        }
    }
}
