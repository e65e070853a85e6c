//! Kafka's secured configurations admit the users that they admit in Kafka, or are refused.

use anyhow::{Result, ensure};
use pillion_test_kit::{Pillion, Running};
use tempfile::TempDir;

use super::{Outcome, Run};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const JAAS_VARIABLE: &str = "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=jaas.conf";
const MOUNTED: (&str, &str) = ("KAFKA_MOUNTED_CONF_DIR", ".");
const ONLY_PLAIN: (&str, &str) = ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN");
const VALID: &str = "the configuration is valid\n";

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// A directory with files, and the variables of a container whose only listener is SASL_PLAINTEXT.
struct Container {
    directory: TempDir,
    variables: Vec<(String, String)>,
}

impl Container {
    fn new(files: Pairs<'_>, variables: Pairs<'_>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, content)| std::fs::write(directory.path().join(name), content).unwrap());
        let common = [("PILLION_KAFKA_ENVIRONMENT", "true"), ("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:0")];
        let variables = common.iter().chain(variables).map(|(name, value)| ((*name).into(), (*value).into()));
        Self { directory, variables: variables.collect() }
    }

    fn command(&self, line: &str) -> Pillion {
        Pillion::new(line).env_clear().envs(self.variables.iter().cloned()).current_dir(&self.directory)
    }

    async fn config(&self, flags: &str) -> Outcome {
        let (code, stdout, stderr) = self.command(&format!("config --changed --json {flags}")).output().await.unwrap();
        Outcome { code, stdout, stderr }
    }

    /// The output of `config check`, which must not have the password `hunter2`.
    async fn check(&self, flags: &str) -> String {
        let (_, stdout, _) = self.command(&format!("config check {flags}")).output().await.unwrap();
        assert!(!stdout.contains("hunter2"), "{stdout}");
        stdout
    }

    async fn reports(&self, flags: &str, kind: &str, words: &str) {
        let printed = self.check(flags).await;
        assert!(printed.lines().any(|line| line.starts_with(kind) && line.contains(words)), "{words}: {printed}");
    }

    /// Starts the broker, and tries PLAIN logins that must succeed and others that must fail.
    async fn admits(&self, flags: &str, admitted: Pairs<'_>, refused: Pairs<'_>) -> Result<()> {
        let line = format!("broker --data-dir data --set ui.listen=none --set log.min.free.bytes=0 {flags}");
        let broker = self.command(&line).start().await?;
        for (logins, expected) in [(admitted, true), (refused, false)] {
            for login in logins {
                ensure!(logs_in(&broker, *login).await? == expected, "{login:?}: {}", broker.log());
            }
        }
        Ok(())
    }
}

async fn logs_in(broker: &Running, (user, password): (&str, &str)) -> Result<bool> {
    let list = broker.cli("topic list -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN");
    let (code, _, error) =
        list.envs([("PILLION_SASL_USERNAME", user), ("PILLION_SASL_PASSWORD", password)]).output().await?;
    ensure!(code == 0 || error.to_lowercase().contains("password"), "{error}");
    Ok(code == 0)
}

fn jaas_file(options: &str) -> String {
    format!("KafkaServer {{\n  {PLAIN}\n  {options};\n}};\n")
}

#[tokio::test]
async fn a_jaas_file_has_javas_placeholders_and_comments() -> Result<()> {
    let file = jaas_file("user_a=\"${a}\" password=\"${unused}\" user_b='x${b}'\n/ user_old=\"y\" user_c=\"z\"\n");
    let options = format!("{JAAS_OPTION} -Da=q\"\\");
    let variables = [ONLY_PLAIN, ("KAFKA_OPTS", &options), ("JAVA_TOOL_OPTIONS", "-Da=replaced -Db='1 2'")];
    let refused = [("a", "${a}"), ("a", "replaced"), ("b", "x${b}"), ("old", "y"), ("c", "z")];
    Container::new(&[("jaas.conf", &file)], &variables).admits("", &[("a", "q\"\\"), ("b", "x1 2")], &refused).await
}

#[tokio::test]
async fn a_hash_comment_neither_hides_a_section_nor_leaves_a_user_enabled() -> Result<()> {
    let own = jaas_file("#user_old=\"a\" user_older=\"a\"\nuser_own=\"a\"");
    let file = format!("{}# The clients\nsasl_plaintext.{own}", jaas_file("user_general=\"a\""));
    let container = Container::new(&[("jaas.conf", &file)], &[ONLY_PLAIN, ("KAFKA_OPTS", JAAS_OPTION)]);
    container.admits("", &[("own", "a")], &[("general", "a"), ("older", "a")]).await
}

#[tokio::test]
async fn a_placeholder_is_never_a_password() {
    let file = jaas_file("user_admin=\"hunter2${unset}\"");
    let files = [("jaas.conf", file.as_str())];
    Container::new(&files, &[ONLY_PLAIN, ("KAFKA_OPTS", JAAS_OPTION)]).reports("", "problem", "placeholder").await;
    let scram = ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512");
    assert_eq!(Container::new(&files, &[scram, ("KAFKA_OPTS", JAAS_OPTION)]).check("").await, VALID);
    for password in ["${PASSWORD}", "$(PASSWORD)", "{{password}}", "x${env:PASSWORD}"] {
        let line = format!("{PLAIN} user_admin=\"{password}\";");
        Container::new(&[], &[ONLY_PLAIN, (JAAS_VARIABLE, &line)]).reports("", "problem", "placeholder").await;
        let users = format!("admin={password}");
        Container::new(&[], &[scram, ("PILLION_SASL_SCRAM_USERS", &users)]).reports("", "problem", "placeholder").await;
    }
}

#[tokio::test]
async fn a_password_that_may_be_a_variable_gets_a_warning() {
    for password in ["$ADMIN_PASSWORD", "$password", "${PASSWORD}-hunter2", "hunter2-$(PASSWORD)"] {
        let (line, users) = (format!("{PLAIN} user_admin=\"{password}\";"), format!("admin={password}"));
        let plain = Container::new(&[], &[ONLY_PLAIN, (JAAS_VARIABLE, &line)]);
        plain.reports("", "warning", "user_admin: the password looks like a variable").await;
        let scram = [("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512"), ("PILLION_SASL_SCRAM_USERS", &users)];
        Container::new(&[], &scram).reports("", "warning", "looks like a variable").await;
    }
}

#[tokio::test]
async fn two_protocol_maps_must_agree_only_on_the_listeners_in_use() {
    for (map, kind) in [("S:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "warning"), ("S:PLAINTEXT", "problem")] {
        let variables = [
            ("KAFKA_LISTENERS", "S://127.0.0.1:1"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "S:SASL_PLAINTEXT,UNUSED:SSL"),
            ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", map),
        ];
        Container::new(&[], &variables).reports("", kind, "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP differ").await;
    }
}

#[tokio::test]
async fn variables_have_javas_escapes_and_the_config_providers_of_the_file() -> Result<()> {
    let line = format!("{PLAIN} \\ user_a=\"x\\\\\"y\" \\\n  user_b=\"${{env:B}}\" user_c=z// user_d=\"w\"\\n;");
    let container = Container::new(
        &[("server.properties", "config.providers=env")],
        &[ONLY_PLAIN, (JAAS_VARIABLE, &line), ("B", "from-env")],
    );
    let admitted = [("a", "x\"y"), ("b", "from-env"), ("c", "z")];
    container.admits("--config server.properties", &admitted, &[("b", "${env:B}"), ("d", "w")]).await
}

/// A container with the files of `security init` and an SSL listener.
async fn with_tls(variables: Pairs<'_>) -> Result<Container> {
    let common = [
        ("KAFKA_LISTENERS", "SSL://127.0.0.1:1"),
        ("KAFKA_SSL_KEYSTORE_LOCATION", "certs/broker.pem"),
        ("PILLION_SSL_KEYSTORE_KEY_LOCATION", "certs/broker.key"),
        ("KAFKA_SSL_TRUSTSTORE_LOCATION", "certs/ca.pem"),
        ("KAFKA_SSL_CLIENT_AUTH", "required"),
    ];
    let container = Container::new(&[], &[&common, variables].concat());
    container.command("security init certs").succeed().await?;
    Ok(container)
}

#[tokio::test]
async fn a_mapping_rule_is_unescaped_or_refused() -> Result<()> {
    let (apaches, bitnamis) = ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", "KAFKA_CFG_SSL_PRINCIPAL_MAPPING_RULES");
    for variable in [apaches, bitnamis] {
        let container = with_tls(&[(variable, "RULE:^CN=(\\\\w+)$/$1/,\\\n  DEFAULT")]).await?;
        container.config("").await.has(&[("ssl.principal.mapping.rules", r"RULE:^CN=(\w+)$/$1/,DEFAULT")]);
    }
    for (variable, words) in [
        ((apaches, r"RULE:^CN=(\w+)$/$1/,DEFAULT"), "drops the backslash"),
        ((apaches, "RULE:^CN=(.*)$/$1/,\nDEFAULT"), "several lines"),
        ((bitnamis, r"RULE:^CN=(\\\\w+)$/$1/,DEFAULT"), "versions differ"),
    ] {
        with_tls(&[variable]).await?.reports("", "problem", words).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_value_that_only_works_as_it_is_written_keeps_working_with_a_warning() -> Result<()> {
    let line = format!("{PLAIN} user_a=\"x\\\"y\"\n user_b=\"z\";");
    let container = Container::new(&[], &[ONLY_PLAIN, (JAAS_VARIABLE, &line), ("KAFKA_LOG_DIRS", r"a\b")]);
    container.reports("", "warning", "KAFKA_LOG_DIRS keeps a backslash").await;
    container.reports("", "warning", "several lines").await;
    container.admits("", &[("a", "x\"y"), ("b", "z")], &[]).await
}

#[tokio::test]
async fn bitnamis_users_come_from_the_source_that_its_image_prefers() -> Result<()> {
    let (file, generated) =
        (jaas_file("user_filed=\"f\""), "-Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf");
    let users = [("KAFKA_CLIENT_USERS", "app"), ("KAFKA_CLIENT_PASSWORDS", "p"), MOUNTED];
    let with = |files: Pairs<'_>, more: Pairs<'_>| Container::new(files, &[&users, more].concat());
    let (app, filed) = (("app", "p"), ("filed", "f"));
    with(&[], &[("KAFKA_OPTS", generated)]).admits("", &[app], &[("user", "bitnami")]).await?;
    with(&[("kafka_jaas.conf", &file)], &[]).admits("", &[filed], &[app]).await?;
    with(&[("jaas.conf", &file)], &[("KAFKA_OPTS", JAAS_OPTION)]).admits("", &[app], &[filed]).await?;
    let secret = [("KAFKA_CLIENT_PASSWORDS_FILE", "secret")];
    with(&[("secret", "s\n")], &secret).admits("", &[("app", "s")], &[app]).await?;
    let former = [("KAFKA_BROKER_USER", "old"), ("KAFKA_BROKER_PASSWORD", "o")];
    with(&[], &former).admits("", &[("old", "o")], &[app]).await?;
    Container::new(&[], &[("KAFKA_CLIENT_PASSWORDS", "p")]).admits("", &[("user", "p")], &[]).await
}

#[tokio::test]
async fn certificates_are_found_where_the_images_find_them() -> Result<()> {
    let mounted = [MOUNTED, ("KAFKA_SSL_TRUSTSTORE_LOCATION", "/opt/bitnami/kafka/config/certs/ca.pem")];
    with_tls(&mounted).await?.config("").await.has(&[("ssl.truststore.location", "./certs/ca.pem")]);

    let mut container = with_tls(&[("KAFKA_ADVERTISED_LISTENERS", "SSL://127.0.0.1:1")]).await?;
    let named = container.directory.path().join("certs/broker.pem").display().to_string();
    container.variables.push(("KAFKA_SSL_TRUSTSTORE_FILENAME".into(), named.clone()));
    container.config("").await.has(&[("ssl.truststore.location", &named)]);
    Ok(())
}

#[tokio::test]
async fn a_listener_that_the_image_would_secure_is_not_opened() {
    let open = ("KAFKA_LISTENERS", "");
    for secured in ["listeners=SASL_SSL://:9092", "listener.security.protocol.map=PLAINTEXT:SSL", AUTHORIZER] {
        let container = Container::new(&[("server.properties", secured)], &[open, MOUNTED]);
        container.reports("", "problem", "add --config ./server.properties").await;
    }
    let container = Container::new(&[("server.properties", "num.partitions=2")], &[open, MOUNTED]);
    container.reports("", "warning", "is not read").await;
    let both = Container::new(&[], &[("KAFKA_CFG_LISTENERS", "PLAINTEXT://127.0.0.1:1")]);
    both.reports("", "problem", "KAFKA_LISTENERS secures a listener").await;
}

#[tokio::test]
async fn variables_take_access_away_from_a_file() {
    let file = format!("listeners=A://127.0.0.1:1,QUORUM://127.0.0.1:2\n{AUTHORIZER}\nsuper.users=User:old");
    let variables = [("KAFKA_LISTENERS", ""), ("KAFKA_SUPER_USERS", ""), ("KAFKA_CONTROLLER_LISTENER_NAMES", "QUORUM")];
    let outcome = Container::new(&[("k.properties", &file)], &variables).config("--config k.properties").await;
    outcome.has(&[("listeners", "A://127.0.0.1:1")]);
    assert_eq!(outcome.setting("super.users"), None);
}

#[tokio::test]
async fn a_protection_without_effect_gets_a_warning() -> Result<()> {
    let sasl = [("KAFKA_LISTENERS", "SASL_SSL://127.0.0.1:1"), ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512")];
    let container = with_tls(&sasl).await?;
    container.reports("", "warning", "Set listener.name.sasl_ssl.ssl.client.auth").await;
    assert_eq!(container.check("--set listener.name.sasl_ssl.ssl.client.auth=required").await, VALID);
    for setting in [
        "ssl.principal.mapping.rules=RULE:a/b/",
        "listener.name.sasl_ssl.sasl.jaas.config=hunter2",
        "sasl.oauthbearer.jwks.endpoint.url=file:///keys",
        "listener.name.sasl_ssl.plain.connections.max.reauth.ms=1",
    ] {
        let key = setting.split('=').next().unwrap();
        container.reports(&format!("--set {setting}"), "warning", &format!("{key} has no effect")).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_super_user_that_nobody_can_be_gets_a_warning() {
    let check = async |users: &str| {
        let container = Container::new(&[], &[("KAFKA_LISTENERS", "127.0.0.1:1"), ("PILLION_SUPER_USERS", users)]);
        container.check(&format!("--set {AUTHORIZER}")).await
    };
    for (users, words) in [
        ("user:admin", "start it with User:"),
        ("\"User:admin\"", "without quotes"),
        ("User:a,b", "semicolons"),
        ("User: admin", "spaces"),
        ("User:CN=a, O=b", "subject"),
        ("User:*", "wildcards"),
        ("User:admin # the owner", "comment"),
    ] {
        let printed = check(users).await;
        assert!(printed.contains(words) && printed.ends_with(VALID), "{users}: {printed}");
    }
    assert_eq!(check(r"User:admin; User:CN=a,O=Shop\, Inc.;").await, VALID);
}

#[tokio::test]
async fn the_users_file_takes_nothing_into_a_password_silently() {
    let variables = [("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512"), ("PILLION_SASL_SCRAM_USERS_FILE", "users")];
    for (line, kind, words) in [
        ("b=\"hunter2\"", "warning", "line 2: the quotes"),
        ("b=hunter2 # billing", "warning", "line 2: the comment"),
        ("export b=hunter2", "warning", "line 2: all words"),
        ("b=hunter2\u{200b}", "warning", "line 2: an invisible"),
        ("b=\"\"", "problem", "line 2 has only quotes"),
        ("b= # ask for it", "problem", "line 2 has only quotes or a comment"),
        ("b=x\ra=y", "problem", "line 3 repeats"),
    ] {
        Container::new(&[("users", &format!("a=x\r\n{line}"))], &variables).reports("", kind, words).await;
    }
    let ordinary = "a=x#y\nb=it's two words\n// a=old\n;a=older\n\u{feff}# more\n";
    assert_eq!(Container::new(&[("users", ordinary)], &variables).check("").await, VALID);
}

#[tokio::test]
async fn a_later_file_replaces_only_its_own_keys() -> Result<()> {
    let connector = br#"{"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "topic.prefix": "p",
        "database.hostname": "127.0.0.1", "database.user": "u", "database.dbname": "d"}"#;
    let files: &[(&str, &[u8])] = &[
        ("a.toml", b"num.partitions = 2\nnode.id = 2\nslot.name = 'mine'"),
        ("b.properties", b"node.id=3"),
        ("c.json", connector),
    ];
    let run = Run { files, ..Run::default() };
    let outcome = run.config(&["--config", "b.properties", "--config", "c.json"]).await;
    outcome.has(&[("num.partitions", "2"), ("node.id", "3"), ("slot.name", "mine")]);
    run.config(&["--config", "c.json", "--config", "c.json"]).await.fails_with(&["cannot be combined"]);

    let container =
        Container::new(&[("own.toml", "ssl.keystore.location = 'd/broker.pem'")], &[("KAFKA_LISTENERS", "")]);
    container.command("security init d").succeed().await?;
    let outcome = container.config("--config d/server.properties --config own.toml").await;
    outcome.has(&[("ssl.keystore.location", "d/broker.pem")]);
    Ok(())
}

#[tokio::test]
async fn a_command_warns_when_it_ignores_the_address_in_its_file() -> Result<()> {
    let (broker, directory) = (Pillion::server("broker").start().await?, tempfile::tempdir()?);
    let same = broker.address().replace("127.0.0.1", "localhost");
    for (address, is_ignored) in [("127.0.0.1:1", true), (&same, false)] {
        std::fs::write(directory.path().join("client.properties"), format!("bootstrap.servers={address}"))?;
        let list = broker.cli("topic list --command-config client.properties").current_dir(&directory);
        let (code, _, stderr) = list.output().await?;
        ensure!(
            code == 0 && stderr.contains("bootstrap.servers in client.properties is ignored") == is_ignored,
            stderr
        );
    }
    Ok(())
}
