//! No message about the configuration has a secret or a control character in it.

use anyhow::{Result, ensure};
use pillion_test_kit::Pillion;
use rustix::process::Signal;

use super::{Outcome, Run, config_of};

const SECRET: &str = "inv3nted";

#[track_caller]
fn assert_discreet(outcome: &Outcome, expected: &str) {
    let printed = format!("{}{}", outcome.stdout, outcome.stderr);
    assert!(
        !printed.contains(SECRET) && !printed.contains('\u{1b}') && printed.contains(expected),
        "{expected}: {printed}"
    );
}

#[tokio::test]
async fn errors_in_files_name_the_place_and_not_the_value() {
    for (name, content, expected) in [
        ("a.toml", "\npostgres.url = postgresql://u:@@@db/shop", "line 2, column 16, key postgres.url"),
        ("a.toml", "[database]\npassword = \"a\\@@\"", "key password"),
        ("a.toml", "database.password = \"@@", "key database.password"),
        ("a.toml", "database.password = 'a'\ndatabase.password = '@@'", "line 2"),
        ("a.toml", "node.id = 1\n@@ = 1", "the key on line 2"),
        ("a.toml", "@@ = x", "line 1"),
        ("a.toml", "database.password.@@ = 1979-05-27", "the key on line 1"),
        ("a.toml", "ui.sagas.url = 'http://u:@@@host'", "***@host"),
        ("a.toml", "ui.trace.url = 'https://@@@host/{traceId}'", "***@host"),
        ("a.toml", "ui.trace.url = 'https://host/{traceId}?token=@@'", "***"),
        ("a.toml", "bootstrap.servers = 'u:@@@host:9092'", "cannot have a user"),
        ("a.toml", "ssl.key.location = '-----BEGIN PRIVATE KEY-----@@'", "path of a file"),
        ("a.toml", "num.partitions = \"\\u001b[2J\"", r"\u{1b}[2J"),
        ("a.toml", "\"num.\\u001b[2J\" = 1", "unknown key"),
        ("a.json", "{\"database.password\": @@}", "line 1 column 23, at or after the key database.password"),
        ("a.json", "{\"name\": \"a\",\n\"@@\": \"x\"}", "the key on line 2"),
        ("a.properties", "ssl.keystore.password=@@", "ssl.keystore.password"),
        ("a.properties", "sasl.jaas.config=a.B required \\ \n password=\"@@\";", "unknown key"),
        ("a.properties", "database.password=\n@@", "the key on line 2"),
        ("a.properties", "num.partitions=3\\\ndatabase.password=@@", "database.password=********"),
        ("a.properties", "debezium.sink.type=kafka\n@@", "the key on line 2"),
    ] {
        assert_discreet(&config_of(name, content.replacen("@@", SECRET, 1)).await, expected);
    }
    let number = config_of("a.toml", "database.password = 12345678901234567890123").await;
    assert!(number.code == 1 && !number.stderr.contains("12345"), "{number:?}");
}

#[tokio::test]
async fn errors_on_the_command_line_do_not_repeat_a_secret() {
    for (line, code, expected) in [
        ("config --set database.password:@@", 1, "expected key=value"),
        ("config --set @@", 1, "expected key=value"),
        ("config --set @@==", 1, "unknown key"),
        ("config --set postgresql://u:@@@db/shop?sslmode=require", 1, "unknown key"),
        ("config --config postgresql://u:@@@db/shop", 1, "cannot read"),
        ("config --postgres postgresql://u:@@@db:port/shop", 1, "postgres.url"),
        ("run --set database.password @@", 2, "unexpected argument '********'"),
        ("run --set database.password=two words @@", 2, "unexpected argument"),
        ("run postgresql://u:@@@db/shop", 2, "postgresql://********@db/shop"),
        ("run database.password=@@", 2, "database.password=********"),
        ("run --auto-init=postgresql://u:@@@db/shop", 2, "unexpected value"),
        ("run \u{1b}[2J", 2, "unexpected argument"),
        ("topic list -X sasl.password:@@=", 1, "not a TLS or SASL setting"),
        ("topic list -b u:@@@host:9092", 1, "cannot have a user"),
    ] {
        let line = line.replacen("@@", SECRET, 1);
        let outcome = Run::default().pillion(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(outcome.code, code, "{line}: {outcome:?}");
        assert_discreet(&outcome, expected);
    }
    let variables = &[("PILLION_DATABASE_PASSWORD: inv3nted", "="), ("KAFKA_SSL_KEY_PASSWORD", SECRET)];
    let outcome = Run { variables, ..Run::default() }.config(&["--set", "kafka.environment=true"]).await;
    assert_discreet(&outcome, "KAFKA_SSL_KEY_PASSWORD");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_reload_logs_no_secret() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "")?;
    let mut broker = Pillion::server("broker --config").arg(&file).start().await?;
    std::fs::write(&file, format!("ssl.key.password={SECRET}\n{SECRET}\nui.sagas.url=http://u:{SECRET}@host\n"))?;
    broker.signal(Signal::HUP)?;
    broker.log_with("the configuration was not reloaded").await?;
    ensure!(!broker.log().contains(SECRET), "{}", broker.log());
    broker.terminate().await
}
