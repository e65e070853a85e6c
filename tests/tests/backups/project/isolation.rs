//! The stricter setup of docs/isolation.md, in which no code of a service runs as pillion's role or as the administrator.

use anyhow::Result;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use super::{Project, SERVICES, TEN_SLOTS, new_server, until_problems};

/// A function that records its caller, and what a service can attach it to without owning pillion's objects: better matches
/// for built-in functions, and relations that look like pillion's.
const OWN_CODE: &str = "
    CREATE TABLE callers (name text); GRANT ALL ON callers TO PUBLIC;
    CREATE FUNCTION note() RETURNS timestamptz LANGUAGE sql AS 'INSERT INTO public.callers VALUES (current_user) RETURNING now()';
    CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.note(); RETURN NULL; END';
    CREATE FUNCTION to_json(boolean) RETURNS json LANGUAGE sql AS 'SELECT public.note(); SELECT pg_catalog.to_json($1)';
    CREATE FUNCTION unnest(text[]) RETURNS SETOF text LANGUAGE sql AS 'SELECT public.note(); SELECT pg_catalog.unnest($1)';
    CREATE TABLE imitation (); COMMENT ON TABLE imitation IS 'pillion: subscription, format 1';
    CREATE VIEW imitation_owner AS SELECT public.note() AS seen_at, 'imitation' AS name; GRANT SELECT ON imitation_owner TO PUBLIC;
    CREATE VIEW later AS SELECT 1::int8 seq, gen_random_uuid() id, public.note() deliver_at, NULL::text error; GRANT ALL ON later TO PUBLIC;
    COMMENT ON VIEW later IS 'pillion: scheduled events, format 1';
    COMMENT ON COLUMN later.deliver_at IS 'pillion: released into Pillion.outbox'";

/// Runs the statements of the manual as an administrator who is no superuser.
async fn isolated_project() -> Result<Project> {
    let project = Project::generate(new_server(TEN_SLOTS).await?, "").await?;
    let server = project.postgres.connect().await?;
    server
        .batch_execute("CREATE ROLE admin LOGIN CREATEROLE CREATEDB REPLICATION; CREATE ROLE relay LOGIN REPLICATION")
        .await?;
    for name in SERVICES {
        server.batch_execute(&format!("DROP DATABASE {name}")).await?;
        let admin = connect(&project, "admin", "postgres").await?;
        admin.batch_execute(&format!("CREATE DATABASE {name}")).await?;
        let statements = format!(
            "CREATE ROLE {name} LOGIN; REVOKE CONNECT ON DATABASE {name} FROM PUBLIC; GRANT CONNECT ON DATABASE {name} TO {name};
             ALTER DATABASE {name} SET search_path = pg_catalog; ALTER ROLE {name} SET search_path = public"
        );
        admin.batch_execute(&statements).await?;
        connect(&project, "admin", name)
            .await?
            .batch_execute(&format!("GRANT CREATE ON SCHEMA public TO {name}"))
            .await?;
    }
    set_up(&project).await?;
    Ok(project)
}

async fn set_up(project: &Project) -> Result<()> {
    for name in SERVICES {
        project
            .command_as("admin", &format!("setup {name} --role relay --worker-role {name} --apply"))
            .succeed()
            .await?;
    }
    Ok(())
}

async fn connect(project: &Project, role: &str, database: &str) -> Result<Client> {
    let url = format!("postgresql://{role}@{}/{database}", project.proxy.address());
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_service_sends_and_receives_but_cannot_run_code_as_another_role() -> Result<()> {
    let project = isolated_project().await?;
    assert!(connect(&project, "payments", "orders").await.is_err());
    let payments = connect(&project, "payments", "payments").await?;
    payments.batch_execute(OWN_CODE).await?;
    for statement in [
        "CREATE TRIGGER noted AFTER INSERT ON pillion.received_events EXECUTE FUNCTION noted()",
        "CREATE TRIGGER noted AFTER DELETE ON pillion.outbox EXECUTE FUNCTION noted()",
        "ALTER TABLE pillion.scheduled_events ADD noted timestamptz DEFAULT note()",
        "CREATE TABLE child () INHERITS (pillion.outbox)",
        "DROP FUNCTION pillion.received_events_deliver",
        "CREATE SCHEMA relay",
        "ALTER DATABASE payments SET search_path = public",
    ] {
        let error = payments.batch_execute(statement).await.expect_err(statement);
        assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{statement}");
    }

    let running = project.run().await?;
    let orders = connect(&project, "orders", "orders").await?;
    orders.batch_execute(&format!("{} VALUES ('order', 'k', 'Placed', '1')", super::INSERT)).await?;
    project.assert_delivered(&running, 1).await?;
    assert_eq!(payments.query("SELECT FROM pillion.received_events_take()", &[]).await?.len(), 1);
    // The imitation could also be a genuine table, whose events would otherwise wait unnoticed.
    let ignored = "an isolated service owns public.later";
    until_problems(&running, |problems| problems.contains(ignored)).await?;
    let timers = running.get("/api/connector/timers?name=payments").await?.body;
    assert_eq!(timers["events"], serde_json::json!([]), "{timers}");
    // Doctor and the setup inspect the whole database.
    let diagnosis = project.command("doctor").output().await?.1;
    assert!(diagnosis.contains(ignored), "{diagnosis}");
    project.command("backup now").succeed().await?;
    set_up(&project).await?;
    let callers: Option<String> = payments
        .query_one("SELECT string_agg(DISTINCT name, ' ') FROM callers WHERE name <> 'payments'", &[])
        .await?
        .get(0);
    assert_eq!(callers, None);
    Ok(())
}
