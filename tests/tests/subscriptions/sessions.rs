//! The statements of `received_events_session`, as a hand-written worker sends them.

use anyhow::Result;
use pillion_test_postgres::PgBouncer;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage, SimpleQueryRow};

use crate::scene::{Scene, words};

const SETUP: &str = "CREATE ROLE tenant SUPERUSER;
    CREATE FUNCTION tenant() RETURNS text LANGUAGE sql AS $$ SELECT current_setting('app.tenant', true) $$;
    INSERT INTO received_events (type, topic, partition, record_offset) SELECT 'Placed', 'orders', 0, generate_series(1, 3)";
const SETTINGS: &str = "SELECT concat_ws('|', current_user, nullif(tenant(), ''), current_setting('work_mem'))";

async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Returns the statements in a transaction that begins with the service's hook.
async fn session(client: &Client, hook: &str) -> Result<SimpleQueryRow> {
    let call = "SELECT take_sql, commit_sql, rollback_sql FROM received_events_session('{Placed}', '{1}', 60, 1)";
    let messages = client.simple_query(&format!("BEGIN; {hook}; {call}; COMMIT")).await?;
    let row = messages.into_iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    Ok(row.unwrap())
}

/// Checks the settings during and after a commit, a rollback, and another commit.
async fn check_attempts(client: &Client, session: &SimpleQueryRow, during: &str, after: &str) -> Result<()> {
    for end in ["commit_sql", "rollback_sql", "commit_sql"] {
        client.batch_execute(session.get("take_sql").unwrap()).await?;
        assert_eq!(words(client, SETTINGS).await?, during);
        client.batch_execute("SET app.tenant = 'handler'; SET work_mem = '9MB'").await?;
        client.batch_execute(session.get(end).unwrap()).await?;
        assert_eq!(words(client, SETTINGS).await?, after, "after {end}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_local_settings_of_a_hook_apply_to_each_attempt_and_reach_no_other_client_of_a_pooler() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(SETUP).await?;
    let pooler = PgBouncer::start(&scene.postgres).await?;
    let client = connect(&pooler.url()).await?;
    let session =
        session(&client, "SET LOCAL ROLE tenant; SET LOCAL app.tenant = 'a; b'; SET LOCAL work_mem = '7MB'").await?;
    assert_eq!(session.get("take_sql").unwrap().matches("; ").count(), 1);
    check_attempts(&client, &session, "tenant|a; b|7MB", "postgres|4MB").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_keeps_the_settings_that_it_had_before_the_take() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(SETUP).await?;
    let session = session(&scene.database, "SET ROLE tenant; SET app.tenant = 'a'; SET work_mem = '7MB'").await?;
    check_attempts(&scene.database, &session, "tenant|a|7MB", "tenant|a|7MB").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handlers_role_leaves_the_session_with_the_role_that_it_had() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&format!("{SETUP}; CREATE ROLE other")).await?;
    for (hook, expected) in [("SET LOCAL ROLE tenant", "postgres"), ("SET ROLE tenant", "tenant")] {
        let session = session(&scene.database, hook).await?;
        let (take, commit) = (session.get("take_sql").unwrap(), session.get("commit_sql").unwrap());
        scene.database.batch_execute(&format!("{take}; SET ROLE other; {commit}")).await?;
        assert_eq!(words(&scene.database, "SELECT current_user::text").await?, expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_has_a_setting_of_the_role() -> Result<()> {
    let scene = Scene::start().await?;
    scene.database.batch_execute(&format!("{SETUP}; ALTER ROLE postgres SET app.tenant = 'secret'")).await?;
    let client = scene.postgres.connect().await?;
    let session = session(&client, "SET work_mem = '7MB'").await?;
    assert!((0..3).all(|column| !session.get(column).unwrap().contains("secret")));
    check_attempts(&client, &session, "postgres|secret|7MB", "postgres|secret|7MB").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_may_read_a_setting_that_is_hidden_from_the_worker() -> Result<()> {
    let scene = Scene::start().await?;
    // PostgreSQL's own modules have no such setting, so this function refuses one as PostgreSQL does for pg_cron's.
    let hidden =
        "CREATE FUNCTION public.current_setting(name text, is_optional boolean) RETURNS text LANGUAGE plpgsql AS $$
        BEGIN
            IF name = 'cron.database_name' THEN RAISE insufficient_privilege; END IF;
            RETURN pg_catalog.current_setting(name, is_optional);
        END $$;
        CREATE FUNCTION jobs() RETURNS text LANGUAGE sql AS $$ SELECT current_setting('cron.database_name') $$";
    scene.database.batch_execute(&format!("{SETUP}; {hidden}")).await?;
    let session = session(&scene.database, "SET search_path = public, pg_catalog; SET app.tenant = 'a'").await?;
    check_attempts(&scene.database, &session, "postgres|a|4MB", "postgres|a|4MB").await
}
