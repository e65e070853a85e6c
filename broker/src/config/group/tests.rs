//! Validation and effective values of group configs.

use super::*;

fn broker(settings: &[(&str, &str)]) -> BrokerConfig {
    let mut config = BrokerConfig::new("data", "127.0.0.1:0");
    for (key, value) in settings {
        config.set(key, value).unwrap();
    }
    config
}

fn set(key: &str, value: &str) -> Result<GroupConfig, GroupConfigError> {
    GroupConfig::load([], &broker(&[])).changed([(key, ConfigChange::Set(value.to_owned()))], &broker(&[]))
}

#[test]
fn a_group_inherits_the_brokers_settings_and_overrides_them() {
    let config = GroupConfig::load([], &broker(&[("group.share.delivery.count.limit", "3")]));
    assert_eq!((config.share.delivery_limit, config.share.record_locks), (3, 2_000));
    assert_eq!((config.share.offset_reset, config.consumer_session_timeout), (OffsetReset::Auto, None));
    assert_eq!(set("share.delivery.count.limit", " 07 ").unwrap().share.delivery_limit, 7);
    assert!(!set("share.renew.acknowledge.enable", "FALSE").unwrap().share.allows_renewal);
}

#[test]
fn values_outside_the_brokers_bounds_are_refused_when_set_and_clamped_when_loaded() {
    let refusal = set("share.record.lock.duration.ms", "1000").unwrap_err().to_string();
    assert!(refusal.ends_with("a whole number from 15000 to 60000"), "{refusal}");
    let stored = [("share.record.lock.duration.ms".to_owned(), "1000".to_owned())];
    assert_eq!(GroupConfig::load(stored.clone(), &broker(&[])).share.lock_duration, Duration::from_secs(15));
    let lenient = broker(&[("group.share.min.record.lock.duration.ms", "1000")]);
    assert_eq!(GroupConfig::load(stored, &lenient).share.lock_duration, Duration::from_secs(1));
}

#[test]
fn unknown_keys_and_invalid_texts_are_refused() {
    assert!(matches!(set("retention.ms", "1"), Err(GroupConfigError::UnknownKey(_))));
    let long = "x".repeat(257);
    for (key, value) in
        [("share.isolation.level", "all"), (DEAD_LETTER_TOPIC, "__consumer_offsets"), (DEAD_LETTER_TOPIC, &long)]
    {
        assert!(matches!(set(key, value), Err(GroupConfigError::InvalidValue { .. })), "{key}={value}");
    }
}

#[test]
fn offset_resets_take_iso_8601_durations() {
    for (text, millis) in [("PT1H", 3_600_000), ("P1DT2M", 86_520_000), ("pt0.5s", 500), ("P0D", 0)] {
        let expected = OffsetReset::ByDuration(Duration::from_millis(millis));
        assert_eq!(OffsetReset::parse(&format!("by_duration:{text}")), Some(expected));
    }
    for text in
        ["", "P", "PT", "P1DT", "1H", "PT-1H", "-PT1H", "P1Y", "PT1M1H", "PT1.5H", "PT1e9S", "P99999999999999999999D"]
    {
        assert_eq!(OffsetReset::parse(&format!("by_duration:{text}")), None, "{text}");
    }
}
