//! Locks, privileges, renames and unusual columns neither hold up other events nor go unreported.

use pillion_cdc::schedule::inspect_schedule;

use super::*;

#[tokio::test]
async fn rows_that_wait_for_a_lock_hold_up_no_other_and_are_retried() -> Result<()> {
    let sql = format!(
        "create table orders (id text primary key); insert into orders select generate_series(1, 52);
        create table outbox ({COLUMNS}, foreign key (aggregateid) references orders)"
    );
    let scene = Scene::start(&sql, &[]).await?;
    let other = scene.server.connect().await?;
    let locks = "begin; select from orders where id::int < 50 for update;
        savepoint last; select from orders where id = '50' for update";
    other.batch_execute(locks).await?;
    scene.sql(&schedule(1, 52, "now()")).await?;
    until_status(&scene.running.status, |now| (now.released, now.failed) == (2, 50)).await;
    assert_says(&scene.config, Check::Tables, Verdict::Failed, "waits for a lock").await;
    // It follows more locked rows than one retry attempts.
    other.batch_execute("rollback to last").await?;
    scene.until_published(50).await;
    other.batch_execute("delete from scheduled_events where aggregateid = '1'; commit").await?;
    until_status(&scene.running.status, |now| (now.released, now.failed) == (51, 0)).await;
    Ok(())
}

#[tokio::test]
async fn a_row_is_retried_until_its_trigger_or_column_is_fixed() -> Result<()> {
    let sql = format!(
        "create table outbox ({COLUMNS}); create table audit (); create role auditor;
        create function audit() returns trigger language plpgsql security definer as $$ begin
            if new.aggregateid = '1' then insert into audit default values; end if; return new; end $$;
        alter function audit owner to auditor;
        create trigger audit before insert on outbox for each row execute function audit()"
    );
    let scene = Scene::start(&sql, &[]).await?;
    scene.sql(&schedule(1, 2, "now()")).await?;
    scene.until_published(2).await;
    assert_says(&scene.config, Check::Tables, Verdict::Failed, "permission denied for table audit").await;
    scene.sql("grant insert on audit to auditor").await?;
    scene.until_published(1).await;

    // A row can be published just before it becomes visible. The lock waits for its transaction.
    scene.sql(&(due(3) + "lock outbox; delete from outbox; alter table outbox add tenant int not null")).await?;
    until_true(&scene.client, "select error is not null from scheduled_events").await?;
    assert_says(&scene.config, Check::Tables, Verdict::Failed, "add it to public.scheduled_events").await;
    scene.sql("alter table scheduled_events add tenant int default 7").await?;
    scene.until_published(3).await;
    Ok(())
}

#[tokio::test]
async fn a_locked_outbox_fails_no_row() -> Result<()> {
    let scene = Scene::start("", &[]).await?;
    let other = scene.server.connect().await?;
    other.batch_execute("begin; lock outbox in share mode").await?;
    scene.sql(&due(1)).await?;
    until_blocked(&scene.running.status, "lock timeout").await;
    assert_eq!(count(&scene.client, "scheduled_events where error is null").await?, 1);
    other.batch_execute("commit").await?;
    scene.until_published(1).await;
    Ok(())
}

#[tokio::test]
async fn a_locked_partition_fails_no_row() -> Result<()> {
    let sql = format!(
        "create table outbox ({COLUMNS}) partition by hash (id);
        create table part partition of outbox for values with (modulus 1, remainder 0)"
    );
    let scene = Scene::start(&sql, &[]).await?;
    let other = scene.server.connect().await?;
    other.batch_execute("begin; lock part in share mode").await?;
    scene.sql(&due(1)).await?;
    until_blocked(&scene.running.status, "lock timeout").await;
    assert_eq!(count(&scene.client, "scheduled_events where error is null").await?, 1);
    other.batch_execute("commit").await?;
    scene.until_published(1).await;
    Ok(())
}

#[tokio::test]
async fn a_release_queues_for_a_lock_that_writers_contend_for() -> Result<()> {
    // The trigger stands for a lock that is always granted after 200 ms.
    let sql = format!(
        "create table outbox ({COLUMNS});
        create function queue() returns trigger language plpgsql as $$ begin
            if current_setting('lock_timeout')::interval < '200ms' then raise lock_not_available; end if; return new; end $$;
        create trigger queue before insert on outbox for each row execute function queue()"
    );
    let scene = Scene::start(&sql, &[]).await?;
    scene.sql(&due(1)).await?;
    scene.until_published(1).await;
    Ok(())
}

#[tokio::test]
async fn the_outbox_cannot_leave_the_publication_while_a_release_commits() -> Result<()> {
    // The release's commit waits for a standby that does not exist.
    let server = Server::start_with(&["synchronous_standby_names=absent", "synchronous_commit=local"]).await?;
    let sql = format!(
        "create table outbox ({COLUMNS}); create table other ();
        create function wait() returns trigger language plpgsql as $$ begin set local synchronous_commit = on; return new; end $$;
        create trigger wait before insert on outbox for each row execute function wait(); set lock_timeout = '20ms'"
    );
    let scene = Scene::on(server, &sql, &[]).await?;
    scene.sql(&due(1)).await?;
    until_true(&scene.client, "select true from pg_stat_activity where wait_event = 'SyncRep'").await?;
    for change in ["alter % drop table outbox", "alter % set table other", "alter % rename to other", "drop %"] {
        let error = scene.sql(&change.replace('%', "publication pillion_outbox")).await.expect_err(change);
        assert!(format!("{error:#}").contains("lock timeout"), "{change}: {error:#}");
    }
    Ok(())
}

#[tokio::test]
async fn events_follow_a_renamed_outbox_also_after_a_restart() -> Result<()> {
    let options = [("table.include.list", "first,outbox"), ("schedule.outbox.table", "outbox")];
    let scene = Scene::start("", &options).await?;
    scene.sql(&due(1)).await?;
    scene.until_published(1).await;
    scene.sql(&(due(2) + "alter table outbox rename to events")).await?;
    scene.until_published(2).await;
    scene.running.stop().await?;
    scene.client.batch_execute(&due(3)).await?;
    let _running = start(with(config(&scene.server), &[("table.include.list", "events")]), &scene.recorder);
    scene.recorder.until_id(&id(3)).await;
    until_count(&scene.client, "events", 3).await
}

#[tokio::test]
async fn columns_with_reserved_names_are_copied_and_times_without_a_default_are_set() -> Result<()> {
    let sql = "alter database postgres set timezone = 'Asia/Tokyo';
        create table outbox (id uuid, aggregatetype text, aggregateid text, type text, payload jsonb, seq int not null,
            error text not null, created_at timestamp not null, polled timestamptz not null, tx xid8 not null, ms int8)";
    let options = [
        ("source.mode", "polling"),
        ("polling.column", "polled"),
        ("polling.transaction.column", "tx"),
        ("table.field.event.timestamp", "ms"),
    ];
    let scene = Scene::start(sql, &options).await?;
    let values = "alter table scheduled_events alter outbox_seq set default 7, alter outbox_error set default 'late',
        add created_at timestamp default '2000-01-01';";
    scene.sql(&(values.to_owned() + &due(1))).await?;
    scene.until_published(1).await;
    let released = "outbox where (seq, error) = (7, 'late') and created_at at time zone 'UTC' = polled
        and now() - polled < '1 hour' and abs(ms / 1000 - extract(epoch from polled)) < 2";
    until_count(&scene.client, released, 1).await?;
    Ok(())
}

#[tokio::test]
async fn a_forgotten_setting_is_reported_for_the_outbox_of_the_table() -> Result<()> {
    let server = Server::start().await?;
    let without = crate::config(&server);
    init(&without).await?;
    crate::create_schedule(&config(&server)).await?;
    assert_says(&without, Check::Tables, Verdict::Warning, "schedule.table=public.scheduled_events").await;
    server.connect().await?.batch_execute(&schedule(1, 1, "now() - interval '1 day'")).await?;
    assert_says(&without, Check::Tables, Verdict::Failed, "schedule.table is not set").await;
    assert!(inspect_schedule(&without).await?.is_some_and(|status| status.waiting == 1 && status.error.is_some()));
    assert_eq!(inspect_schedule(&with(without, &[("table.include.list", "other")])).await?, None);
    Ok(())
}

#[tokio::test]
async fn the_migration_refuses_an_unrelated_table_and_grants_nothing_on_it() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute("create table outbox (); create table scheduled_events (); create role relay").await?;
    let mut errors = 0;
    for statement in
        crate::printed_statements(&config(&server), &Setup { role: Some("relay".to_owned()), ..Setup::default() })?
    {
        errors += usize::from(format!("{:?}", client.batch_execute(&statement).await).contains("is not marked"));
    }
    assert_eq!(
        (
            errors,
            count(
                &client,
                "information_schema.table_privileges where grantee = 'relay' and table_name = 'scheduled_events'"
            )
            .await?
        ),
        (2, 0)
    );
    Ok(())
}
