//! With two logins, no code of a service runs with more rights than that service has.

use anyhow::Result;
use tokio_postgres::Client;

use super::{INSERT, Project, SERVICES, until_healthy, until_problems};

/// A function that records its caller, and better matches for built-in functions and relations that call it.
const SHADOWS: &str = "
    CREATE TABLE callers (name text); GRANT ALL ON callers TO PUBLIC;
    CREATE FUNCTION note() RETURNS timestamptz LANGUAGE plpgsql AS $$ BEGIN
        RAISE WARNING 'own code runs as %', current_user;
        IF NOT current_setting('transaction_read_only')::bool THEN INSERT INTO public.callers VALUES (current_user); END IF;
        RETURN pg_catalog.now();
    END $$;
    CREATE FUNCTION to_json(boolean) RETURNS json LANGUAGE sql AS 'SELECT public.note(); SELECT pg_catalog.to_json($1)';
    CREATE FUNCTION unnest(text[]) RETURNS SETOF text LANGUAGE sql AS 'SELECT public.note(); SELECT pg_catalog.unnest($1)';
    CREATE FUNCTION set_config(text, text, boolean) RETURNS text LANGUAGE sql
        AS 'SELECT public.note(); SELECT pg_catalog.set_config($1, $2, $3)';
    CREATE VIEW pg_replication_slots AS SELECT * FROM pg_catalog.pg_replication_slots WHERE public.note() IS NOT NULL;
    GRANT SELECT ON public.pg_replication_slots TO PUBLIC;
    DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET search_path = public, pg_catalog', current_database()); END $$";

const TRIGGERS: &str = "
    CREATE FUNCTION public.noted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.note(); RETURN NULL; END';
    CREATE TRIGGER noted AFTER INSERT ON pillion.received_events EXECUTE FUNCTION public.noted();
    CREATE TRIGGER noted AFTER INSERT OR DELETE ON pillion.outbox EXECUTE FUNCTION public.noted();
    CREATE TRIGGER noted AFTER INSERT OR UPDATE ON pillion.notes EXECUTE FUNCTION public.noted()";

/// The roles as which a service's code has run, according to the server's log.
fn callers(project: &Project) -> String {
    let log = project.postgres.log();
    let names = log.lines().filter_map(|line| line.split_once("WARNING:  own code runs as ")).map(|(_, name)| name);
    Vec::from_iter(std::collections::BTreeSet::from_iter(names)).join(" ")
}

async fn run_as_owners(project: &Project, statements: &str) -> Result<()> {
    for name in SERVICES {
        project.connect_as(name, name).await?.batch_execute(statements).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_services_code_runs_only_as_that_service() -> Result<()> {
    let project = Project::with_owners("").await?;
    run_as_owners(&project, SHADOWS).await?;
    project.command("setup --apply").succeed().await?;
    run_as_owners(&project, TRIGGERS).await?;
    assert!(project.connect_as("payments", "orders").await.is_err());

    project.stop(project.run_with_history().await?).await?;
    project
        .connect_as("relay", "orders")
        .await?
        .batch_execute("SELECT pg_drop_replication_slot('pillion_orders')")
        .await?;
    let orders = project.connect_as("orders", "orders").await?;
    orders.batch_execute(&format!("{INSERT} VALUES ('order', 'k', 'Placed', '4')")).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 4).await?;
    for line in ["setup --apply", "doctor", "status", "outbox audit", "outbox prune --older-than 1h", "backup now"] {
        project.command(line).succeed().await?;
    }
    // Only this test itself logs in as postgres.
    assert_eq!(callers(&project).replace(" postgres", ""), "orders payments");

    let grants = "SELECT FROM pg_catalog.pg_shdepend WHERE refobjid = 'relay'::regrole AND dbid <> 0";
    assert_eq!(orders.query(grants, &[]).await?.len(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_login_ignores_the_owners_search_path_and_doctor_names_its_risk() -> Result<()> {
    let mut project = Project::with_owners("").await?;
    project.has_two_logins = false;
    run_as_owners(&project, SHADOWS).await?;
    project.setup().succeed().await?;
    project.stop(project.run_with_history().await?).await?;
    assert!(project.command("doctor").output().await?.1.contains("would run as role relay"));
    assert_eq!(callers(&project), "");

    // These are the manual's steps to two logins.
    project.has_two_logins = true;
    let running = project.run().await?;
    assert!(project.command("doctor").output().await?.1.contains("the replication login relay"));
    for name in SERVICES {
        let revoke = "DROP OWNED BY relay; GRANT CONNECT ON DATABASE orders, payments TO relay";
        project.postgres.connect_to(name).await?.batch_execute(revoke).await?;
    }
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    until_healthy(&running).await?;
    let diagnosis = project.command("doctor").succeed().await?;
    assert!(!diagnosis.contains("relay, which") && !diagnosis.contains("the replication login relay"), "{diagnosis}");
    Ok(())
}

async fn emit(client: &Client, number: u32) -> Result<()> {
    let event = format!(
        "json_build_object('id', gen_random_uuid(), 'aggregatetype', 'order', 'aggregateid', 'k', 'type', 'Placed', 'payload', {number})"
    );
    Ok(client.batch_execute(&format!("SELECT pg_logical_emit_message(true, 'outbox', {event}::text)")).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_that_may_only_read_sends_no_event() -> Result<()> {
    let project = Project::hosted("").await?;
    project.execute("CREATE ROLE reports LOGIN; GRANT CONNECT ON DATABASE orders TO reports").await?;
    let running = project.run_with_history().await?;
    emit(&project.connect_as("reports", "orders").await?, 100).await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    until_problems(&running, |list| list.contains("messages-ignored")).await?;

    // Nor can it stop the connector.
    project.stop(running).await?;
    project.send(5..=5).await?;
    project.assert_delivered(&project.run().await?, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_that_has_published_messages_needs_a_choice() -> Result<()> {
    let project = Project::hosted("").await?;
    let with_messages = project.command("run").set(["message.prefix=outbox"]);
    let running = with_messages.clone().start().await?;
    emit(&project.orders().await?, 1).await?;
    project.assert_delivered(&running, 1).await?;
    project.stop(running).await?;

    emit(&project.orders().await?, 2).await?;
    assert!(project.command("run").fail().await?.contains("message.prefix"));
    project.assert_delivered(&with_messages.start().await?, 2).await
}
