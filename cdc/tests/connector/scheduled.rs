//! Scheduled events: each is cancelled or published once, never early, and never into an outbox that would lose it.

mod obstacles;

use anyhow::Result;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_cdc::setup::Setup;
use pillion_cdc::{Connector, ConnectorConfig, ScheduleStatus, Status};
use pillion_test_postgres::{HeldPort, PgBouncer, Server};
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

use crate::captured_tables::with;
use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{COLUMNS, Running, id, ids, init, insert, start, until, until_true};

/// A database with a running connector.
struct Scene {
    server: Server,
    client: Client,
    recorder: Recorder,
    config: ConnectorConfig,
    running: Running,
}

impl Scene {
    async fn start(sql: &str, options: &[(&str, &str)]) -> Result<Scene> {
        Scene::on(Server::start().await?, sql, options).await
    }

    async fn on(server: Server, sql: &str, options: &[(&str, &str)]) -> Result<Scene> {
        let (client, recorder, config) = (server.connect().await?, Recorder::default(), with(config(&server), options));
        client.batch_execute(sql).await?;
        let running = start(config.clone(), &recorder);
        until_status(&running.status, |status| status.error.is_none() && running.status.snapshot().sessions > 0).await;
        Ok(Scene { server, client, recorder, config, running })
    }

    async fn sql(&self, sql: &str) -> Result<()> {
        Ok(self.client.batch_execute(sql).await?)
    }

    async fn until_published(&self, number: u64) {
        until_status(&self.running.status, |_| ids(&self.recorder).contains(&id(number))).await;
    }
}

fn config(server: &Server) -> ConnectorConfig {
    with(crate::config(server), &[("schedule.table", "scheduled_events"), ("schedule.poll.interval.ms", "20")])
}

/// The statement that schedules the events `first` to `last`. The expression `at` can use their number `n`.
fn schedule(first: u64, last: u64, at: &str) -> String {
    format!(
        "insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
        select lpad(n::text, 32, '0')::uuid, 'order', n, 'TimedOut', {at} from generate_series({first}, {last}) n;"
    )
}

fn due(number: u64) -> String {
    schedule(number, number, "now()")
}

async fn count(client: &Client, rows: &str) -> Result<i64> {
    Ok(client.query_one(&format!("select count(*) from {rows}"), &[]).await?.get(0))
}

/// PostgreSQL streams a commit before other sessions can see it, so a published row may not be counted at once.
async fn until_count(client: &Client, rows: &str, expected: i64) -> Result<()> {
    until_true(client, &format!("select count(*) = {expected} from {rows}")).await
}

async fn until_status(status: &Status, condition: impl Fn(&ScheduleStatus) -> bool) -> ScheduleStatus {
    for _ in 0..6000 {
        if let Some(found) = status.schedule_status().filter(&condition) {
            return found;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("unexpected status: {:?}, {:?}", status.schedule_status(), status.snapshot().last_error);
}

async fn until_blocked(status: &Status, reason: &str) -> String {
    until_status(status, |status| status.error.as_ref().is_some_and(|error| error.contains(reason)))
        .await
        .error
        .unwrap()
}

/// The statement at the end of a message.
fn fix(message: &str) -> &str {
    message.rsplit('`').nth(1).unwrap()
}

#[tokio::test]
async fn events_are_released_in_order_and_never_early_unless_moved_or_cancelled() -> Result<()> {
    for version in [15, 18] {
        let scene = Scene::on(Server::start_version(version, &[]).await?, "", &[]).await?;
        let changes = "delete from scheduled_events where aggregateid = '2';
            update scheduled_events set deliver_at = '9999-01-01' where aggregateid = '3';
            update scheduled_events set payload = to_jsonb(deliver_at),
                tracingspancontext = 'traceparent=00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01'";
        scene.sql(&(schedule(1, 900, "now() + (300 - n) * interval '3 ms'") + changes)).await?;
        scene.until_published(1).await;
        assert_eq!(ids(&scene.recorder), (4..=900).rev().chain([1]).map(id).collect::<Vec<_>>());
        assert!(scene.recorder.events().iter().all(|event| event.trace.is_some()));
        assert_eq!(count(&scene.client, "outbox where created_at < (payload #>> '{}')::timestamptz").await?, 0);
        until_status(&scene.running.status, |now| (now.released, now.waiting) == (898, 1) && now.overdue.is_zero())
            .await;
        assert_says(&scene.config, Check::Tables, Verdict::Passed, "scheduled events can be released").await;
    }
    Ok(())
}

#[tokio::test]
async fn a_locked_row_is_overtaken_and_its_transaction_decides() -> Result<()> {
    let scene = Scene::start("alter database postgres set default_transaction_isolation = serializable", &[]).await?;
    scene.running.stop().await?;
    scene.client.batch_execute(&schedule(1, 3, "now()")).await?;
    let other = scene.server.connect().await?;
    other.batch_execute("begin; delete from scheduled_events where aggregateid = '1'").await?;
    scene.client.batch_execute("begin; delete from scheduled_events where aggregateid = '2'").await?;
    let running = start(config(&scene.server), &scene.recorder);
    until_status(&running.status, |now| now.released == 1 && !now.overdue.is_zero() && now.error.is_none()).await;
    other.batch_execute("commit").await?;
    scene.client.batch_execute("rollback").await?;
    scene.recorder.until_id(&id(2)).await;
    assert_eq!(ids(&scene.recorder), [3, 2].map(id));
    Ok(())
}

#[tokio::test]
async fn a_release_is_undone_if_the_outbox_stops_being_published_while_it_runs() -> Result<()> {
    let to_schema = "alter publication pillion_outbox set tables in schema public;";
    for (before, change) in [
        ("", "alter publication pillion_outbox drop table outbox"),
        ("", "alter publication pillion_outbox set (publish = 'update')"),
        ("", "alter publication pillion_outbox set table outbox where (type = 'Other')"),
        ("", "drop publication pillion_outbox"),
        (to_schema, "alter publication pillion_outbox set tables in schema other"),
    ] {
        let server = Server::start_version(18, &["default_transaction_isolation=serializable"]).await?;
        init(&config(&server)).await?;
        let gate = "create schema other; create table other.gate ();
            create function wait() returns trigger language plpgsql as $$ begin
                while not exists (select from other.gate) loop perform pg_sleep(0.01); end loop; return new; end $$;
            create trigger wait before insert on outbox for each row execute function wait();";
        let scene = Scene::on(server, &format!("{before} {gate}"), &[]).await?;
        scene.sql(&due(1)).await?;
        until_true(&scene.client, "select true from pg_stat_activity where wait_event = 'PgSleep'").await?;
        scene.sql(&format!("{change}; insert into other.gate default values")).await?;
        until_status(&scene.running.status, |now| {
            now.error.is_some() || now.failed + now.released > 0 || scene.running.task.is_finished()
        })
        .await;
        scene.sql("begin; lock scheduled_events, outbox").await?;
        assert_eq!(
            (count(&scene.client, "outbox").await?, count(&scene.client, "scheduled_events").await?),
            (0, 1),
            "{change}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn nothing_is_released_on_a_promoted_server_without_the_slot() -> Result<()> {
    let primary = Server::start().await?;
    let standby = primary.standby("standby", &[]).await?;
    let (old, new) = (primary.connect().await?, standby.connect().await?);
    let hosts = format!("postgresql://postgres@127.0.0.1:{},127.0.0.1:{}/postgres", standby.port(), primary.port());
    let running = start(ConnectorConfig { postgres: hosts.parse()?, ..config(&primary) }, &Recorder::default());
    running.until_streaming().await;
    standby.catch_up_with(&primary).await?;
    standby.promote().await?;
    new.batch_execute(&due(1)).await?;
    // Only the scheduler reconnects. The stream stays on the old server.
    let kill =
        "select pg_terminate_backend(pid) from pg_stat_activity where query ~ '^(SET TRANSACTION|select nspname)'";
    until_true(&old, kill).await?;
    old.batch_execute("create table ends_the_quiet_period ()").await?;
    until_blocked(&running.status, "slot pillion is not being streamed").await;
    assert_eq!(count(&new, "outbox").await?, 0);
    Ok(())
}

#[tokio::test]
async fn the_outbox_assigns_its_own_times_and_ids_under_any_column_names() -> Result<()> {
    for id_type in ["bigserial", "bigint generated always as identity"] {
        let sql = format!(
            r#"alter database postgres set timezone = 'Asia/Tokyo';
            create table outbox (id {id_type}, batch text, "Size's $$ %" text, type text, size jsonb, seq serial,
                created_at timestamp not null default (now() at time zone 'UTC'), check (type <> 'Bad'))"#
        );
        let names = [
            ("route.by.field", "batch"),
            ("table.field.event.key", "Size's $$ %"),
            ("table.field.event.payload", "size"),
        ];
        let scene = Scene::start(&sql, &names).await?;
        scene.sql("insert into scheduled_events values ('order', 'k', 'Good', '7', now()), ('order', 'k', 'Bad', '8', now())").await?;
        let status =
            until_status(&scene.running.status, |now| now.failed == 1 && scene.recorder.events().len() == 1).await;
        assert_eq!((&*status.failures[0].0, scene.recorder.events()[0].value.as_deref()), ("2", Some(&b"7"[..])));
        let recent = "outbox where now() - (created_at at time zone 'UTC') between '0' and '1 hour'";
        until_count(&scene.client, recent, 1).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_connector_does_not_release_the_events_of_another_outbox() -> Result<()> {
    let scene =
        Scene::start("", &[("table.include.list", "first,outbox"), ("schedule.outbox.table", "outbox")]).await?;
    scene.running.stop().await?;
    scene.client.batch_execute(&due(1)).await?;
    let names = [("table.include.list", "second"), ("slot.name", "second"), ("publication.name", "second")];
    let second = start(with(config(&scene.server), &names), &Recorder::default());
    until_blocked(&second.status, "holds events for public.outbox").await;
    let _first = start(with(config(&scene.server), &[("table.include.list", "first,outbox")]), &scene.recorder);
    scene.recorder.until_id(&id(1)).await;
    until_count(&scene.client, "outbox", 1).await?;
    Ok(())
}

#[tokio::test]
async fn a_rejected_row_keeps_its_error_and_holds_up_no_other() -> Result<()> {
    let sql = format!(
        "create table outbox ({COLUMNS}, unique (id) deferrable initially deferred, constraint odd check (aggregateid <> '200'));
        create function filter() returns trigger language plpgsql as $$ begin assert new.aggregateid <> '400', 'not 400';
            if new.aggregateid = '300' then return null; end if; return new; end $$;
        create trigger filter before insert on outbox for each row execute function filter();
        create publication pillion_outbox for table outbox where (aggregateid <> '500') with (publish = 'insert')"
    );
    let scene = Scene::on(Server::start_version(18, &[]).await?, &sql, &[]).await?;
    insert(&scene.client, "outbox", 100).await?;
    scene.sql(&schedule(1, 599, "now()")).await?;
    scene.until_published(599).await;
    assert_eq!(ids(&scene.recorder)[1..], (1..600).filter(|n| n % 100 != 0).map(id).collect::<Vec<_>>());
    let status =
        until_status(&scene.running.status, |now| (now.failed, now.waiting, now.released) == (5, 0, 594)).await;
    for (index, expected) in ["duplicate key", "odd", "discarded", "not 400", "row filter"].iter().enumerate() {
        let (failed, error) = &status.failures[index];
        assert!(*failed == id(100 + 100 * index as u64) && error.contains(expected), "{status:?}");
    }
    assert_says(&scene.config, Check::Tables, Verdict::Warning, "SET error = NULL").await;
    scene.sql("alter table outbox drop constraint odd").await?;
    scene.sql("update scheduled_events set error = null").await?;
    scene.until_published(200).await;
    Ok(())
}

#[tokio::test]
async fn a_problem_with_the_tables_fails_no_row_and_ends_with_its_fix() -> Result<()> {
    let scene = Scene::start("", &[]).await?;
    let cases = [
        (
            "create rule divert as on insert to outbox do instead nothing",
            "rule ON INSERT",
            "drop rule divert on outbox",
        ),
        ("alter table scheduled_events rename to gone", "--scheduled", "alter table gone rename to scheduled_events"),
        ("alter table scheduled_events drop payload", "lacks column payload", ""),
        (
            "alter table scheduled_events alter payload type text",
            "same type",
            "alter table scheduled_events alter payload type json using null",
        ),
        ("comment on table scheduled_events is null", "is not marked", ""),
        ("comment on column scheduled_events.deliver_at is null", "unknown outbox", ""),
    ];
    for (number, (change, reason, repair)) in (1..).zip(cases) {
        scene.sql(&(due(number) + change)).await?;
        let message = until_blocked(&scene.running.status, reason).await;
        assert_says(&scene.config, Check::Tables, Verdict::Failed, reason).await;
        scene.sql(if repair.is_empty() { fix(&message) } else { repair }).await?;
        scene.until_published(number).await;
    }
    let added =
        "alter table scheduled_events add note text default 'kept', add extra int; alter table outbox add note text;
        drop index scheduled_events_deliver_at_seq_idx;";
    scene.sql(&format!("{added} {}", due(9))).await?;
    until_true(&scene.client, "select true from outbox where note = 'kept'").await?;
    assert_says(&scene.config, Check::Tables, Verdict::Warning, "column extra").await;
    assert_says(&scene.config, Check::Tables, Verdict::Warning, "(deliver_at, seq)").await;
    Ok(())
}

#[tokio::test]
async fn events_wait_for_a_missing_partition() -> Result<()> {
    let by_time =
        Scene::start(&format!("create table outbox ({COLUMNS}) partition by range (created_at)"), &[]).await?;
    by_time.sql(&schedule(1, 2, "now()")).await?;
    until_status(&by_time.running.status, |now| now.failed == 2).await;
    assert_says(&by_time.config, Check::Tables, Verdict::Failed, "Create the partition").await;
    let sql = format!(
        "create table outbox ({COLUMNS}) partition by list (lower(aggregateid));
        create table two partition of outbox for values in ('2')"
    );
    let by_key = Scene::start(&sql, &[]).await?;
    by_key.sql(&schedule(1, 2, "now()")).await?;
    by_key.until_published(2).await;
    for (scene, order) in [(by_time, [1, 2]), (by_key, [2, 1])] {
        scene.sql("create table rest partition of outbox default").await?;
        scene.until_published(order[1]).await;
        assert_eq!(ids(&scene.recorder), order.map(id));
    }
    Ok(())
}

#[tokio::test]
async fn the_role_of_init_can_release_and_a_missing_privilege_is_named() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let (client, admin) = (server.connect().await?, config(&server));
    client.batch_execute(&format!("create table outbox ({COLUMNS}, number serial)")).await?;
    crate::set_up(&admin, &Setup { role: Some("relay".into()), ..Setup::default() }).await?;
    client.batch_execute(&format!("revoke select on outbox from relay; {}", due(0))).await?;
    let postgres = server.url().replace("postgres@", "relay@").parse()?;
    let running = start(ConnectorConfig { postgres, auto_init: false, ..admin }, &recorder);
    recorder.until_id(&id(0)).await;
    let cases = [
        ("revoke insert on outbox from relay", "GRANT INSERT"),
        ("revoke update on scheduled_events from relay", "GRANT SELECT, UPDATE"),
        ("revoke usage on outbox_number_seq from relay", "ON SEQUENCE"),
        ("alter table scheduled_events enable row level security", "BYPASSRLS"),
    ];
    for (number, (change, reason)) in (1..).zip(cases) {
        client.batch_execute(&format!("lock scheduled_events; {} {change}", due(number))).await?;
        client.batch_execute(fix(&until_blocked(&running.status, reason).await)).await?;
        recorder.until_id(&id(number)).await;
    }
    Ok(())
}

#[tokio::test]
async fn polling_through_pgbouncer_publishes_events_that_were_overdue_at_its_first_start() -> Result<()> {
    let (server, recorder) = (Server::start().await?, Recorder::default());
    let (client, pooler) = (server.connect().await?, PgBouncer::start(&server).await?);
    let config = ConnectorConfig { postgres: pooler.url().parse()?, ..config(&server) };
    let config = with(config, &[("source.mode", "polling"), ("poll.interval.ms", "10")]);
    client.batch_execute(&format!("create table outbox ({COLUMNS}, check (aggregateid <> '50'))")).await?;
    crate::create_schedule(&config).await?;
    client.batch_execute(&schedule(1, 200, "now() + (n - 100) * interval '10 ms'")).await?;
    let running = start(config.clone(), &recorder);
    recorder.until_id(&id(200)).await;
    running.stop().await?;
    client.batch_execute(&due(201)).await?;
    let _running = start(config, &recorder);
    recorder.until_id(&id(201)).await;
    assert_eq!(ids(&recorder), (1..=201).filter(|n| *n != 50).map(id).collect::<Vec<_>>());
    Ok(())
}

#[tokio::test]
async fn overdue_events_are_reported_while_the_connector_waits_or_is_paused() -> Result<()> {
    let (server, no_broker) = (Server::start().await?, HeldPort::any()?);
    let config = ConnectorConfig { bootstrap_servers: vec![no_broker.address().to_string()], ..config(&server) };
    let config = Connector::new(config);
    let (client, status, cancelled) = (server.connect().await?, config.status.clone(), CancellationToken::new());
    let task = tokio::spawn(config.run_on_thread(cancelled.clone()));
    for (number, reason) in [(1, "waiting for the broker"), (2, "paused")] {
        until_blocked(&status, reason).await;
        client.batch_execute(&schedule(number, number, "now() - n * interval '1 hour'")).await?;
        until_status(&status, |now| now.waiting == number && now.overdue.as_secs() / 3600 == number).await;
        status.suspend();
    }
    assert_eq!(count(&client, "outbox").await?, 0);
    cancelled.cancel();
    Ok(task.await??)
}

#[tokio::test]
async fn no_pattern_selects_a_table_of_pillion() -> Result<()> {
    let own = |name: &str| {
        format!(
            "create table {name} ({COLUMNS}, primary key (id)); comment on table {name} is 'pillion: subscription, format 1';"
        )
    };
    for capture in ["outbox", "tables"] {
        let (server, recorder) = (Server::start().await?, Recorder::default());
        let client = server.connect().await?;
        let sql =
            format!("create table events ({COLUMNS}, primary key (id)); create publication everything for all tables;");
        client.batch_execute(&(sql + &own("earlier"))).await?;
        let options = [("capture", capture), ("table.include.list", r"public\..*"), ("publication.name", "everything")];
        let running = start(with(crate::config(&server), &options), &recorder);
        running.until_streaming().await;
        client.batch_execute(&format!("begin; {}", own("later"))).await?;
        for (table, number) in [("earlier", 1), ("later", 1), ("events", 2)] {
            insert(&client, table, number).await?;
        }
        client.batch_execute("drop table earlier; commit").await?;
        let has = |number| format!("{:?}", recorder.events()).contains(&id(number));
        until("the ordinary table's row", || has(2)).await;
        assert!(!has(1), "{capture}");
    }
    Ok(())
}

#[tokio::test]
async fn a_million_waiting_events_are_not_read_though_the_statistics_are_stale() -> Result<()> {
    let (server, recorder) = (Server::start_with(&["autovacuum=off"]).await?, Recorder::default());
    let (client, config) = (server.connect().await?, config(&server));
    client.batch_execute(&format!("create table outbox ({COLUMNS})")).await?;
    crate::create_schedule(&config).await?;
    // The statistics say that every row is due. The rest only shortens the load.
    let load =
        "analyze scheduled_events; alter table scheduled_events set unlogged, drop constraint scheduled_events_pkey;
        alter table scheduled_events alter id drop not null; drop index scheduled_events_aggregateid_idx;
        insert into scheduled_events (deliver_at) select now() + '1 day' from generate_series(1, 1000000)";
    client.batch_execute(&(schedule(1, 2000, "now()") + load)).await?;
    drop(client);
    let old = server.connect().await?;
    old.batch_execute("begin isolation level repeatable read; select 1").await?;
    let running = start(config, &recorder);
    until_status(&running.status, |now| now.released == 2000 && now.waiting > 900_000).await;
    running.stop().await?;
    let (client, statistics) = (server.connect().await?, "pg_stat_user_tables where relname = 'scheduled_events'");
    until_true(&client, &format!("select n_tup_del = 2000 from {statistics}")).await?;
    assert_eq!(count(&client, &format!("{statistics} and seq_tup_read + idx_tup_fetch < 200000")).await?, 1);
    assert_eq!(count(&client, "pg_stat_user_indexes where idx_tup_read >= 1000000").await?, 0);
    Ok(())
}
