//! A staging deployment starts from dumps of production, and leaves production alone.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::connect;
use pillion_test_kit::{Pillion, Running, succeed, tool, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use tokio_postgres::Client;

use super::{INSERT, Project, SERVICES, TEN_SLOTS, printed_command, until_healthy, until_problems};
use crate::scene::{files, until};

const FROM_DUMP: &str = "setup --from-dump --yes";
/// The test kit finds the local credential through this flag.
const RUN: &str = "run --data-dir staging-data";
const FOREIGN: &str = "belong to another pillion deployment";
const EFFECTS: &str = "CREATE TABLE effects (place serial, key text, number integer)";
/// A worker's transaction.
const HANDLE: &str =
    "INSERT INTO effects (key, number) SELECT key, payload::integer FROM pillion.received_events_take()";
const KEYS: u32 = 3;

/// The two services of one deployment, with their own roles.
struct Services {
    port: u16,
    suffix: &'static str,
}

/// A deployment with production's file, and its own variables.
struct Staging<'a> {
    project: &'a Project,
    server: &'a Server,
    services: Services,
    slot_names: Vec<(String, String)>,
}

impl Services {
    fn url(&self, name: &str) -> String {
        format!("postgresql://{name}@127.0.0.1:{}/{name}{}", self.port, self.suffix)
    }

    async fn connect(&self, name: &str) -> Result<Client> {
        connect(&self.url(name)).await
    }

    async fn execute(&self, name: &str, statements: &str) -> Result<()> {
        Ok(self.connect(name).await?.batch_execute(statements).await?)
    }

    /// Orders sends one event for each number.
    async fn send(&self, numbers: RangeInclusive<u32>) -> Result<()> {
        let (first, last) = numbers.into_inner();
        let rows = format!("SELECT 'order', n % {KEYS}, 'Placed', to_jsonb(n) FROM generate_series({first}, {last}) n");
        self.execute("orders", &format!("{INSERT} {rows}")).await
    }

    /// Lets payments handle events until it has handled this number and none is waiting.
    async fn handle_until(&self, number: u32) -> Result<()> {
        let payments = self.connect("payments").await?;
        let is_done = format!(
            "SELECT EXISTS (SELECT FROM effects WHERE number = {number}) AND NOT EXISTS (TABLE pillion.received_events)"
        );
        wait_for("the event's effect", || async {
            while payments.execute(HANDLE, &[]).await? > 0 {}
            Ok(payments.query_one(&is_done, &[]).await?.get::<_, bool>(0).then_some(()))
        })
        .await
    }

    /// Requires that payments has handled exactly these numbers, each key's in this order.
    async fn assert_effects(&self, numbers: impl IntoIterator<Item = u32>) -> Result<()> {
        let (mut found, mut expected) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for row in self.connect("payments").await?.query("SELECT key, number FROM effects ORDER BY place", &[]).await? {
            found.entry(row.get::<_, String>(0)).or_default().push(row.get::<_, i32>(1).cast_unsigned());
        }
        for number in numbers {
            expected.entry((number % KEYS).to_string()).or_default().push(number);
        }
        assert_eq!(found, expected);
        Ok(())
    }

    async fn until_waiting(&self, number: u32) -> Result<()> {
        let query = format!("SELECT EXISTS (SELECT FROM pillion.received_events WHERE payload = '{number}')");
        until(&self.connect("payments").await?, &query).await
    }
}

impl Project {
    /// A running production whose payments service has handled the events 1 to 10.
    async fn in_production(settings: &str) -> Result<(Self, Running)> {
        let project = Self::hosted(settings).await?;
        project.services().execute("payments", EFFECTS).await?;
        let running = project.run().await?;
        project.services().send(1..=10).await?;
        project.services().handle_until(10).await?;
        project.command("backup now").succeed().await?;
        Ok((project, running))
    }

    fn services(&self) -> Services {
        Services { port: self.postgres.port(), suffix: "" }
    }

    /// Everything of production that a mistaken command could change, while its pillion is stopped.
    async fn state(&self) -> Result<String> {
        let query = "SELECT concat((SELECT json_agg(o) FROM pillion.received_events_owner o),
            (SELECT json_agg(o) FROM pillion.received_events_offsets o),
            (SELECT json_agg(s ORDER BY s) FROM (SELECT slot_name, database, confirmed_flush_lsn FROM pg_replication_slots) s))";
        let tables: String = self.payments().await?.query_one(query, &[]).await?.get(0);
        Ok(format!("{tables} {:?} {:?}", files(&self.path("pillion-data")), self.destination()?))
    }
}

impl<'a> Staging<'a> {
    fn new(project: &'a Project, server: &'a Server) -> Result<Self> {
        fs::create_dir_all(project.path("staging-store"))?;
        let services = Services { port: server.port(), suffix: "_staging" };
        Ok(Self { project, server, services, slot_names: Vec::new() })
    }

    async fn create_empty(&self, name: &str) -> Result<()> {
        let administrator = self.server.connect().await?;
        let is_free =
            format!("SELECT count(*) = 0 FROM pg_replication_slots WHERE active AND database = '{name}_staging'");
        until(&administrator, &is_free).await?;
        administrator.batch_execute(&format!("DROP DATABASE IF EXISTS {name}_staging WITH (FORCE)")).await?;
        administrator.batch_execute(&format!("CREATE DATABASE {name}_staging OWNER {name}")).await?;
        Ok(administrator.batch_execute(&format!("REVOKE CONNECT ON DATABASE {name}_staging FROM PUBLIC")).await?)
    }

    /// Replaces a service's database with a dump of production's as it is now.
    async fn copy(&self, name: &str) -> Result<()> {
        self.create_empty(name).await?;
        let (binaries, file) = (self.server.binaries(), self.project.path(&format!("{name}.dump")));
        let production = self.project.services().url(name);
        succeed(tool(binaries.join("pg_dump")).args(["--format=custom", "--dbname", &production, "--file"]).arg(&file))
            .await?;
        let options = ["--no-owner", "--no-acl", "--exit-on-error", "--dbname", &self.services.url(name)];
        succeed(tool(binaries.join("pg_restore")).args(options).arg(&file)).await.map(drop)
    }

    async fn copy_all(&self) -> Result<()> {
        self.copy("payments").await?;
        self.copy("orders").await
    }

    fn command(&self, line: &str) -> Pillion {
        let url = |name: &str| (format!("{}_DATABASE_URL", name.to_uppercase()), self.services.url(name));
        self.project
            .command(line)
            .envs(SERVICES.map(url))
            .envs([(
                "PILLION_POSTGRES_REPLICATION_URL",
                format!("postgresql://relay@127.0.0.1:{}", self.server.port()),
            )])
            .envs([("BACKUP_URL", "staging-store"), ("PILLION_DATA_DIR", "staging-data")])
            .envs([("PILLION_LISTENERS", "127.0.0.1:0"), ("PILLION_UI_LISTEN", "127.0.0.1:0")])
            .envs(self.slot_names.clone())
    }

    fn with_production_urls(&self, line: &str) -> Pillion {
        let url = |name: &str| (format!("{}_DATABASE_URL", name.to_uppercase()), self.project.services().url(name));
        let relay = format!("postgresql://relay@127.0.0.1:{}", self.project.postgres.port());
        self.command(line).envs(SERVICES.map(url)).envs([("PILLION_POSTGRES_REPLICATION_URL", relay)])
    }

    /// Runs pillion until payments has handled these new events, and requires that it reports no problem.
    async fn run_with(&self, numbers: RangeInclusive<u32>) -> Result<Running> {
        let running = self.command(RUN).start().await?;
        self.services.send(numbers.clone()).await?;
        for number in numbers {
            self.services.handle_until(number).await.with_context(|| running.log())?;
        }
        until_healthy(&running).await?;
        Ok(running)
    }
}

async fn staging_server() -> Result<Server> {
    let server = Server::start_with(&[TEN_SLOTS, "fsync=off"]).await?;
    let roles = "CREATE ROLE relay LOGIN REPLICATION; CREATE ROLE orders LOGIN; CREATE ROLE payments LOGIN";
    server.connect().await?.batch_execute(roles).await?;
    Ok(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_handles_each_event_of_its_dumps_once_and_is_refreshed_beside_production() -> Result<()> {
    let (project, running) = Project::in_production("").await?;
    let production = project.services();
    let mut staging = Staging::new(&project, &project.postgres)?;
    production.execute("orders", "DELETE FROM pillion.outbox WHERE payload::integer <= 4").await?;
    production.send(11..=15).await?;
    production.until_waiting(15).await?;
    staging.copy("payments").await?;
    production.send(16..=20).await?;
    staging.copy("orders").await?;

    let refusal = staging.command(FROM_DUMP).fail().await?;
    let variables = refusal.split_whitespace().filter_map(|word| word.split_once('='));
    staging.slot_names = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    assert!(refusal.contains("ORDERS_SLOT_NAME=pillion_orders_staging_orders"), "{refusal}");
    assert!(staging.command("setup --from-dump").fail().await?.contains("add --yes"));
    assert!(!project.path("staging-data").exists());
    staging.command(FROM_DUMP).succeed().await?;
    let mut first_week = staging.run_with(101..=103).await?;
    staging.services.assert_effects((1..=20).chain(101..=103)).await?;
    staging.command("backup now").succeed().await?;
    assert!(staging.command(FROM_DUMP).fail().await?.contains("a running pillion is connected"));
    first_week.terminate().await?;
    assert!(staging.command(FROM_DUMP).fail().await?.contains("none of its databases has been restored since"));

    // This time, the receiver's dump has events that the sender's lacks.
    staging.copy("orders").await?;
    production.send(21..=25).await?;
    production.handle_until(25).await?;
    staging.copy("payments").await?;
    staging.command(FROM_DUMP).succeed().await?;
    let second_week = staging.run_with(201..=203).await?;
    staging.services.assert_effects((1..=25).chain(201..=203)).await?;
    staging.command("backup now").succeed().await?;
    until_healthy(&second_week).await?;

    production.send(26..=30).await?;
    production.handle_until(30).await?;
    production.assert_effects(1..=30).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_refuses_each_part_of_production_and_changes_nothing() -> Result<()> {
    let (project, running) = Project::in_production("").await?;
    let server = staging_server().await?;
    let staging = Staging::new(&project, &server)?;
    staging.copy_all().await?;
    project.stop(running).await?;
    let with_production_urls = || staging.with_production_urls(FROM_DUMP);

    let before = project.state().await?;
    for (command, expected) in [
        (with_production_urls(), "another deployment delivers events to it"),
        (staging.command(FROM_DUMP).envs([("PILLION_DATA_DIR", "pillion-data")]), "If it has backups, also give"),
        (staging.command(FROM_DUMP).envs([("BACKUP_URL", "store")]), "the backups of another data directory"),
        (project.command(FROM_DUMP), "may be production's"),
    ] {
        let refusal = command.fail().await?;
        assert!(refusal.contains(expected), "{refusal}");
        assert_eq!(project.state().await?, before);
    }

    // After a failover, production has no slots. An earlier release has recorded no deployment either.
    project.drop_slots().await?;
    assert!(with_production_urls().fail().await?.contains("another deployment delivers events to it"));
    for name in SERVICES {
        let forget = "UPDATE pillion.received_events_owner SET cluster_id = NULL, database_id = NULL";
        project.services().execute(name, forget).await?;
    }
    assert!(with_production_urls().fail().await?.contains("pillion has used it"));
    // A service that only sends has no subscription's tables to show it.
    project.services().execute("orders", "DELETE FROM pillion.received_events_owner").await?;
    assert!(with_production_urls().fail().await?.contains("events have been sent, changed or deleted in it"));
    project.execute("DELETE FROM pillion.outbox").await?;
    let has_counted = "SELECT pg_stat_get_tuples_deleted('pillion.outbox'::regclass) > 0";
    until(&project.orders().await?, has_counted).await?;
    let refusal = with_production_urls().fail().await?;
    assert!(refusal.contains("sent, changed or deleted in it") && refusal.contains("use TRUNCATE"), "{refusal}");
    assert!(!project.path("staging-data").exists());

    staging.copy_all().await?;
    staging.command(FROM_DUMP).succeed().await?;
    staging.run_with(101..=103).await?;
    staging.services.assert_effects((1..=10).chain(101..=103)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_with_the_url_of_production_writes_nothing_there_and_cannot_reset_it_while_it_runs() -> Result<()> {
    let (project, running) = Project::in_production("").await?;
    let (production, server) = (project.services(), staging_server().await?);
    let staging = Staging::new(&project, &server)?;
    staging.copy_all().await?;
    staging.command(FROM_DUMP).succeed().await?;
    project.stop(running).await?;
    let refusal = staging.with_production_urls("recover --yes").fail().await?;
    assert!(refusal.contains("may be production's"), "before staging's first run: {refusal}");
    // Production has no position in this topic.
    let refund = format!("{INSERT} VALUES ('refund', '0', 'Placed', '901')");
    staging.services.execute("orders", &refund).await?;
    let mut correct = staging.command(RUN).start().await?;
    staging.services.until_waiting(901).await?;
    correct.terminate().await?;
    // The reset finds the broker through this variable, so it needs a fixed port.
    let port = HeldPort::any()?;
    let mistaken = |line: &str| {
        staging.command(line).envs([
            ("PILLION_SUBSCRIPTION_PAYMENTS_POSTGRES_URL", production.url("payments")),
            ("PILLION_LISTENERS", port.address().to_string()),
        ])
    };

    let before = project.state().await?;
    let refusal = staging.with_production_urls("recover --yes").fail().await?;
    assert!(refusal.contains("may be production's") && refusal.contains("Check the URL"), "{refusal}");
    let mut wrong = mistaken(RUN).start().await?;
    let problems = until_problems(&wrong, |list| list.contains("this very database")).await?;
    assert!(problems.contains("may be wrong") && !problems.contains("--from-dump"), "{problems}");
    let reset = printed_command(&problems, "subscription reset")?;
    let plan = mistaken(&reset.replace(" --execute", "")).succeed().await?;
    assert!(plan.contains("takes the database over"), "{plan}");
    assert_eq!(project.state().await?, before);

    let running = project.run().await?;
    let payments = production.connect("payments").await?;
    until(&payments, "SELECT seen_at > now() - interval '30 seconds' FROM pillion.received_events_owner").await?;
    let refusal = mistaken(&reset).fail().await?;
    assert!(refusal.contains("within the last minute"), "{refusal}");
    production.send(11..=12).await?;
    production.handle_until(12).await?;
    wrong.terminate().await?;
    production.assert_effects(1..=12).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_cannot_recover_or_take_over_the_slots_of_production() -> Result<()> {
    let tables = "[connector.items]\npostgres.url = '${env:ORDERS_DATABASE_URL}'\ncapture = 'tables'\ntable.include.list = 'items'";
    let project = Project::with_owners(tables).await?;
    let (production, server) = (project.services(), staging_server().await?);
    production.execute("orders", "CREATE TABLE items (id integer PRIMARY KEY); INSERT INTO items VALUES (1)").await?;
    project.command("setup --apply --accept wal-limit").succeed().await?;
    let running = project.run().await?;
    until_healthy(&running).await?;
    project.stop(running).await?;

    let staging = Staging::new(&project, &server)?;
    staging.copy_all().await?;
    staging.command(&format!("{FROM_DUMP} --accept wal-limit")).succeed().await?;
    let mut running = staging.command(RUN).start().await?;
    until_healthy(&running).await?;
    running.terminate().await?;

    production.execute("orders", "INSERT INTO items VALUES (2)").await?;
    let before = project.state().await?;
    let [adopting, accepting] = ["--adopt-slot", "--accept-timeline"].map(|flag| format!("{RUN} {flag}"));
    for line in ["recover --connector items --yes", "recover --yes", &adopting, &accepting] {
        let refusal = staging.with_production_urls(line).fail().await?;
        assert!(refusal.contains("may be production's"), "{line}: {refusal}");
        assert_eq!(project.state().await?, before);
    }

    until_healthy(&staging.command(&accepting).start().await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_recovers_a_replaced_database_only_after_its_id_is_added_and_can_still_be_refreshed() -> Result<()> {
    let (project, _running) = Project::in_production("").await?;
    let server = staging_server().await?;
    let staging = Staging::new(&project, &server)?;
    staging.copy_all().await?;
    staging.command(FROM_DUMP).succeed().await?;
    staging.run_with(101..=103).await?.terminate().await?;
    staging.services.send(104..=106).await?;

    // The new database has the address and the name of the old one.
    let administrator = server.connect().await?;
    let has_left = "SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = 'orders_staging'";
    until(&administrator, has_left).await?;
    for statement in [
        "CREATE DATABASE moved OWNER orders TEMPLATE orders_staging",
        "DROP DATABASE orders_staging",
        "ALTER DATABASE moved RENAME TO orders_staging",
    ] {
        administrator.batch_execute(statement).await?;
    }
    let refusal = staging.command("recover --yes").fail().await?;
    assert!(refusal.contains("may be production's"), "{refusal}");
    let id = refusal.split('"').nth(1).context("the refusal names no id")?;
    project.edit("staging-data/pillion-copy.json", r#""databases":["#, &format!(r#""databases":["{id}", "#))?;
    staging.command("recover --yes").succeed().await?;
    let mut running = staging.command(RUN).start().await?;
    staging.services.handle_until(106).await?;
    running.terminate().await?;
    staging.services.assert_effects((1..=10).chain(101..=106)).await?;

    assert!(staging.with_production_urls("recover --yes").fail().await?.contains("may be production's"));
    staging.copy_all().await?;
    staging.command(FROM_DUMP).succeed().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_refuses_empty_databases_and_a_production_that_was_just_restored() -> Result<()> {
    let (project, running) = Project::in_production("").await?;
    let mut staging = Staging::new(&project, &project.postgres)?;
    let slot_name = |name: &str| (format!("PILLION_CONNECTOR_{}_SLOT_NAME", name.to_uppercase()), format!("s_{name}"));
    staging.slot_names = SERVICES.map(slot_name).into();
    for name in SERVICES {
        staging.create_empty(name).await?;
    }
    assert!(staging.command(FROM_DUMP).fail().await?.contains("no database has pillion's tables"));

    staging.copy_all().await?;
    project.stop(running).await?;
    let administrator = project.postgres.connect().await?;
    administrator.batch_execute("DROP DATABASE payments WITH (FORCE)").await?;
    administrator.batch_execute("CREATE DATABASE payments OWNER payments TEMPLATE payments_staging").await?;
    let mistaken = staging.command(FROM_DUMP).envs([("PAYMENTS_DATABASE_URL", project.services().url("payments"))]);
    let refusal = mistaken.fail().await?;
    assert!(refusal.contains("the name of the original") && refusal.contains("another name"), "{refusal}");
    assert!(!project.path("staging-data").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_without_the_command_reports_the_other_deployment_and_the_advice_works_after_a_kill() -> Result<()> {
    let (project, _running) = Project::in_production("").await?;
    let server = staging_server().await?;
    let staging = Staging::new(&project, &server)?;
    staging.copy("payments").await?;
    project.services().send(11..=15).await?;
    staging.copy("orders").await?;
    for name in SERVICES {
        staging.services.execute(name, &format!("GRANT CONNECT ON DATABASE {name}_staging TO relay")).await?;
    }
    let mut early = staging.command(RUN).start().await?;
    let problems = until_problems(&early, |list| list.matches(FOREIGN).count() >= 2).await?;
    assert!(!(problems.clone() + &early.log()).contains("was deleted"), "{problems}");
    early.terminate().await?;
    let advice = printed_command(&problems, "setup --from-dump")? + " --yes";

    // The creation of a slot waits for this transaction.
    let blocker = server.connect().await?;
    blocker.batch_execute("BEGIN; SELECT pg_current_xact_id()").await?;
    let mut interrupted = staging.command(&advice).spawn()?;
    interrupted.log_with("waits for every open transaction").await?;
    interrupted.kill().await?;
    blocker.batch_execute("COMMIT").await?;
    assert!(staging.command(RUN).fail().await?.contains("has not finished"));

    let has_left = "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'pillion'";
    until(&blocker, has_left).await?;
    staging.command(&advice).succeed().await?;
    assert!(staging.command(&advice).fail().await?.contains("already set up"));
    staging.run_with(101..=103).await?;
    staging.services.assert_effects((1..=15).chain(101..=103)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_skips_forgotten_events_and_releases_each_scheduled_one_once() -> Result<()> {
    let (project, _running) = Project::in_production("").await?;
    let (production, server) = (project.services(), staging_server().await?);
    let staging = Staging::new(&project, &server)?;
    // Pruning has kept these rows for longer than the receiver remembers their events.
    production.execute("orders", "UPDATE pillion.outbox SET created_at = created_at - interval '30 days'").await?;
    production.execute("payments", "DELETE FROM pillion.received_events_ids").await?;
    let schedule = "INSERT INTO pillion.scheduled_events (aggregatetype, aggregateid, type, payload, deliver_at)
        VALUES ('order', '2', 'TimedOut', '11', now() + interval '1 day'), ('order', '0', 'TimedOut', '12', now() + interval '1 day')";
    production.execute("orders", schedule).await?;
    production.send(13..=14).await?;
    staging.copy("orders").await?;
    production.execute("orders", "UPDATE pillion.scheduled_events SET deliver_at = now() WHERE payload = '11'").await?;
    production.handle_until(11).await?;
    until(&production.connect("payments").await?, "SELECT seen_at IS NOT NULL FROM pillion.received_events_owner")
        .await?;
    staging.copy("payments").await?;

    staging.command(FROM_DUMP).succeed().await?;
    let _staging = staging.run_with(101..=103).await?;
    staging.services.execute("orders", "UPDATE pillion.scheduled_events SET deliver_at = now()").await?;
    staging.services.handle_until(12).await?;
    staging.services.send(104..=104).await?;
    staging.services.handle_until(104).await?;
    staging.services.assert_effects((1..=10).chain([13, 14, 11, 101, 102, 103, 12, 104])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_gives_a_new_handler_the_events_that_production_had_set_aside() -> Result<()> {
    let (project, _running) = Project::in_production("").await?;
    let (production, server) = (project.services(), staging_server().await?);
    let staging = Staging::new(&project, &server)?;
    production.execute("payments", "SELECT pillion.received_events_request(ARRAY['Paid'])").await?;
    production.send(11..=15).await?;
    let are_set_aside = "SELECT count(*) = 5 FROM pillion.received_events_skipped";
    until(&production.connect("payments").await?, are_set_aside).await?;
    staging.copy_all().await?;

    staging.command(FROM_DUMP).succeed().await?;
    let running = staging.command(RUN).start().await?;
    staging.services.execute("payments", "SELECT pillion.received_events_request(ARRAY['Paid', 'Placed'])").await?;
    staging.services.send(101..=103).await?;
    let payments = staging.services.connect("payments").await?;
    let handle = HANDLE.replace("take()", "take_types(ARRAY['Placed'])");
    let handled = wait_for("the new events' effects", || async {
        payments.execute(&handle, &[]).await?;
        let query = "SELECT count(*) >= 3 FROM effects WHERE number > 100";
        Ok(payments.query_one(query, &[]).await?.get::<_, bool>(0).then_some(()))
    });
    handled.await.with_context(|| running.log())?;
    staging.services.assert_effects((1..=15).chain(101..=103)).await
}
