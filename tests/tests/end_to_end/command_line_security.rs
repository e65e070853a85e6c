//! `pillion security init`, `user`, `acl` and `quota`, on a broker that runs with exactly the generated files.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Program, Running, succeed, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A directory whose name needs escaping in a properties file.
const DIRECTORY: &str = "sécure";

struct Secured {
    home: TempDir,
    port: HeldPort,
    broker: Running,
}

impl Secured {
    async fn start() -> Result<Self> {
        let (home, port) = (tempfile::tempdir()?, HeldPort::any()?);
        command(&home, &format!("security init {DIRECTORY} --port {}", port.address().port())).succeed().await?;
        let broker =
            command(&home, &format!("broker --config {DIRECTORY}/server.properties --set ui.listen=127.0.0.1:0"));
        let secured = Self { broker: broker.start().await?, home, port };
        secured.admin(&format!("profile set admin --command-config {DIRECTORY}/client.properties")).await?;
        secured.admin("profile use admin").await?;
        Ok(secured)
    }

    async fn admin(&self, line: &str) -> Result<String> {
        command(&self.home, line).succeed().await
    }

    async fn json(&self, line: &str) -> Result<Value> {
        command(&self.home, line).arg("--json").json().await
    }

    /// Creates a user, and returns its password.
    async fn create_user(&self, name: &str) -> Result<String> {
        let created = self.json(&format!("user create {name} --generate")).await?;
        Ok(created[0]["password"].as_str().context("a generated password is printed")?.to_owned())
    }

    fn as_user(&self, (name, password): (&str, &str), line: &str) -> Pillion {
        command(&self.home, line).envs([("PILLION_SASL_USERNAME", name), ("PILLION_SASL_PASSWORD", password)])
    }

    async fn wait_for_records(&self, topic: &str, count: usize, connector: &Program) -> Result<String> {
        let line = format!("consume {topic} --from start --read-committed --exit-at-end");
        let read = || async { Ok(self.admin(&line).await.ok().filter(|records| records.lines().count() >= count)) };
        wait_for(topic, read).await.with_context(|| connector.log())
    }
}

fn command(home: &TempDir, line: &str) -> Pillion {
    Pillion::new(line).current_dir(home).envs([("XDG_CONFIG_HOME", home.path())])
}

async fn fails_with(command: Pillion, expected: &str) -> Result<()> {
    let error = command.fail().await?;
    ensure!(error.contains(expected), "{command:?}: {error}");
    Ok(())
}

#[tokio::test]
async fn init_keeps_secrets_private_and_overwrites_nothing() -> Result<()> {
    let home = tempfile::tempdir()?;
    let printed = command(&home, "security init d --host broker.internal").succeed().await?;
    let path = |name: &str| home.path().join("d").join(name);
    let users = std::fs::read_to_string(path("users.txt"))?;
    let password = users.trim().strip_prefix("admin=").unwrap();
    assert!(!printed.contains(password) && printed.contains("bootstrap.servers=broker.internal:9092"), "{printed}");
    let mut secret_files = 0;
    for entry in std::fs::read_dir(path(""))? {
        let (content, mode) = entry.map(|entry| (std::fs::read_to_string(entry.path()), entry.metadata()))?;
        if content.map(|text| {
            text.contains(password)
                || text.contains("password=")
                || text.contains("jaas")
                || text.contains("PRIVATE KEY")
        })? {
            assert_eq!(mode?.permissions().mode() & 0o777, 0o600);
            secret_files += 1;
        }
    }
    assert_eq!(secret_files, 5);
    fails_with(command(&home, "security init d"), "nothing is overwritten").await?;
    command(&home, "security init d --if-not-exists").succeed().await?;
    std::fs::remove_file(path("ca.pem"))?;
    fails_with(command(&home, "security init d --if-not-exists"), "nothing is overwritten").await?;
    assert!(std::fs::read_to_string(path("users.txt"))? == users && !path("ca.pem").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_may_do_what_was_granted_until_it_is_denied_or_revoked() -> Result<()> {
    let secured = Secured::start().await?;
    let (password, home) = (secured.create_user("alice").await?, &secured.home);
    let alice = |line: &str| secured.as_user(("alice", &password), line);
    std::fs::write(home.path().join("record"), "hello")?;
    fails_with(command(home, "user create alice --generate"), "already exists").await?;
    fails_with(alice("acl grant alice --produce *"), "ALTER on the cluster").await?;
    secured.admin("acl grant alice --produce orders.* --dry-run").await?;
    // A user who may write to no topic does not get a producer id.
    fails_with(alice("produce orders.eu record"), "CLUSTER_AUTHORIZATION_FAILED; the user needs WRITE").await?;
    fails_with(alice("consume orders.eu"), "needs an ACL on topic orders.eu").await?;
    fails_with(alice("consume orders.eu --group billing"), "TOPIC_AUTHORIZATION_FAILED").await?;
    std::fs::write(home.path().join("typo"), "sasl.pasword=x")?;
    fails_with(alice("consume orders.eu -F typo"), "did you mean sasl.password?").await?;

    secured.admin("acl grant alice --produce orders.* --consume orders.eu --group billing").await?;
    alice("produce orders.eu record").succeed().await?;
    assert_eq!(alice("consume orders.eu --group billing --from start -n 1").succeed().await?, "hello\n");
    assert_eq!(secured.json("acl list alice --topic orders.eu").await?.as_array().unwrap().len(), 5);
    let mut kcat = tool("kcat");
    // Cargo's search path has the tests' own librdkafka, which is built without TLS.
    kcat.env_remove("LD_LIBRARY_PATH");
    kcat.arg("-F").arg(home.path().join(DIRECTORY).join("librdkafka.properties"));
    kcat.args(["-C", "-t", "orders.eu", "-e", "-q"]);
    assert_eq!(succeed(&mut kcat).await?, "hello\n");

    secured.admin(&format!("topic describe orders.eu -F {DIRECTORY}/librdkafka.properties")).await?;

    secured.admin("acl deny * --produce orders.eu --host 127.0.0.1").await?;
    fails_with(alice("produce orders.eu record"), "TOPIC_AUTHORIZATION_FAILED").await?;
    fails_with(command(home, "acl revoke * --denied --produce orders.eu"), "no such ACL").await?;
    secured.admin("acl revoke * --denied --produce orders.eu --host 127.0.0.1").await?;
    secured.admin("acl revoke alice --all --dry-run").await?;
    alice("produce orders.eu record").succeed().await?;
    secured.admin("acl revoke alice --all").await?;
    assert_eq!(secured.json("acl list").await?, json!([]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_replaces_the_old_one_for_every_mechanism() -> Result<()> {
    let secured = Secured::start().await?;
    let old = secured.create_user("alice").await?;
    let login = |password, bits| {
        secured.as_user(("alice", password), &format!("topic list -X sasl.mechanism=SCRAM-SHA-{bits}"))
    };
    let utf16: Vec<u8> = "\u{feff}new pässword\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(secured.home.path().join("password"), utf16)?;
    secured.admin("user set-password alice --password-file password --mechanism scram-sha-512").await?;
    for bits in [256, 512] {
        fails_with(login(&old, bits), "was rejected").await?;
        login("new pässword", bits).succeed().await?;
    }
    secured.admin("user delete alice").await?;
    fails_with(login("new pässword", 512), "was rejected").await?;
    fails_with(command(&secured.home, "user delete alice"), "does not exist").await?;
    let users = secured.json("user list").await?;
    assert!(users[0]["name"] == "admin" && users[1].is_null(), "{users}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_set_listed_and_deleted() -> Result<()> {
    let secured = Secured::start().await?;
    secured.admin("quota set --user alice --produce-rate 1MiB --fetch-rate 500kB").await?;
    secured.admin("quota set --default-user --client-id batch --request-percentage 12.5").await?;
    secured.admin("quota delete --user alice --fetch-rate").await?;
    let default = json!({ "entity": { "user": null, "client-id": "batch" }, "quotas": { "request_percentage": 12.5 } });
    let alice = json!({ "entity": { "user": "alice" }, "quotas": { "producer_byte_rate": 1048576 } });
    assert_eq!(secured.json("quota list").await?, json!([default, alice]));
    assert_eq!(secured.json("quota list --client-id batch").await?, json!([default]));
    secured.admin("quota delete --user alice").await?;
    fails_with(command(&secured.home, "quota delete --user alice"), "no such quota").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_with_only_its_acls_publishes_exactly_once_across_a_kill() -> Result<()> {
    const GRANT: &str = "--dead-letters outbox.dead-letter";
    let (secured, postgres) = tokio::try_join!(Secured::start(), Server::start())?;
    let (password, database) = (secured.create_user("outbox").await?, postgres.connect().await?);
    let system: i64 = database.query_one("SELECT system_identifier FROM pg_control_system()", &[]).await?.get(0);
    secured.admin(&format!("acl grant outbox --connector --system-id {system}")).await?;
    secured.admin(&format!("outbox init --apply --postgres {}", postgres.url())).await?;
    let ca = secured.home.path().join(DIRECTORY).join("ca.pem");
    let settings = "security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-256 sasl.username=outbox on.error=dead-letter";
    let connector = Pillion::connector(&postgres.url(), &secured.port.address().to_string())
        .arg("--auto-init")
        .envs([("PILLION_SSL_CA_LOCATION", ca.as_os_str()), ("PILLION_SASL_PASSWORD", password.as_ref())])
        .set(settings.split(' '));
    let insert =
        async |route: &str, numbers| Rows::of(route).payload_sql("n").numbered(numbers).insert(&database).await;
    insert("order", 1..=50).await?;
    let mut first = connector.spawn()?;
    secured.wait_for_records("outbox.event.order", 50, &first).await?;
    insert("order", 51..=100).await?;
    first.kill().await?;
    insert("not a topic", 0..=0).await?;
    insert("order", 101..=150).await?;
    let second = connector.spawn()?;
    let records = secured.wait_for_records("outbox.event.order", 150, &second).await?;
    assert_eq!(records, (1..=150).map(|number| format!("{number}\n")).collect::<String>());
    assert_eq!(secured.wait_for_records("outbox.dead-letter", 1, &second).await?.lines().count(), 1);
    second.log_with("the open dead letters are not counted").await?;

    // Reading the letters is enough for a replay, which is then not recorded.
    let operator = secured.create_user("operator").await?;
    secured.admin("acl grant operator --operation read --topic outbox.dead-letter").await?;
    let tool = |user: (&str, &str), line: &str| {
        let variables = [("PILLION_SSL_CA_LOCATION", ca.as_os_str()), ("PILLION_SASL_PASSWORD", user.1.as_ref())];
        let command = command(&secured.home, line).envs(variables).set(settings.split(' '));
        let command = command.args(["--postgres", &postgres.url(), "-b", &secured.port.address().to_string()]);
        command.set([format!("sasl.username={}", user.0)])
    };
    let as_operator = |line| secured.as_user(("operator", &operator), line);
    let (code, listed, note) = as_operator("dead-letter list").output().await?;
    assert!(code == 0 && listed.contains("not a topic") && note.contains(GRANT), "{note}");
    let replay = tool(("operator", &operator), "dead-letter replay --all -c aggregatetype=order");
    let (code, replayed, warning) = replay.output().await?;
    assert!(code == 0 && replayed.starts_with("replaced") && warning.contains(GRANT), "{warning}");
    secured.wait_for_records("outbox.event.order", 151, &second).await?;
    fails_with(as_operator("dead-letter dismiss --all"), GRANT).await?;
    let (code, _, note) = tool(("outbox", &password), "outbox prune --older-than 1d").output().await?;
    assert!(code == 1 && note.contains(GRANT) && note.contains("--force"), "{note}");

    secured.admin(&format!("acl grant operator {GRANT}")).await?;
    assert!(as_operator("dead-letter dismiss --all").succeed().await?.starts_with("dismissed"));
    let denials = secured.broker.log();
    assert!(!denials.to_lowercase().contains("denied"), "{denials}");

    let outbox = |line| secured.as_user(("outbox", &password), line);
    fails_with(outbox("consume outbox.event.order --from start -n 1"), "TOPIC_AUTHORIZATION_FAILED").await?;
    fails_with(outbox("topic create other"), "TOPIC_AUTHORIZATION_FAILED").await
}
