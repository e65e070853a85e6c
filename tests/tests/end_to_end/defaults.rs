//! Every way to start pillion has the same settings, apart from the choices that it states.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use pillion_client::{Client, ClientConfig, ConfigResource};
use pillion_test_kit::{Pillion, Program, program, succeed, tool};
use serde_json::json;

type Settings = BTreeMap<String, String>;

/// Nothing listens here, so a connector waits for its database.
const DATABASE: &str = "postgresql://relay@127.0.0.1:1/shop";

/// The keys that name a deployment's own addresses, folders and objects. An entry matches the start of a key.
const PLACES: &[&str] = &[
    "advertised.listeners",
    "bootstrap.servers",
    "connector.",
    "database.",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "postgres.url",
    "subscription.",
    "ui.allowed.hosts",
    "ui.listen",
    "ui.metrics.listen",
    "ui.sagas.url",
];

/// The choices of the generated file, which the compose file shares.
const GENERATED: [&str; 2] = ["on.error", "outbox.retention.ms"];

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The settings that a running broker reports through Kafka's protocol.
async fn described(address: &str) -> Result<Settings> {
    let config = ClientConfig { bootstrap_servers: vec![address.to_owned()], ..ClientConfig::default() };
    let admin = Client::connect(config).await?.admin();
    let node = admin.describe_cluster().await?.brokers[0].id;
    let entries = admin.describe_configs(vec![ConfigResource::Broker(node)]).await?.remove(0).result?;
    Ok(entries.into_iter().map(|entry| (entry.name, entry.value.unwrap_or_default())).collect())
}

/// Starts `command` in `folder` with these further flags and variables, and returns all its settings.
async fn effective(command: &str, folder: &Path, flags: &[String], variables: &[(&str, &str)]) -> Result<Settings> {
    let given = |pillion: Pillion| pillion.args(flags).envs(variables.iter().copied()).current_dir(folder);
    let shown = given(Pillion::new("config --json")).json().await?;
    let mut settings = Settings::new();
    for row in shown.as_array().context("the settings are an array")? {
        settings.insert(row["key"].as_str().unwrap().to_owned(), row["value"].as_str().unwrap_or_default().to_owned());
    }
    let running = given(Pillion::server(command)).set(["ui.metrics.listen=none"]).start().await?;
    settings.extend(described(running.address()).await?);
    Ok(settings)
}

async fn of_flags() -> Result<Settings> {
    effective("run", tempfile::tempdir()?.path(), &[format!("--set=postgres.url={DATABASE}")], &[]).await
}

async fn of_file(command: &str, file: &Path, settings: &[&str]) -> Result<Settings> {
    let mut flags = vec![format!("--config={}", file.display())];
    flags.extend(settings.iter().map(|setting| format!("--set={setting}")));
    effective(command, tempfile::tempdir()?.path(), &flags, &[]).await
}

#[track_caller]
fn assert_same(way: &str, settings: &Settings, expected: &Settings, choices: &[&str]) {
    assert!(settings.contains_key("transaction.visibility"), "{way}: {settings:?}");
    let is_stated = |key: &str| PLACES.iter().chain(choices).any(|start| key.starts_with(start));
    let differences: Vec<_> = settings
        .iter()
        .filter(|(key, value)| !is_stated(key) && expected.get(*key) != Some(value))
        .map(|(key, value)| format!("{key}={value} instead of {:?}", expected.get(key)))
        .collect();
    assert!(differences.is_empty(), "{way} has {differences:#?}");
}

#[tokio::test]
async fn flags_alone_give_the_safe_defaults() -> Result<()> {
    let settings = of_flags().await?;
    for (key, value) in [
        ("transaction.visibility", "committed"),
        ("log.retention.basis", "append"),
        ("offsets.retention.minutes", "43200"),
        ("topic.key.partitions", "original"),
        ("log.retention.readers", "wait"),
        ("max.routed.partitions", "800"),
        ("on.gap", "recover"),
        ("on.failure", "pause"),
        ("undone.events", "skip"),
        ("outbox.retention.ms", "-1"),
        ("ui.stuck.time.ms", "900000"),
        ("ui.allow.event.actions", "true"),
    ] {
        assert_eq!(settings[key], value, "{key}");
    }
    Ok(())
}

#[tokio::test]
async fn a_project_and_a_debezium_file_have_the_defaults_of_flags() -> Result<()> {
    let (expected, folder) = (of_flags().await?, tempfile::tempdir()?);
    Pillion::new("init shop").current_dir(&folder).succeed().await?;
    let project = effective("run", folder.path(), &[], &[("SHOP_DATABASE_URL", DATABASE)]).await?;
    assert_same("a project", &project, &expected, &[GENERATED[0], GENERATED[1], "log.retention.ms"]);

    let connector = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": 1,
        "database.user": "relay",
        "database.dbname": "shop",
        "topic.prefix": "shop",
        "plugin.name": "pgoutput",
        "table.include.list": "public.outbox",
        "transforms": "outbox",
        "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    });
    let file = folder.path().join("connector.json");
    fs::write(&file, connector.to_string())?;
    // The file keeps Debezium's names and the form of its records.
    let of_debezium = ["slot.name", "publication.", "snapshot", "message.prefix", "key.converter", "value.converter"];
    assert_same("a Debezium file", &of_file("run", &file, &[]).await?, &expected, &of_debezium);
    Ok(())
}

#[tokio::test]
async fn the_image_the_debian_package_and_the_compose_file_have_the_defaults_of_flags() -> Result<()> {
    let expected = of_flags().await?;
    for file in ["deploy/image/pillion.toml", "deploy/systemd/pillion.toml"] {
        assert_same(file, &of_file("broker", &repository(file), &[]).await?, &expected, &[]);
    }

    let backups = tempfile::tempdir()?;
    let mut local = vec![format!("backup.url={}", backups.path().display()), "backup.restore=never".to_owned()];
    for service in ["customer", "order", "payment", "inventory"] {
        local.push(format!("connector.{service}.postgres.url={DATABASE}_{service}"));
    }
    let local: Vec<&str> = local.iter().map(String::as_str).collect();
    let compose = of_file("run", &repository("deploy/compose/pillion.toml"), &local).await?;
    assert_same(
        "the compose file",
        &compose,
        &expected,
        &[GENERATED[0], GENERATED[1], "auto.init", "backup.", "ui.login"],
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs helm; `make kubernetes` runs it"]
async fn the_chart_has_the_defaults_of_flags() -> Result<()> {
    let mut helm = tool("helm");
    helm.args(["template", "shop"]).arg(repository("deploy/helm/pillion"));
    let manifests = succeed(&mut helm).await?;
    let (_, rest) = manifests.split_once("pillion.toml: |\n").context("the chart has no configuration file")?;
    let folder = tempfile::tempdir()?;
    let lines: Vec<&str> = rest.lines().take_while(|line| line.starts_with("    ")).collect();
    fs::write(folder.path().join("pillion.toml"), lines.join("\n"))?;

    let mut variables = Vec::new();
    for line in manifests.lines().filter_map(|line| line.trim().strip_prefix("- { name: ")?.strip_suffix(" }")) {
        variables.extend(line.split_once(", value: ").map(|(name, value)| (name, value.trim_matches('"'))));
    }
    assert!(variables.iter().any(|(name, _)| *name == "PILLION_CONFIG"), "{variables:?}");
    variables.retain(|(name, _)| !["PILLION_CONFIG", "PILLION_LISTENERS"].contains(name));
    assert_same("the chart", &effective("broker", folder.path(), &[], &variables).await?, &of_flags().await?, &[]);
    Ok(())
}

/// Lays out the Python and the npm package in `folder` as their installers would, around this build.
fn install_helpers(folder: &Path) -> Result<()> {
    let platform = "node_modules/pillion-platform/bin";
    for directory in ["pillion", "pillion-0.dist-info", "bin", platform] {
        fs::create_dir_all(folder.join(directory))?;
    }
    for (source, target) in [
        ("packages/python/pillion/__init__.py", "pillion/__init__.py"),
        ("packages/supervise.sh", "pillion/supervise.sh"),
        ("packages/npm/index.js", "index.js"),
        ("packages/supervise.sh", "supervise.sh"),
    ] {
        fs::copy(repository(source), folder.join(target))?;
    }
    fs::write(folder.join("pillion-0.dist-info/METADATA"), "Name: pillion\n")?;
    fs::write(folder.join("package.json"), json!({"name": "pillion"}).to_string())?;
    for directory in ["bin", platform] {
        std::os::unix::fs::symlink(program::path("pillion")?, folder.join(directory).join("pillion"))?;
    }
    Ok(())
}

#[tokio::test]
async fn the_test_helpers_have_the_defaults_of_flags() -> Result<()> {
    // A test's data is temporary, so it is not synced.
    let (expected, choices) = (of_flags().await?, ["log.durability"]);
    let broker = pillion_test::start().await?;
    assert_same("pillion-test", &described(&broker.bootstrap_servers()).await?, &expected, &choices);

    let folder = tempfile::tempdir()?;
    install_helpers(folder.path())?;
    let python = "import pillion, signal
broker = pillion.Broker()
print(broker.bootstrap_servers, flush=True)
signal.pause()";
    let node = "require('fs').renameSync('node_modules/pillion-platform', `node_modules/pillion-${process.platform}-${process.arch}`);
        require('./index.js').start().then((broker) => setInterval(() => console.log(broker.bootstrapServers), 100));";
    for (name, flag, script) in [("python3", "-c", python), ("node", "-e", node)] {
        let mut command = tool(name);
        command.args([flag, script]).current_dir(&folder);
        let helper = Program::start(name, command).await?;
        assert_same(name, &described(helper.first_line()).await?, &expected, &choices);
    }
    Ok(())
}
