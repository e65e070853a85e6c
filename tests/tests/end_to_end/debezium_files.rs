//! Debezium's configuration files as `--config` reads them, and a connector that runs from one.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::Pillion;
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use serde_json::{Value, json};

use super::consumed::{group_member, read_until};

const SECRET: &str = "invented-secret";

const CONNECTOR: &str = "\
name=shop
connector.class=io.debezium.connector.postgresql.PostgresConnector
plugin.name=pgoutput
tasks.max=1
database.hostname=db
database.user=relay
database.password=invented-secret
database.dbname=shop
topic.prefix=shop
table.include.list=public.events
transforms=route
transforms.route.type=io.debezium.transforms.outbox.EventRouter
transforms.route.route.by.field=kind
";

/// The outcome of `pillion config --changed`.
struct Outcome {
    /// `None` if the file was refused.
    settings: Option<BTreeMap<String, String>>,
    stderr: String,
}

impl Outcome {
    #[track_caller]
    fn has(&self, expected: &[(&str, &str)]) {
        let settings = self.settings.as_ref().unwrap_or_else(|| panic!("refused: {}", self.stderr));
        for (key, value) in expected {
            assert_eq!(settings.get(*key).map(String::as_str), Some(*value), "{key} in {settings:?}");
        }
    }

    #[track_caller]
    fn is_refused_with(&self, words: &str) {
        assert!(self.settings.is_none(), "accepted, but expected {words}");
        let (_, problems) = self.stderr.split_once("cannot be used").unwrap();
        assert!(problems.contains(words), "{words} in {problems}");
    }
}

async fn read_with(name: &str, content: impl AsRef<[u8]>, flags: &[&str], variables: &[(&str, &str)]) -> Outcome {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(name), content).unwrap();
    std::fs::write(directory.path().join("secrets"), "role = from-file\n").unwrap();
    std::fs::write(directory.path().join("slot"), "from_directory\n").unwrap();
    let command = Pillion::new("config --changed --json --config").arg(name).args(flags).current_dir(&directory);
    let (code, stdout, stderr) = command.envs(variables.iter().copied()).output().await.unwrap();
    assert!(!stdout.contains(SECRET) && !stderr.contains(SECRET), "{stdout}{stderr}");
    let settings = (code == 0).then(|| {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let list: Vec<Value> = serde_json::from_str(&stdout).unwrap();
        list.iter().map(|setting| (text(&setting["key"]), text(&setting["value"]))).collect()
    });
    Outcome { settings, stderr }
}

async fn read(name: &str, content: impl AsRef<[u8]>) -> Outcome {
    read_with(name, content, &[], &[]).await
}

/// [`CONNECTOR`] and further lines, which are separated by blanks.
async fn connector_with(lines: &str) -> Outcome {
    read("c.properties", format!("{CONNECTOR}{}", lines.replace(' ', "\n"))).await
}

fn as_json(properties: &str) -> Value {
    properties.lines().filter_map(|line| line.split_once('=')).collect()
}

fn as_server(properties: &str) -> String {
    let prefix = |line: &str| if line.starts_with("transforms") { "debezium." } else { "debezium.source." };
    properties.lines().map(|line| format!("{}{line}\n", prefix(line))).collect()
}

#[tokio::test]
async fn every_form_of_a_file_gives_the_same_settings_and_debeziums_defaults() {
    let mut typed = as_json(CONNECTOR);
    (typed["tasks.max"], typed["database.port"], typed["slot.name"]) = (json!(1), json!(5432), Value::Null);
    let wrapped = json!({"name": "shop", "config": typed, "tasks": [], "type": "source"}).to_string();
    let utf16: Vec<u8> = format!("\u{feff}{wrapped}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files: [(&str, Vec<u8>); 6] = [
        ("c.properties", CONNECTOR.into()),
        ("c.PROPERTIES", format!("\u{feff}{}", CONNECTOR.replace('\n', " \r\n").replace('=', " : ")).into()),
        ("flat.json", as_json(CONNECTOR).to_string().into()),
        ("wrapped.json", wrapped.into()),
        ("powershell.json", utf16),
        ("application.properties", (as_server(CONNECTOR) + "quarkus.http.port=8081\ndebezium.sink.type=kafka").into()),
    ];
    for (name, content) in files {
        let outcome = read(name, content).await;
        outcome.has(&[
            ("database.hostname", "db"),
            ("table.include.list", "public.events"),
            ("route.by.field", "kind"),
            ("slot.name", "debezium"),
            ("publication.name", "dbz_publication"),
            ("snapshot", "initial"),
            ("table.fields.additional.placement", ""),
            ("message.prefix", "none"),
        ]);
        let ignored = outcome.stderr.lines().find(|line| line.contains("ignored")).unwrap();
        assert!(ignored.contains("tasks.max") && ignored.contains("topic.prefix"), "{name}: {ignored}");
        assert!(outcome.stderr.contains("Check that consumers accept that"), "{name}: {}", outcome.stderr);
    }
}

#[tokio::test]
async fn keys_are_translated() {
    for (lines, key, value) in [
        ("snapshot.mode=NO_DATA", "snapshot", "never"),
        ("slot.start.lsn=0/1 key.converter=StringConverter value.converter=StringConverter", "snapshot", "never"),
        ("database.sslmode=verify-full", "database.sslmode", "verify-full"),
        ("producer.override.bootstrap.servers=k:1 producer.override.linger.ms=5", "bootstrap.servers", "k:1"),
        ("producer.override.compression.type=lz4", "producer.compression.type", "lz4"),
        ("producer.override.security.protocol=SSL", "security.protocol", "SSL"),
        ("topic.creation.default.partitions=6 topic.creation.enable=true", "topic.creation.default.partitions", "6"),
        ("on.error=dead-letter errors.tolerance=all", "on.error", "dead-letter"),
        (
            r"transforms.route.route.topic.regex=(\\w+) transforms.route.route.topic.replacement=$1",
            "route.topic.regex",
            r"(\w+)",
        ),
        (
            "transforms.route.table.fields.additional.placement=Kind:HEADER:K",
            "table.fields.additional.placement",
            "Kind:header:K",
        ),
        ("route.by.field=unprefixed transforms.unlisted.route.by.field=unlisted", "route.by.field", "kind"),
        ("schema.include.list=other,PUB.* decimal.handling.mode=string", "table.include.list", "public.events"),
    ] {
        connector_with(lines).await.has(&[(key, value)]);
    }
}

#[tokio::test]
async fn a_key_that_would_change_the_output_is_refused_by_name() {
    for line in [
        "connector.class=io.debezium.connector.mysql.MySqlConnector",
        "snapshot.mode=always",
        "column.mask.with.8.chars=public.events.payload",
        "time.precision.mode=exact",
        "skipped.operations=d,c",
        "schema.exclude.list=public",
        "extended.headers.enabled=true",
        "database.sslkey=client.pk8",
        "database.sslpassword=invented-secret",
        "producer.override.partitioner.class=a.B",
        "producer.override.ssl.engine.factory.class=invented-secret",
        "producer.override.sasl.kerberos.service.name=kafka",
        "transforms=",
        "transforms.route.tracing.with.context.field.only=false",
        "database.option.of.the.driver=invented-secret",
    ] {
        connector_with(line).await.is_refused_with(line.split_once('=').unwrap().0);
    }
    let server = as_server(CONNECTOR) + "debezium.sink.type=kinesis";
    read("application.properties", server).await.is_refused_with("debezium.sink.type");
}

#[tokio::test]
async fn converters_are_accepted_where_they_write_the_same_bytes() {
    let json = "value.converter=org.apache.kafka.connect.json.JsonConverter";
    let schemaless = format!("{json} value.converter.schemas.enable=false");
    let text = "value.converter=org.apache.kafka.connect.storage.StringConverter";
    let expand = "transforms.route.table.expand.json.payload=TRUE";
    for lines in [
        format!("{text} key.converter=org.apache.kafka.connect.storage.StringConverter"),
        "value.converter=io.debezium.converters.BinaryDataConverter".to_owned(),
        format!("{schemaless} {expand}"),
        format!("{schemaless} transforms.route.table.fields.additional.placement=kind:envelope"),
    ] {
        connector_with(&lines).await.has(&[]);
    }
    for (lines, words) in [
        (format!("{text} {expand}"), "value.converter: "),
        ("value.converter=io.confluent.connect.avro.AvroConverter".to_owned(), "value.converter: "),
        (format!("{json} value.converter.schemas.enable=no"), "value.converter.schemas.enable: "),
        (json.replace("value", "header"), "header.converter: "),
    ] {
        connector_with(&lines).await.is_refused_with(words);
    }
    let server = as_server(&format!("{CONNECTOR}{expand}")) + "debezium.format.value=json\n";
    read("a.properties", &server).await.has(&[("value.converter", "json")]);
    read("a.properties", server + "debezium.format.schemas.enable=false\ndebezium.format.key=simplestring")
        .await
        .has(&[]);
}

#[tokio::test]
async fn the_workers_converters_apply_where_the_file_names_none() {
    let worker = ["--set", "key.converter=json", "--set", "value.converter=json"];
    let file = format!("{CONNECTOR}key.converter=org.apache.kafka.connect.storage.StringConverter");
    let outcome = read_with("c.properties", file, &worker, &[]).await;
    outcome.has(&[("key.converter", "plain"), ("value.converter", "json")]);
    assert!(!outcome.stderr.contains("not in the file"), "{}", outcome.stderr);
}

#[tokio::test]
async fn options_that_may_have_no_effect_only_warn() {
    for line in [
        "transforms.route.route.by.feild=kind",
        "transforms.route.table.field.event.payload.id=other",
        "time.precision.mode=nanoseconds",
    ] {
        let outcome = connector_with(line).await;
        outcome.has(&[]);
        assert!(
            outcome.stderr.contains(&format!("{} is ignored", line.split_once('=').unwrap().0)),
            "{}",
            outcome.stderr
        );
    }
}

#[tokio::test]
async fn a_strimzi_resource_is_refused_with_the_command_that_exports_it() {
    read("c.yaml", "apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaConnector\n").await.is_refused_with("kubectl get");
}

#[tokio::test]
async fn predicates_and_other_transforms_are_accepted_where_they_leave_the_outbox_alone() {
    let predicate = "predicates=p predicates.p.type=org.apache.kafka.connect.transforms.predicates.TopicNameMatches";
    let outbox = format!(r"{predicate} predicates.p.pattern=shop\\.public\\.events");
    let heartbeats = format!("{predicate} predicates.p.pattern=__debezium-heartbeat.*");
    let filter = "transforms.drop.type=org.apache.kafka.connect.transforms.Filter transforms.drop.predicate=p";
    for (lines, refused) in [
        (format!("{outbox} transforms.route.predicate=p"), None),
        (format!("{heartbeats} transforms.route.predicate=p transforms.route.negate=true"), None),
        (format!("{heartbeats} {filter} transforms=drop,route"), None),
        (format!("{heartbeats} transforms.route.predicate=p"), Some("transforms.route.predicate")),
        (
            format!("{outbox} transforms.route.predicate=p table.include.list=public.events,public.orders"),
            Some("transforms.route.predicate"),
        ),
        (format!("{outbox} {filter} transforms=drop,route"), Some("transforms.drop.type")),
        (format!("{heartbeats} {filter} transforms=route,drop"), Some("transforms.drop.type")),
    ] {
        let outcome = connector_with(&lines).await;
        match refused {
            Some(key) => outcome.is_refused_with(key),
            None => outcome.has(&[]),
        }
    }
}

#[tokio::test]
async fn connects_placeholders_are_resolved_or_reported() {
    let file = format!(
        "{CONNECTOR}database.hostname=${{env:SHOP_HOST}}\ndatabase.user=${{file:secrets:role}}\n\
         database.dbname=${{SHOP_HOST}}_${{SHOP_SUFFIX:-live}}\nslot.name=${{mounted:.:slot}}\n\
         config.providers.mounted.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
         transforms.route.route.topic.replacement=${{SHOP_HOST}}.${{routedByValue}}\ntopic.prefix=${{SHOP_UNUSED}}\n"
    );
    read_with("c.properties", &file, &[], &[("SHOP_HOST", "pg")]).await.has(&[
        ("database.hostname", "pg"),
        ("database.user", "from-file"),
        ("database.dbname", "pg_live"),
        ("slot.name", "from_directory"),
        ("route.topic.replacement", "pg.${routedByValue}"),
    ]);
    read("c.properties", &file)
        .await
        .is_refused_with("database.hostname: the environment variable SHOP_HOST is not set");

    let vault = format!("{CONNECTOR}database.password=${{vault:shop:password}}");
    read("c.properties", &vault).await.is_refused_with("database.password: the config provider `vault`");
    read_with("c.properties", &vault, &[], &[("PILLION_DATABASE_PASSWORD", SECRET)]).await.has(&[]);
    let replaced = read_with("c.properties", &vault, &["--postgres", "postgresql://me@here:1/shop"], &[]).await;
    replaced.has(&[("postgres.url", "postgresql://me@here:1/shop")]);
    assert!(replaced.stderr.contains("--postgres replaces"), "{}", replaced.stderr);
}

#[tokio::test]
async fn debezium_servers_expressions_profile_and_environment_apply() {
    let file = as_server(CONNECTOR)
        + "team=sales\ndebezium.source.database.hostname=${shop.host}\ndebezium.source.database.dbname=${SHOP_DB:${team}}\n\
           %prod.debezium.source.slot.name=live\n%dev.debezium.source.slot.name=test\n\
           debezium.sink.kafka.producer.bootstrap.servers=k:1\n\
           debezium.transforms.route.route.topic.replacement=${team}.$${routedByValue}\n";
    let variables = [("SHOP_HOST", "pg"), ("DEBEZIUM_SOURCE_DATABASE_USER", "other")];
    read_with("application.properties", &file, &[], &variables).await.has(&[
        ("database.hostname", "pg"),
        ("database.dbname", "sales"),
        ("database.user", "other"),
        ("slot.name", "live"),
        ("bootstrap.servers", "k:1"),
        ("route.topic.replacement", "sales.${routedByValue}"),
    ]);
    read("application.properties", file + "team=${team}${team}").await.is_refused_with("cycle");
}

#[tokio::test]
async fn other_files_keep_their_meaning_and_syntax_errors_quote_nothing() {
    let own = read("own.properties", "database.hostname=db\ndatabase.user=relay\nclient.id=a\\tb\n").await;
    own.has(&[("client.id", "a\tb")]);
    assert!(!own.settings.unwrap().contains_key("slot.name"));
    read("toml.json", "slot.name = \"mine\"").await.is_refused_with("invalid JSON");
    read("no-extension", CONNECTOR).await.is_refused_with("must end in .properties or .json");
    let unquoted = format!("\npostgres.url = postgresql://relay:{SECRET}@db/shop");
    read("own.toml", unquoted).await.is_refused_with("is not TOML: line 2");
    read("c.json", format!(r#"{{"database.password": "{SECRET}",}}"#)).await.is_refused_with("line 1");
}

/// [`CONNECTOR`] without its router, and further lines, which are separated by blanks.
fn tables_file(lines: &str) -> String {
    let (without_router, _) = CONNECTOR.split_once("transforms=").unwrap();
    format!("{without_router}{}\n", lines.replace(' ', "\n"))
}

const JSON_VALUES: &str = "value.converter=org.apache.kafka.connect.json.JsonConverter";
const AVRO_VALUES: &str = "value.converter=io.confluent.connect.avro.AvroConverter \
                           value.converter.schema.registry.url=http://me:invented-secret@registry:8081";
const FLATTEN: &str = "transforms=flat transforms.flat.type=io.debezium.transforms.ExtractNewRecordState";

#[tokio::test]
async fn a_file_without_the_router_captures_tables() {
    let defaults = [
        ("capture", "tables"),
        ("slot.name", "debezium"),
        ("publication.name", "dbz_publication"),
        ("topic.prefix", "shop"),
        ("schema.name.adjustment.mode", "none"),
        ("field.name.adjustment.mode", "none"),
    ];
    let server = as_server(&tables_file("max.batch.size=9")) + "debezium.format.schemas.enable=false";
    let server = read("application.properties", server).await;
    server.has(&defaults);
    server.has(&[("key.schemas.enable", "false"), ("value.schemas.enable", "false")]);
    assert!(server.stderr.contains("do not change the records: debezium.source.max.batch.size"), "{}", server.stderr);
    for (list, warnings) in [("", 1), ("audit", 1), (".*", 0)] {
        let Outcome { stderr, .. } =
            read("c.properties", tables_file(&format!("message.prefix.exclude.list={list}"))).await;
        assert_eq!(stderr.matches("message.prefix.exclude.list").count(), warnings, "{stderr}");
    }
    for (lines, expected) in [
        ("field.name.adjustment.mode=avro".to_owned(), &[("field.name.adjustment.mode", "avro")][..]),
        ("resync.mode=auto".to_owned(), &[("resync.mode", "auto")]),
        ("poll.interval.ms=5".to_owned(), &defaults[..]),
        (
            "table.include.list= schema.whitelist=a".to_owned(),
            &[("table.include.list", ".*"), ("schema.include.list", "a")],
        ),
        (
            "snapshot.mode=SCHEMA_ONLY heartbeat.interval.ms=9".to_owned(),
            &[("snapshot.mode", "no_data"), ("heartbeat.interval.ms", "9")],
        ),
        (format!("{JSON_VALUES} value.converter.schemas.enable=false"), &[("value.schemas.enable", "false")]),
        (
            format!("{AVRO_VALUES} value.converter.basic.auth.user.info=me:{SECRET}"),
            &[("value.format", "avro"), ("schema.registry.url", "http://********@registry:8081")],
        ),
        (
            format!(
                "{FLATTEN} transforms.flat.add.fields=op transforms.flat.add.fields.prefix= transforms.flat.drop.tombstones=false"
            ),
            &[("flatten", "true"), ("add.fields", "op"), ("add.fields.prefix", "")],
        ),
        (
            format!("column.mask.hash.v2.SHA-256.with.salt.{SECRET}=public.events.email"),
            &[("column.mask.hash.v2.SHA-256.with.salt.********", "public.events.email")],
        ),
    ] {
        read("c.properties", tables_file(&lines)).await.has(expected);
    }
}

#[tokio::test]
async fn a_key_that_would_change_a_tables_records_is_refused_by_name() {
    let other_registry = AVRO_VALUES.replace("value", "key").replace("8081", "8082");
    for (context, line) in [
        ("", "topic.prefix="),
        ("", "snapshot.mode=always"),
        ("", "column.exclude.list='public.events.email'"),
        ("", "column.propagate.source.type=("),
        ("", "topic.naming.strategy=com.example.Names"),
        ("", "key.converter=org.apache.kafka.connect.storage.StringConverter"),
        ("", "value.converter=io.apicurio.registry.utils.converter.AvroConverter"),
        ("transforms=r", "transforms.r.type=org.apache.kafka.connect.transforms.ValueToKey"),
        ("transforms=r", "transforms.r.type=org.apache.kafka.connect.transforms.MaskField$Key"),
        ("transforms=r", "transforms.r.type=com.example.RegexRouter"),
        ("", "truncate.handling.mode=include"),
        (FLATTEN, "transforms.flat.delete.handling.mode=keep"),
        (FLATTEN, "transforms.flat.drop.tombstones=no"),
        (FLATTEN, "transforms.flat.predicate=undefined"),
        (FLATTEN, "transforms.flat.route.by.field=kind"),
        (AVRO_VALUES, "value.converter.value.subject.name.strategy=a.RecordNameStrategy"),
        (AVRO_VALUES, "value.converter.schema.registry.ssl.truststore.location=ca.jks"),
        (&format!("{AVRO_VALUES} {other_registry}"), "value.converter.schema.registry.url=http://other"),
    ] {
        let outcome = read("c.properties", tables_file(&format!("{context} {line}"))).await;
        outcome.is_refused_with(line.split_once('=').unwrap().0);
    }
}

#[tokio::test]
async fn the_older_delete_options_apply_unless_the_current_one_is_set() {
    for (options, mode) in [
        ("drop.tombstones=true", "drop"),
        ("drop.tombstones=false", "delete-to-tombstone"),
        ("delete.handling.mode=REWRITE", "rewrite"),
        ("delete.handling.mode=rewrite drop.tombstones=false", "rewrite-with-tombstone"),
        ("delete.handling.mode=none", "tombstone"),
        ("delete.handling.mode=none drop.tombstones=false", "null-with-tombstone"),
        ("delete.handling.mode=rewrite delete.tombstone.handling.mode=drop", "drop"),
    ] {
        let options = format!(" {options}").replace(' ', " transforms.flat.");
        let outcome = read("c.properties", tables_file(&format!("{FLATTEN}{options}"))).await;
        outcome.has(&[("delete.tombstone.handling.mode", mode)]);
    }
    let without = format!("{FLATTEN} transforms.flat.drop.tombstones=false tombstones.on.delete=false");
    read("c.properties", tables_file(&without)).await.has(&[("delete.tombstone.handling.mode", "drop")]);
}

#[tokio::test]
async fn a_chain_keeps_its_order_and_is_refused_by_name_where_pillion_would_differ() {
    let transforms = format!(
        "{FLATTEN} transforms.hide.type=org.apache.kafka.connect.transforms.ReplaceField$Value \
         transforms.hide.blacklist=email transforms.hide.predicate=p transforms.hide.negate=true \
         transforms.route.type=org.apache.kafka.connect.transforms.RegexRouter \
         transforms.route.regex=(.*) transforms.route.replacement=db_$1 transforms.route.regexp=misspelt \
         predicates=p predicates.p.type=org.apache.kafka.connect.transforms.predicates.TopicNameMatches \
         predicates.p.pattern=a.*"
    );
    let with = async |lines: &str| read("c.properties", tables_file(&format!("{transforms} {lines}"))).await;
    let chain = json!([
        {"regex": "(.*)", "replacement": "db_$1", "type": "RegexRouter"},
        {"type": "ExtractNewRecordState"},
        {"exclude": "email", "negate": "true", "topics": "a.*", "type": "ReplaceField$Value"},
    ]);
    let accepted = with("transforms=route,flat,hide").await;
    accepted.has(&[("flatten", "true"), ("transform.chain", &chain.to_string())]);
    assert!(accepted.stderr.contains("transforms.route.regexp is ignored"), "{}", accepted.stderr);
    assert!(!accepted.stderr.contains("predicates"), "{}", accepted.stderr);
    with("transforms=hide transforms.hide.blacklist=before,source").await.has(&[]);
    for (lines, words) in [
        ("transforms=hide,flat", "list hide after flat"),
        ("transforms=hide", "hides no column"),
        ("transforms=route transforms.route.replacement=$2", "transforms.route.replacement: expected"),
        ("transforms=route transforms.route.regex=", "transforms.route.regex: expected"),
        ("transforms=flat,hide predicates.p.pattern=(?!a).*", "predicates.p.pattern: expected"),
        ("transforms=flat,hide transforms.hide.negate=maybe", "transforms.hide.negate: expected"),
        ("transforms=flat,hide transforms.hide.renames=a", "transforms.hide.renames: expected"),
        ("transforms=flat,hide predicates.p.type=a.HasHeaderKey", "transforms.hide.predicate: "),
    ] {
        with(lines).await.is_refused_with(words);
    }
}

#[tokio::test]
async fn comments_are_ignored_and_keys_that_debezium_ignores_get_a_warning() {
    let mut config = as_json(&tables_file(&format!("colum.mask.hash.v2.MD5.with.salt.{SECRET}=a future.key={SECRET}")));
    (config["//"], config["_comment"], config["#1"]) = (json!("two\nlines"), json!({"a": 1}), json!("${env:UNSET}"));
    let outcome = read("c.json", json!({"Comment": "outside", "name": "shop", "config": config}).to_string()).await;
    outcome.has(&[("topic.prefix", "shop")]);
    assert_eq!(outcome.stderr.matches("has no such key").count(), 2, "{}", outcome.stderr);
    assert!(outcome.stderr.contains("future.key is ignored") && !outcome.stderr.contains("omment"));
    connector_with("//=note future.key=1").await.has(&[("route.by.field", "kind")]);
}

#[tokio::test]
async fn a_line_that_a_stray_backslash_joins_to_a_value_is_refused_without_its_secret() {
    let mask = format!("column.mask.hash.v2.SHA-256.with.salt.{SECRET}=public.events.email");
    for swallowed in [mask, format!("value.converter.basic.auth.user.info=me:{SECRET}")] {
        for line in ["column.exclude.list=a", "tasks.max=1", "transforms=flat"] {
            let outcome = read("c.properties", tables_file(&format!("{line}\\ {swallowed}"))).await;
            outcome.is_refused_with("ends with a backslash");
        }
    }
}

#[tokio::test]
async fn no_message_contains_the_salt_of_a_mask() {
    let key = format!("column.mask.hash.v2.SHA-256.with.salt.{SECRET}");
    let variable = format!("PILLION_COLUMN_MASK_HASH_V2_MD5_WITH_SALT_{SECRET}");
    let tables = "capture = 'tables'\ntable.include.list = 't'\n";
    let assignment = format!("connector.a.{key}=t.c");
    let flags = ["--set", &assignment, "--set", "connector.a.topic.prefix=a"];
    let accepted = read_with("a.toml", tables, &flags, &[(&variable, "t.d")]).await;
    accepted.has(&[("connector.a.column.mask.hash.v2.SHA-256.with.salt.********", "t.c")]);
    for (name, content) in [
        ("outbox.toml", format!("{key} = 't.c'")),
        ("pattern.toml", format!("{tables}{key} = '('")),
        ("algorithm.toml", format!("{tables}{} = 't.c'", key.replace("SHA", "SHH"))),
        ("misspelt.toml", format!("{tables}{} = 't.c'", key.replace("column", "colum"))),
        ("twice.toml", format!("{tables}{key} = 't.c'\n{key} = 't.d'")),
        ("outbox.properties", format!("{CONNECTOR}{key}=t.c")),
        ("unset.properties", tables_file(&format!("{key}=${{env:SHOP_UNSET}}"))),
        ("comma.json", format!(r#"{{"{key}": "t.c",}}"#)),
    ] {
        // `read` checks the output for the secret.
        assert!(read(name, content).await.settings.is_none(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_continues_from_debeziums_slot_with_its_file() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let table = "CREATE TABLE events (id serial, kind text, aggregateid text, payload jsonb, tracingspancontext text);
                 CREATE PUBLICATION dbz_publication FOR ALL TABLES;
                 INSERT INTO events (kind, aggregateid) VALUES ('order', 'published by Debezium')";
    client.batch_execute(table).await?;
    client.batch_execute("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')").await?;
    // Expanded, the first payload would have more than 100 MB.
    let rows = r#"INSERT INTO events (kind, aggregateid, payload)
                  SELECT 'order', 'wide', jsonb_agg(jsonb_build_object('sku' || n, 1)) FROM generate_series(1, 3000) n;
                  INSERT INTO events VALUES (7, 'order', '42', '{"total": 12.50, "note": null}', 'baggage=tenant=7')"#;
    client.batch_execute(rows).await?;

    let broker = Cluster::start(&Kind::first()?).await?;
    let mut config = as_json(CONNECTOR);
    config["transforms.route.table.expand.json.payload"] = json!(true);
    config["producer.override.bootstrap.servers"] = json!(broker.address());
    let file = tempfile::NamedTempFile::with_suffix(".json")?;
    std::fs::write(file.path(), json!({"name": "shop", "config": config}).to_string())?;
    let connector = Pillion::new("cdc --adopt-slot").set([
        "on.error=dead-letter",
        "ui.listen=127.0.0.1:0",
        "key.converter=plain",
        "value.converter=plain",
    ]);
    let mut connector = connector.args(["--postgres", &postgres.url(), "--config"]).arg(file.path()).spawn()?;

    let first_of = async |topic: &str| {
        let reader = group_member(&broker.address(), topic, &[topic])?;
        let records = read_until(&reader, |records| !records.is_empty()).await.with_context(|| connector.log())?;
        anyhow::Ok(records[0].clone())
    };
    let (event, dead_letter) = tokio::try_join!(first_of("outbox.event.order"), first_of("outbox.dead-letter"))?;
    assert_eq!((event.key.as_deref(), event.value.as_deref()), (Some("42"), Some(r#"{"total":12.5}"#)));
    assert_eq!(event.headers, [("baggage", "tenant=7"), ("id", "7")].map(|(key, value)| (key.into(), value.into())));
    let reason = dead_letter.header("pillion.dead-letter.reason").unwrap_or_default();
    ensure!(reason.contains("the expansion needs more than 16777216 bytes"), "{reason}");
    connector.terminate().await
}
