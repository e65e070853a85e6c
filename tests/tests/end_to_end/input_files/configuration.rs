//! Encodings, line endings, letter cases and sizes of configuration files and variables.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use anyhow::{Result, ensure};
use pillion_test_kit::{Pillion, Program, program, tool};
use rustix::process::Signal;

use super::{Run, config_of, utf16};

const PROPERTIES: &str = "# für den Shop\nnum.partitions=3\nlog.dirs=/data/süd\n";

#[tokio::test]
async fn a_properties_file_is_read_in_every_encoding_and_spelling() {
    let latin1: Vec<u8> = PROPERTIES.chars().map(|character| u8::try_from(character).unwrap()).collect();
    let files: [(&str, Vec<u8>); 6] = [
        ("bom.properties", format!("\u{feff}{}", PROPERTIES.replace('\n', "\r\n")).into()),
        ("cr.properties", PROPERTIES.replace('\n', "\r").into()),
        ("utf16.properties", utf16(&format!("\u{feff}{PROPERTIES}"))),
        ("upper.PROPERTIES", PROPERTIES.into()),
        ("blanks.properties", PROPERTIES.replace('=', " ").replace('\n', " \t\n").into()),
        ("escapes.properties", "num.part\\\r\n  itions : 3\n! no \\\nlog.dirs=\\/data/s\\u00fcd".into()),
    ];
    for (name, content) in files {
        config_of(name, content).await.has(&[("num.partitions", "3"), ("log.dirs", "/data/süd")]);
    }
    config_of("utf16.toml", utf16("\u{feff}num.partitions = 3\r\n")).await.has(&[("num.partitions", "3")]);
    config_of("latin1.properties", latin1).await.fails_with(&["save it as UTF-8"]);
    config_of("joined.properties", "num.partitions=3\n\u{feff}log.dirs=/data").await.fails_with(&["byte order mark"]);
    config_of("server.conf", PROPERTIES).await.fails_with(&["must end in .properties"]);
    config_of("latin1.toml", b"# \xfc\n").await.fails_with(&["save it as UTF-8"]);
    config_of("wide.properties", utf16("num.partitions=3")).await.fails_with(&["UTF-16", "save it as UTF-8"]);
    config_of("quoted.properties", "log.dirs=\"/data\"").await.fails_with(&["quotes"]);
    config_of("pasted.toml", "node.id\u{a0}= 1").await.fails_with(&["line 1, column 8"]);
    config_of("line.json", r#"{"name":"a","extra":1}"#).await.fails_with(&["line 1, column 13"]);
    config_of("path.properties", "\nlog.dirs=C:\\users").await.fails_with(&["line 2", "malformed"]);
}

#[tokio::test]
async fn a_client_properties_file_is_read_by_the_same_parser() {
    for content in [&b"\xef\xbb\xbfsecurity.protocol SASL_SSL \r"[..], b"# \xc3\xbc\rsecurity.protocol=SASL\\u005fSSL"]
    {
        let run = Run { files: &[("client", content)], ..Run::default() };
        run.pillion(&["topic", "list", "--command-config", "client"]).await.fails_with(&["sasl.username is missing"]);
    }
}

#[tokio::test]
async fn an_env_file_may_have_crlf_and_booleans_in_any_case() {
    let variables = &[
        ("PILLION_POSTGRES", "postgresql://me@localhost/shop\r"),
        ("PILLION_LOG_DIRS", "data\r"),
        ("PILLION_AUTO_INIT", "TRUE\r"),
        ("PILLION_UI_ALLOW_WRITES", "False"),
        ("PILLION_NODE_ID", "\r"),
    ];
    Run { variables, ..Run::default() }.config(&[]).await.has(&[
        ("postgres.url", "postgresql://me@localhost:5432/shop"),
        ("log.dirs", "data"),
        ("auto.init", "true"),
        ("ui.allow.writes", "false"),
    ]);
    let command = Pillion::new("config").envs([("PILLION_LOG_DIRS", OsStr::from_bytes(b"s\xfcd"))]);
    let (_, _, stderr) = command.output().await.unwrap();
    assert!(stderr.contains("PILLION_LOG_DIRS is not UTF-8"), "{stderr}");
}

#[tokio::test]
async fn a_tilde_is_the_home_directory_unless_that_path_exists() {
    let (file, variables) = (("p.toml", &b"log.dirs = \"~/pillion\""[..]), &[("HOME", "/home/me")]);
    Run { files: &[file], variables, ..Run::default() }.config(&[]).await.has(&[("log.dirs", "/home/me/pillion")]);
    Run { files: &[file], ..Run::default() }.config(&[]).await.fails_with(&["HOME is not set"]);
    let existing = Run { files: &[file, ("~", b"")], variables, ..Run::default() };
    existing.config(&["--data-dir", "~"]).await.has(&[("log.dirs", "~")]);
}

#[tokio::test]
async fn every_file_has_a_size_limit() {
    config_of("big.toml", vec![b'#'; (1 << 20) + 1]).await.fails_with(&["big.toml is larger than 1 MiB"]);
    assert_eq!(config_of("full.toml", vec![b'#'; 1 << 20]).await.code, 0);
    config_of("keys.toml", "a.b = 1\n".repeat(60_000)).await.fails_with(&["more than 20000 keys"]);
    let limit = ["/dev/zero is larger than 1 MiB"];
    Run::default().config(&["--config", "/dev/zero"]).await.fails_with(&limit);
    Run::default().pillion(&["topic", "list", "--command-config", "/dev/zero"]).await.fails_with(&limit);
    config_of("s.properties", "config.providers=file\nlog.dirs=${file:/dev/zero:dir}").await.fails_with(&limit);
    let long = config_of("long.toml", format!("num.partitions = \"{}\"", "x".repeat(100_000))).await;
    long.fails_with(&["num.partitions", "expected"]);
    assert!(long.stderr.len() < 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_from_a_pipe_survives_a_reload() -> Result<()> {
    let data = tempfile::tempdir()?;
    let mut command = tool("bash");
    let script = r#"exec "$0" broker --listen 127.0.0.1:0 --data-dir "$1" --set ui.listen=none \
        --config <(printf 'num.partitions=3\n')"#;
    command.args(["-c", script]).arg(program::path("pillion")?).arg(data.path());
    let mut broker = Program::start("pillion broker", command).await?;
    broker.signal(Signal::HUP)?;
    broker.log_with("the configuration was reloaded").await?;
    ensure!(!broker.log().contains("take effect after a restart"), "{}", broker.log());
    broker.terminate().await
}

#[tokio::test]
async fn a_member_of_a_replica_set_has_its_own_defaults_and_keys() {
    let (url, lossless) = ("cluster.postgres = 'postgresql://me:hunter2@db/sets'", "cluster.postgres.lossless = true");
    let quoted = format!("{url}\n\"cluster.postgres.lossless\" = true");
    let variables = &[("PILLION_KAFKA_ENVIRONMENT", "true"), ("KAFKA_CREATE_TOPICS", "orders:1:3")];
    let member = Run { files: &[("p.toml", quoted.as_bytes())], variables, ..Run::default() };
    member.config(&[]).await.has(&[("cluster.postgres.lossless", "true"), ("cluster.postgres", "********")]);
    for (flags, expected) in [(&[][..], "pause"), (&["--set", "on.failure=stop"], "stop")] {
        let all = member.pillion(&[&["config", "--json", "--config", "p.toml"], flags].concat()).await;
        all.has(&[("on.failure", expected)]);
    }
    for file in [[url, lossless], [lossless, url]] {
        let outcome = config_of("p.toml", file.join("\n")).await;
        outcome.fails_with(&["put this key in quotes: \"cluster.postgres.lossless\""]);
        assert!(!outcome.stderr.contains("hunter2"));
    }
}
