//! A project's services: their generated workers, adding one, and several in one database.

use std::fs;

use anyhow::Result;
use pillion_test_kit::postgres::connect;
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use tempfile::TempDir;
use tokio_postgres::Client;

const SEND: &str = "SELECT SCHEMA.emit('order', '42', 'OrderPlaced', '{}')";

/// A project whose services share the database `postgres`, with a role for each.
struct Project {
    folder: TempDir,
    postgres: Server,
    admin: Client,
    port: HeldPort,
}

impl Project {
    async fn new(init: &str) -> Result<Self> {
        let (folder, postgres) = (tempfile::tempdir()?, Server::start().await?);
        let project = Self { folder, admin: postgres.connect().await?, postgres, port: HeldPort::any()? };
        let roles =
            "CREATE ROLE crm LOGIN; CREATE ROLE billing LOGIN; CREATE ROLE mail LOGIN; CREATE ROLE reports LOGIN;
            ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC";
        project.admin.batch_execute(roles).await?;
        project.command("postgres", init).succeed().await?;
        Ok(project)
    }

    fn url(&self, role: &str) -> String {
        format!("postgresql://{role}@127.0.0.1:{}/postgres", self.postgres.port())
    }

    fn command(&self, role: &str, line: &str) -> Pillion {
        // One of the variables reaches the same database by another name.
        let urls = [
            ("DATABASE_URL", self.url(role)),
            ("CRM_DATABASE_URL", self.url(role)),
            ("BILLING_DATABASE_URL", self.url(role).replace("127.0.0.1", "localhost")),
            ("PILLION_LISTENERS", self.port.address().to_string()),
        ];
        let settings = [("PILLION_UI_LISTEN", "none"), ("PILLION_LOG_MIN_FREE_BYTES", "0")];
        Pillion::new(line).current_dir(&self.folder).envs(urls).envs(settings)
    }

    async fn set_up(&self, service: &str) -> Result<String> {
        self.command("postgres", &format!("setup {service} --role relay --worker-role {service} --apply"))
            .succeed()
            .await
    }

    async fn send(&self, service: &str) -> Result<()> {
        let sql = SEND.replace("SCHEMA", &format!("pillion_{service}"));
        Ok(connect(&self.url(service)).await?.batch_execute(&sql).await?)
    }

    async fn until_received(&self, service: &str, expected: i64) -> Result<()> {
        let client = connect(&self.url(service)).await?;
        let query = format!("SELECT count(*) FROM pillion_{service}.received_events");
        let has_all =
            || async { Ok((client.query_one(&query, &[]).await?.get::<_, i64>(0) == expected).then_some(())) };
        wait_for(&format!("{expected} events of {service}"), has_all).await
    }

    /// The schemas in which a role has any privilege.
    async fn schemas_of(&self, role: &str) -> Result<String> {
        let query =
            "SELECT string_agg(DISTINCT nspname, ' ') FROM pg_namespace n JOIN pg_class c ON relnamespace = n.oid
            WHERE nspname LIKE 'pillion%' AND relkind IN ('r', 'S') AND (has_schema_privilege($1, n.oid, 'USAGE')
                OR has_table_privilege($1, c.oid, 'SELECT, INSERT, UPDATE, DELETE'))";
        Ok(self.admin.query_one(query, &[&role]).await?.get(0))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn services_share_a_database_and_each_role_gets_only_its_own_schema() -> Result<()> {
    let project = Project::new("init crm billing --one-database").await?;
    let refusal = project.command("postgres", "setup --worker-role crm --apply").fail().await?;
    assert!(refusal.contains("one role the tables of billing and crm"), "{refusal}");
    let migration = project.command("postgres", "setup crm --only migration --worker-role crm").succeed().await?;
    assert!(migration.contains("pillion_crm") && !migration.contains("pillion_billing"));
    project.command("postgres", "setup --role relay --apply").succeed().await?;
    for service in ["crm", "billing"] {
        project.set_up(service).await?;
        assert_eq!(project.schemas_of(service).await?, format!("pillion_{service}"));
    }

    let mut running = project.command("relay", "run").start().await?;
    project.send("crm").await?;
    project.send("billing").await?;
    project.until_received("crm", 2).await?;
    project.until_received("billing", 2).await?;
    let records = project.command("relay", "consume outbox.event.order --exit-at-end").succeed().await?;
    assert_eq!(records.lines().count(), 2, "{records}");
    let findings = project.command("relay", "doctor").succeed().await?;
    assert!(!findings.contains("outbox-shared"), "{findings}");
    running.terminate().await?;

    for (service, events) in [("mail", "new-events"), ("reports", "history")] {
        let steps = project.command("relay", &format!("add service {service} --receive {events}")).succeed().await?;
        assert!(steps.contains(&format!("pillion setup {service} --apply")), "{steps}");
        project.set_up(service).await?;
    }
    let _running = project.command("relay", "run").start().await?;
    project.until_received("reports", 2).await?;
    let started = "SELECT FROM pillion_mail.received_events_offsets";
    wait_for("mail's start", || async { Ok(project.admin.query(started, &[]).await?.pop()) }).await?;
    project.send("mail").await?;
    project.until_received("reports", 3).await?;
    project.until_received("mail", 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_service_keeps_its_schema_to_itself_when_another_joins_its_database() -> Result<()> {
    let project = Project::new("init").await?;
    project.command("postgres", "add service crm --receive nothing --one-database").succeed().await?;
    let refusal = project.command("postgres", "setup --worker-role crm --apply").fail().await?;
    assert!(refusal.contains("one role the tables of app and crm"), "{refusal}");
    project.command("postgres", "setup --apply").succeed().await?;
    project.set_up("crm").await?;
    assert_eq!(project.schemas_of("crm").await?, "pillion_crm");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_setup_that_gives_an_earlier_project_the_functions_for_sending() -> Result<()> {
    let project = Project::new("init crm --one-database").await?;
    project.set_up("crm").await?;
    project.admin.batch_execute("DROP FUNCTION pillion_crm.emit, pillion_crm.schedule, pillion_crm.cancel").await?;
    let _running = project.command("relay", "run").start().await?;

    let doctor = project.command("relay", "doctor");
    wait_for("the advice", || async { Ok(doctor.output().await?.1.find("`pillion setup crm --apply")) }).await?;
    project.command("postgres", "setup crm --apply").succeed().await?;
    project.send("crm").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_service_leaves_the_others_in_its_database() -> Result<()> {
    let project = Project::new("init crm --one-database").await?;
    let file = project.folder.path().join("pillion.toml");
    let original = fs::read(&file)?;
    project.command("postgres", "add service mail --receive history").succeed().await?;
    project.set_up("crm").await?;
    project.set_up("mail").await?;
    fs::write(&file, original)?;

    let _running = project.command("relay", "run").start().await?;
    project.command("postgres", "remove service mail --yes").succeed().await?;
    let schemas = "SELECT string_agg(nspname, ' ' ORDER BY nspname) FROM pg_namespace WHERE nspname LIKE 'pillion%'";
    assert_eq!(project.admin.query_one(schemas, &[]).await?.get::<_, &str>(0), "pillion_crm");
    project.send("crm").await?;
    project.until_received("crm", 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setup_and_doctor_show_two_connectors_that_publish_one_outbox() -> Result<()> {
    let project = Project::new("init crm billing").await?;
    let file = project.folder.path().join("pillion.toml");
    fs::write(&file, fs::read_to_string(&file)?.replacen("pillion.received_events", "pillion.crm_events", 1))?;
    let expected = "the connectors billing and crm both publish pillion.outbox";

    let (code, _, warnings) = project.command("postgres", "setup --role relay --apply").output().await?;
    assert!(code == 0 && warnings.contains(expected) && warnings.contains("[outbox-shared]"), "{warnings}");
    let _running = project.command("relay", "run").start().await?;
    let (_, findings, _) = project.command("relay", "doctor").output().await?;
    assert!(findings.contains(expected) && findings.contains("[outbox-shared]"), "{findings}");

    let flag = "--set=connector.crm.route.topic.replacement=crm.${routedByValue}";
    let (code, _, warnings) = project.command("postgres", "setup --apply").arg(flag).output().await?;
    assert!(code == 0 && !warnings.contains("[outbox-shared]"), "{warnings}");
    Ok(())
}

#[tokio::test]
async fn adding_a_service_keeps_the_file_and_needs_a_choice_of_events() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (file, run) = (folder.path().join("pillion.toml"), |line| Pillion::new(line).current_dir(&folder));
    assert!(run("add service mail --receive history").fail().await?.contains("pillion init mail"));
    run("init orders").succeed().await?;
    let edited = format!("\u{feff}# Ours.\n{}# The end", fs::read_to_string(&file)?).replace('\n', "\r\n");
    fs::write(&file, &edited)?;

    assert_eq!(run("add service mail").output().await?.0, 2);
    assert!(run("add service orders --receive history").fail().await?.contains("[connector.orders] already"));
    assert_eq!(fs::read_to_string(&file)?, edited);
    run("add service mail --receive new-events").succeed().await?;
    assert!(fs::read_to_string(&file)?.starts_with(&edited));
    let urls =
        ["ORDERS", "MAIL"].map(|name| (format!("{name}_DATABASE_URL"), format!("postgresql://a@localhost/{name}")));
    let settings = run("config").envs(urls).succeed().await?;
    let start = settings.lines().find(|line| line.contains("subscription.mail.auto.offset.reset"));
    assert!(start.is_some_and(|line| line.contains("latest")), "{settings}");
    Ok(())
}

#[tokio::test]
async fn a_generated_worker_replaces_other_contents_only_by_force() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let generate = |flags: &str| Pillion::new(&format!("generate worker node src{flags}")).current_dir(&folder);
    let (code, types) = (folder.path().join("src/worker.mjs"), folder.path().join("src/worker.d.mts"));
    generate("").succeed().await?;
    generate("").succeed().await?;

    fs::write(&types, "// Ours.")?;
    fs::remove_file(&code)?;
    assert!(generate("").fail().await?.contains("--force"));
    assert!(!code.exists() && fs::read_to_string(&types)? == "// Ours.");
    generate(" --force").succeed().await?;
    assert_eq!(fs::read_to_string(&code)?, include_str!("../../../workers/node/worker.mjs"));
    Ok(())
}

#[tokio::test]
async fn a_generated_package_replaces_the_single_file_only_by_force() -> Result<()> {
    for (language, package) in [("python", "events"), ("django", "management/commands/_events")] {
        let folder = tempfile::tempdir()?;
        let generate = |flags: &str| Pillion::new(&format!("generate worker {language}{flags}")).current_dir(&folder);
        let package = folder.path().join(package);
        let module = package.with_extension("py");
        fs::create_dir_all(folder.path().join("management/commands"))?;
        fs::write(&module, "VERSION = 3")?;
        assert!(generate("").fail().await?.contains("--force"));
        assert!(module.exists() && !package.exists());
        generate(" --force").succeed().await?;
        assert!(!module.exists() && package.join("_adapters/psycopg.py").exists());
        generate("").succeed().await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_setup_replaces_an_outdated_function_for_sending_but_not_a_services_own() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let sql = Pillion::new("generate test-tables").succeed().await?;
    let changes = "CREATE OR REPLACE FUNCTION pillion.cancel(aggregate text, key text, event_type text) RETURNS boolean RETURN true;
        DROP FUNCTION pillion.emit; CREATE FUNCTION pillion.emit(own text) RETURNS text RETURN own";
    client.batch_execute(&format!("{sql}{changes}; {sql}")).await?;
    let results =
        "SELECT pillion.cancel('a', '1', 'Late'), pillion.emit('own'), count(*) FROM pg_proc WHERE proname = 'emit'";
    let row = client.query_one(results, &[]).await?;
    assert_eq!((row.get(0), row.get(1), row.get(2)), (false, "own", 1_i64));
    Ok(())
}

#[tokio::test]
async fn the_test_tables_accept_events_without_replication_or_a_superuser() -> Result<()> {
    let postgres = Server::start_with(&["wal_level=replica"]).await?;
    let client = postgres.connect().await?;
    client.batch_execute("CREATE ROLE app; GRANT CREATE ON DATABASE postgres TO app; SET ROLE app").await?;
    let sql = Pillion::new("generate test-tables").succeed().await?;
    client.batch_execute(&format!("{sql}{sql}{}", SEND.replace("SCHEMA", "pillion"))).await?;

    let schedule =
        "SELECT pillion.schedule(t, k, 'Late', NULL, now()) FROM unnest('{a,a,b}'::text[], '{1,2,1}'::text[]) e (t, k)";
    client.batch_execute(schedule).await?;
    let cancel = "SELECT ARRAY[pillion.cancel('a', '1', 'Other'), pillion.cancel('a', '1', 'Late'), pillion.cancel('a', '1', 'Late')]";
    assert_eq!(client.query_one(cancel, &[]).await?.get::<_, Vec<bool>>(0), [false, true, false]);
    let counts = "SELECT ARRAY[(SELECT count(*) FROM pillion.outbox), (SELECT count(*) FROM pillion.scheduled_events)]";
    assert_eq!(client.query_one(counts, &[]).await?.get::<_, Vec<i64>>(0), [1, 2]);
    Ok(())
}
