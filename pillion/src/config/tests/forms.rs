//! Lists and durations as people type them. Each form has its intended meaning, or is refused with its cause.

use pillion_cdc::ConnectorConfig;
use pillion_cdc::subscription::subscription_settings;
use pillion_settings::Kind;

use crate::config::{Configuration, Layers, Parts, keys};

const SUBSCRIPTION: &str = "subscription.s.postgres.url = 'postgresql://a@localhost/a'";

/// The layers of a file with these lines.
fn layers(lines: &str) -> Layers {
    let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
    std::fs::write(&file, lines).unwrap();
    let mut layers = Layers::default();
    layers.add_file(file.path());
    layers
}

/// The text that the key's parser gets, or the problems with the form itself.
fn meaning(key: &str, typed: &str) -> Result<String, String> {
    let (said, problems, _) = layers(&format!("\"{key}\" = {typed}")).into_parts();
    let setting = match key.strip_prefix("subscription.s.") {
        Some(own) => said.subscriptions.get("s").and_then(|settings| settings.get(own)),
        None => said.plain.get(key).or(said.of_broker.get(key)),
    };
    setting.filter(|_| problems.is_empty()).map(|setting| setting.value.clone()).ok_or(problems.join(" | "))
}

/// Reads the lines as `pillion run` does. A problem is returned as text.
fn read(lines: &str) -> Result<Configuration, String> {
    let is_of_tables = lines.split([' ', '\n']).any(ConnectorConfig::is_table_option);
    let tables = if is_of_tables { "capture = 'tables'\ntable.include.list = 'a'" } else { "" };
    let layers = layers(&format!("postgres.url = 'postgresql://a@localhost/a'\n{tables}\n{lines}"));
    Configuration::read(layers, Parts { broker: true, connector: true }).map_err(|error| error.to_string())
}

/// Every key with its type, including those of a subscription.
fn all_keys() -> impl Iterator<Item = (String, Kind)> {
    let plain =
        keys().iter().filter(|key| !key.name.contains(char::is_uppercase)).map(|key| (key.name.to_owned(), key.kind));
    plain.chain(subscription_settings().map(|key| (format!("subscription.s.{}", key.name), key.kind)))
}

#[test]
fn every_duration_takes_the_usual_units_and_names_the_cause_of_a_refusal() {
    let units = [(".ms", 3_600_000), (".seconds", 3_600), (".minutes", 60), (".hours", 1)];
    let mut count = 0;
    for (key, _) in all_keys() {
        let Some((_, per_hour)) = units.iter().find(|(suffix, _)| key.ends_with(suffix)) else { continue };
        for (typed, hours) in
            [("7d", 168), ("7D", 168), ("7 Days", 168), (" 2H ", 2), ("1w", 168), ("P1D", 24), ("60min", 1)]
        {
            assert_eq!(meaning(&key, &format!("'{typed}'")), Ok((hours * per_hour).to_string()), "{key} = {typed}");
        }
        for (typed, cause) in [
            ("'1y'", "write the duration in days"),
            ("'6 months'", "write the duration in days"),
            ("'6M'", "minutes or months"),
            ("'-1d'", "cannot be negative"),
            ("'9999d'", "at most ten years"),
            ("'forever'", "a duration with a unit"),
            ("'604,800'", "expected a whole number"),
            ("'1,440h'", "thousands or a fraction"),
            ("'1.5d'", "such as 36h"),
            ("'1us'", "a duration in whole"),
            ("['1d', '2d']", "one value, not a list"),
            ("7d", "must be quoted"),
        ] {
            let problem = meaning(&key, typed).unwrap_err();
            assert!(problem.contains(cause), "{key} = {typed}: {problem}");
        }
        count += 1;
    }
    assert!(count > 50, "only {count} durations were found");
}

#[test]
fn every_list_takes_an_array_and_no_other_setting_does() {
    let mut text_lists = Vec::new();
    for (key, kind) in all_keys() {
        let array = meaning(&key, "['a:1', 'b:2']");
        if kind == Kind::List {
            assert_eq!(array.as_deref(), Ok("a:1,b:2"), "{key}");
            assert!(meaning(&key, r#"'["a:1", "b:2"]'"#).unwrap_err().contains("only a TOML file"), "{key}");
            assert!(meaning(&key, r#""a:1\nb:2""#).unwrap_err().contains("a line break"), "{key}");
            assert_eq!(meaning(&key, "'''\n  a:1,\n  b:2\n'''"), array, "{key}, on several lines");
        } else if let Ok(joined) = array {
            text_lists.push(format!("{key}={joined}"));
        } else {
            assert!(array.unwrap_err().contains("one value, not a list"), "{key}");
        }
    }
    text_lists.sort();
    let expected = [
        "database.hostname=a:1,b:2",
        "database.port=a:1,b:2",
        "listener.security.protocol.map=a:1,b:2",
        "log.level=a:1,b:2",
        "message.key.columns=a:1;b:2",
        "sasl.oauthbearer.extensions=a:1,b:2",
        "sasl.oauthbearer.scope=a:1 b:2",
        "sasl.oauthbearer.token.command='a:1' 'b:2'",
        "sasl.scram.users=a:1,b:2",
        "ssl.principal.mapping.rules=a:1,b:2",
        "super.users=a:1;b:2",
        "ui.allowed.hosts=a:1,b:2",
    ];
    assert_eq!(text_lists, expected);
}

#[test]
fn a_list_keeps_the_characters_of_its_entries() {
    for (key, typed, expected) in [
        ("table.exclude.list", r"'public.a\;b'", r"public.a\;b"),
        ("table.exclude.list", "'[ab]'", "[ab]"),
        ("column.mask.with.3.chars", "['s.t.a', 's.t.b']", "s.t.a,s.t.b"),
        ("topic.creation.g.include", "['a', 'b']", "a,b"),
        ("topic.creation.g.cleanup.policy", "['compact', 'delete']", "compact,delete"),
        ("listener.name.a.sasl.enabled.mechanisms", "['PLAIN', 'OAUTHBEARER']", "PLAIN,OAUTHBEARER"),
        ("message.key.columns", "'public.a:x, y; public.b:z'", "public.a:x, y; public.b:z"),
        ("column.exclude.list", "'public.a.[^;]*x'", "public.a.[^;]*x"),
        ("sasl.oauthbearer.token.command", r#"['sign', "it's a\\b"]"#, r"'sign' 'it\'s a\\b'"),
        ("slot.name", "['a']", "a"),
    ] {
        assert_eq!(meaning(key, typed).as_deref(), Ok(expected), "{key} = {typed}");
    }
}

#[test]
fn another_separator_or_a_comment_is_refused() {
    for (key, typed, cause) in [
        ("bootstrap.servers", "'a b:1'", "with commas"),
        ("bootstrap.servers", "'a:1;b:1'", "with commas"),
        ("log.level", "'info; pillion_cdc=debug'", "with commas"),
        ("table.exclude.list", "'public.a;public.b'", "with commas"),
        ("column.mask.with.3.chars", "'s.t.a;s.t.b'", "with commas"),
        ("topic.creation.g.exclude", "'a;b'", "with commas"),
        ("message.key.columns", "'public.a:x,y,public.b:z'", "a semicolon between tables"),
        ("table.exclude.list", r#""a\n# b\nc""#, "a line break"),
        ("column.exclude.list", r#""(?x)a.b.c\na.b.d""#, "a line break"),
        ("subscription.s.topics.pattern", "['(?x) a # c', 'b']", "the flag x"),
        ("table.exclude.list", "'a, # one'", "cannot have comments"),
        ("subscription.s.topics.pattern", "'a# or b'", "cannot have comments"),
        ("super.users", r#""User:CN=a,O=b\nUser:c""#, "use semicolons"),
    ] {
        let problem = meaning(key, typed).unwrap_err();
        assert!(problem.contains(cause), "{key} = {typed}: {problem}");
    }
}

#[test]
fn a_list_of_topic_patterns_selects_the_topics_of_each() {
    for typed in [
        r"['outbox\.event\.order', 'outbox.event.pay.{1,9}']",
        "'outbox.event.order, outbox.event.payment'",
        "'outbox.event.order | outbox.event.payment'",
        "'outbox.event.order;outbox.event.payment'",
        r#""(?x) outbox.event.order # first\n| outbox.event.payment # last""#,
        "'(?i)OUTBOX.event.(order|x),outbox.event.PAYMENT'",
    ] {
        let all = read(&format!("{SUBSCRIPTION}\nsubscription.s.topics.pattern = {typed}")).unwrap();
        let selected = ["order", "payment", "other"]
            .map(|name| all.subscriptions[0].config.topic_filter()(&format!("outbox.event.{name}")));
        assert_eq!(selected, [true, true, false], "{typed}");
    }
}

#[test]
fn a_refusal_names_its_cause() {
    for (line, cause) in [
        ("log.level = 0.4.0", "line 3, column 16"),
        ("deduplicate.retention.ms = '60d'", "move it into a section [subscription.NAME]"),
        ("connector.c.topics.pattern = 'a'", "move it into a section [subscription.NAME]"),
        (r#"subscription.s.topics.pattern = "a\.b""#, "line 3, column"),
        ("outbox.retention.ms = '1y'", "such as 30d or 365d"),
        ("declared.topics = 'a b'", "a list of distinct topics"),
    ] {
        let problem = read(line).unwrap_err();
        assert!(problem.contains(cause), "{line}: {problem}");
    }
}

#[test]
fn a_doubtful_value_is_refused() {
    let pattern = |typed: &str| format!("{SUBSCRIPTION}\nsubscription.s.topics.pattern = {typed}");
    let authorizer = "authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
    for (lines, cause) in [
        ("log.retention.ms = '6m'".to_owned(), "m stands for minutes"),
        ("schema.exclude.list = 'audit tmp'".to_owned(), "separate the entries with commas"),
        (format!("{authorizer}\nsuper.users = 'User:a,User:b'"), "use semicolons or an array"),
        (format!("{authorizer}\nsuper.users = 'User:ab User:a'"), "use semicolons or an array"),
        (pattern("'[outbox.event.a, outbox.event.b]'"), "a list without brackets"),
        (pattern("'outbox.event.(a,b)'"), "a list without brackets"),
        (pattern("'outbox.*, !outbox.event.b'"), "excludes nothing"),
        (pattern("'/outbox.*/'"), "without them"),
        (pattern(r"'outbox\\.event\\..*'"), "write one"),
    ] {
        let problem = read(&lines).unwrap_err();
        assert!(problem.contains(cause), "{lines}: {problem}");
    }
    let plain = format!("log.retention.ms = '6min'\n{authorizer}\nsuper.users = 'User:CN=a,O=b;User:c'");
    assert!(read(&plain).is_ok());
}
