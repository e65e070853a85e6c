"""The cases that every worker must pass. tests/tests/subscriptions/services/README.md describes the steps of an event."""

import shutil
import signal
import time

from stage import PASSWORD, ROOT, expect, literal, wait_for

CASES = []
EFFECTS = "SELECT name FROM effects ORDER BY name"
WAITING = "SELECT count(*) FROM received_events"
CALLS = "SELECT coalesce(pg_sequence_last_value('calls'), 0)"
BUSY = """SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND state = 'active' AND query ~ '^SELECT (pg_sleep|wait_at_gate)'"""
# A failed event is not retried, so that each effect and each call belongs to its first attempt.
NO_RETRIES = """CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN NEW.retry_at := now() + interval '1 day'; RETURN NEW; END $$;
    CREATE TRIGGER delay BEFORE UPDATE ON received_events FOR EACH ROW WHEN (NEW.attempts > OLD.attempts) EXECUTE FUNCTION delay()"""


def case(applies=lambda _: True, is_set_up=True, is_quick=False):
    """Adds a case for the libraries to which it `applies`. The quick ones run on every push."""

    def add(function):
        function.applies, function.is_set_up, function.is_quick = applies, is_set_up, is_quick
        CASES.append(function)
        return function

    return add


def is_package(library):
    return library.is_package


def step(name, **fields):
    return {"do": name, **fields}


def sql(text):
    return step("sql", text=text)


def insert(name):
    return f"INSERT INTO public.effects (name) VALUES ({literal(name)})"


def effect(name):
    return sql(insert(name))


def observe(expression):
    return sql(f"INSERT INTO public.effects (name) SELECT {expression}")


def inner(*steps):
    return step("inner", steps=steps)


def ignoring_errors(*steps):
    return step("try", steps=steps)


COUNT = sql("SELECT nextval('calls')::int")
FAIL = step("fail")
FAIL_ONCE = step("fail", once=True)
SQL_ERROR = sql("SELECT 1 / 0")
BLOCK = sql("SELECT pg_sleep(3600)::text")


@case(is_quick=True)
def an_inner_transaction_is_a_savepoint(stage):
    stage.deliver(
        ("a", inner(effect("a1")), FAIL_ONCE, effect("a2")),
        ("b", effect("b1"), ignoring_errors(inner(effect("undone"), SQL_ERROR)), effect("b2")),
        ("c", inner(effect("c1"), ignoring_errors(inner(effect("undone"), FAIL)), inner(effect("c2")))),
        ("d", sql("BEGIN"), effect("undone"), sql("ROLLBACK"), sql("begin;"), effect("d1"), sql("commit;"), FAIL_ONCE),
        ("e", effect("e;rollback to"), sql("SELECT CASE WHEN true THEN 1 END /* rollback */ -- abort")),
        ("f", sql("SAVEPOINT own"), effect("undone"), sql("ROLLBACK TO SAVEPOINT own"), effect("f1")),
    )
    stage.start()
    stage.until(f"{WAITING}; {EFFECTS}", "0 a1 a2 b1 b2 c1 c2 d1 e;rollback to f1")


@case(is_quick=True)
def any_other_end_of_the_transaction_fails_without_an_effect(stage):
    texts = ["COMMIT", "rollback", "/* why */ ABORT;", "COMMIT AND CHAIN", "ROLLBACK AND CHAIN", "SELECT 1; END"]
    texts += [f"ROLLBACK; {insert('after')}", f"ROLLBACK; BEGIN; {insert('after')}; COMMIT", "SELECT 1 / 0"]
    if stage.library.is_package:
        texts += [f"/* /* */ ' */ ROLLBACK; {insert('after')} -- '", f"SELECT 1; END; {insert('after')}"]
    ends = [step("commit"), step("rollback"), *map(sql, texts)]
    stage.sql(NO_RETRIES)
    for number, end in enumerate(ends):
        stage.deliver((str(number), COUNT, effect("before"), ignoring_errors(end), ignoring_errors(effect("after"))))
    stage.deliver(("open", COUNT, sql("BEGIN"), effect("unfinished")), ("good", effect("good")))
    stage.start()
    reported = "SELECT count(*) FROM received_events WHERE attempts = 1 AND error !~ 'without a reason'"
    stage.until(f"{reported}; {CALLS}; {EFFECTS}", f"{len(ends) + 1} {len(ends) + 1} good")


@case(is_quick=True)
def a_statement_after_its_attempt_is_refused(stage):
    stage.deliver(("a", step("late", text=insert("late"))), ("a", sql("SELECT wait_at_gate(1)"), effect("next")))
    stage.start()
    stage.until_logged(r"(?m)^(refused|accepted)$")
    stage.sql("SELECT nextval('gate')")
    stage.until(f"{WAITING}; {EFFECTS}", "0 next")
    expect("the late statement", "accepted" in stage.log(), False)


@case(is_quick=True)
def a_session_setting_does_not_reach_the_next_event(stage):
    stage.sql("""CREATE FUNCTION switch_tenant() RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.tenant', 'blue', false) $$;
        CREATE TABLE audited (n int);
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO public.effects (name) VALUES ('audit:' || current_setting('app.tenant')); RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON audited INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit();
        GRANT ALL ON effects, effects_n_seq TO tenant""")
    settings = (
        "concat(current_user, ':', current_setting('search_path') = 'other', ':', current_setting('app.tenant', true))"
    )
    # With the service's pool and no pooler, a package leaves a function's setting on the connection, as that pool does.
    is_reset = stage.is_pooled or not (stage.library.is_package and stage.library.has_pool)
    changes = ["SELECT switch_tenant()" if is_reset else "SET app.tenant = 'blue'", "INSERT INTO audited VALUES (1)"]
    changes += ["SET search_path = other", "SET ROLE tenant"]
    stage.deliver(("a", *map(sql, changes)), ("a", observe(settings)))
    stage.start()
    stage.until(f"{WAITING}; {EFFECTS}", "0 audit:blue service:f:")
    # Through PgBouncer, the service's other clients get the same sessions.
    seen = stage.server.query(stage.database, f"SELECT {settings};" * 6, stage.is_pooled)
    expect("other clients' settings", set(seen.split()), {"service:f:"})


@case()
def no_way_to_change_a_setting_reaches_the_next_event_or_another_client(stage):
    changes = ["SELECT set_config('app.tenant', 'blue', false)", "/* why */ SET SESSION app.tenant TO 'blue'"]
    changes += ["SELECT set_config('app.tenant', lower(name), false) FROM (VALUES ('BLUE')) tenants (name)"]
    changes += ["DO $$ BEGIN EXECUTE 'SET app.tenant = blue'; END $$"]
    tenant = "concat('tenant:', current_setting('app.tenant', true))"
    for change in changes:
        stage.deliver(("a", sql(change), observe(tenant)), ("a", observe(tenant)))
    stage.start()
    stage.until(f"{WAITING}; SELECT name FROM effects ORDER BY n", "0" + " tenant:blue tenant:" * len(changes))
    seen = stage.server.query(stage.database, f"SELECT {tenant};" * 6, stage.is_pooled)
    expect("other clients' settings", set(seen.split()), {"tenant:"})


@case(lambda library: library.is_package and library.has_pool, is_quick=True)
def a_hooks_setting_stays_although_nothing_in_the_database_reads_it(stage):
    tenant = observe("current_setting('app.tenant')")
    changes = ["SET app.tenant = 'other'", "RESET app.tenant", "RESET ALL", "SELECT 1"]
    stage.deliver(*[("a", tenant, sql(change)) for change in changes])
    # In session mode, PgBouncer also hides the server's process id, but keeps each client's settings.
    url = stage.urls()[0].replace("//service:", "//steady:")
    stage.start(DATABASE_URL=url, CONNECT_SQL="SET app.tenant = 'blue'")
    stage.until(f"{WAITING}; {EFFECTS}", "0" + " blue" * len(changes))


@case(lambda library: library.name.startswith("sqlalchemy"), is_quick=True)
def the_local_settings_of_a_hook_apply_to_each_event_and_reach_no_other_client(stage):
    stage.sql("GRANT ALL ON ALL TABLES IN SCHEMA public TO tenant; GRANT ALL ON effects_n_seq TO tenant")
    settings = "concat(current_user, ':', current_setting('app.tenant', true), ':', current_setting('work_mem'))"
    stage.deliver(*[("a", observe(settings))] * 3)
    values = {"role": "tenant", "app.tenant": "blue", "work_mem": "7MB"}
    stage.start(BEGIN_SQL="SELECT " + ", ".join(f"set_config('{name}', '{it}', true)" for name, it in values.items()))
    stage.until(f"{WAITING}; {EFFECTS}", "0" + " tenant:blue:7MB" * 3)
    seen = stage.server.query(stage.database, f"SELECT {settings};" * 6, stage.is_pooled)
    expect("other clients' settings", set(seen.split()), {"service::4MB"})


@case(lambda library: library.name.startswith("sqlalchemy"), is_quick=True)
def the_hooks_of_a_session_run_once_after_the_real_commit(stage):
    stage.sql(NO_RETRIES)
    hook = step("after-commit", text="INSERT INTO effects (name) SELECT 'saw:' || count(*) FROM effects")
    stage.deliver(("a", effect("a1"), hook, inner(effect("a2")), effect("a3")))
    stage.deliver(("a", step("after-commit", text="SELECT 1 / 0")), ("a", hook, inner(effect("undone")), FAIL))
    stage.start()
    stage.until(f"SELECT attempts FROM received_events; {EFFECTS}", "1 a1 a2 a3 saw:3")


@case(lambda library: library.name.startswith("sqlalchemy"))
def an_engine_without_a_pool_needs_no_prepared_statements(stage):
    stage.server.query(stage.database, "SELECT 1", stage.is_pooled)
    stage.deliver(*[(str(key), effect("a"), sql("SELECT pg_sleep(0.02)::text")) for key in range(40)])
    stage.start(NULL_POOL="1", CONCURRENCY=3)
    stage.until(f"{WAITING}; SELECT count(*) FROM effects", "0 40")
    expect("errors in the log", "prepared statement" in stage.log(), False)


@case(is_package, is_quick=True)
def a_handler_cannot_send_in_another_transaction_of_its_database(stage):
    other = f"{stage.database}_other"
    stage.server.create(other, is_set_up=False)
    stage.sql(NO_RETRIES)
    url = stage.urls()[0]
    stage.deliver(("a", step("elsewhere", url=url)), ("b", step("elsewhere", url=url.replace(stage.database, other))))
    stage.start()
    refused = "SELECT key, error ~ 'need the transaction of its event' FROM received_events"
    stage.until(f"{refused}; SELECT count(*) FROM outbox", "a t 0")
    expect("the other database's events", stage.server.query(other, "SELECT type FROM outbox"), "Elsewhere")


@case(is_package, is_quick=True)
def a_typed_handler_gets_exact_values_and_an_invalid_payload_names_its_field(stage):
    stage.sql(NO_RETRIES)
    account = 1970670598291982290
    stage.deliver_payloads(("a", {"to": {"account": account}}), ("b", {"to": {"acount": 1}}), event_type="Typed")
    stage.start(TYPED="1")
    invalid = "SELECT key, error ~ 'the field to.account of the payload' FROM received_events"
    stage.until(f"{invalid}; {EFFECTS}", f"b t {account}:first")

    stage.sql("""INSERT INTO received_events_history (fingerprint, variant, partition, record_offset, redeliveries)
        SELECT received_events_fingerprint(topic, partition, record_offset, id, type),
            received_events_variant(lane, id, payload, record_time), partition, record_offset, 1
        FROM (SELECT id, type, topic, partition, record_offset, lane, record_time, '{"to": {"account": 2}}' AS payload
            FROM received_events) e;
        UPDATE received_events SET retry_at = now(), payload = '{"to": {"account": 2}}'""")
    stage.until(f"{WAITING}; {EFFECTS}", f"0 {account}:first 2:redelivery")


@case(lambda library: library.language in ("python", "django"), is_quick=True)
def a_handlers_exit_is_an_ordinary_failure(stage):
    stage.sql(NO_RETRIES)
    stage.deliver(("a", effect("undone"), step("exit")))
    stage.deliver(("b", effect("undone"), step("exit")), event_type="Batch")
    stage.start()
    stage.until("SELECT count(*) FROM received_events WHERE error ~* 'exit'", "2")
    stage.deliver(("c", effect("next")))
    stage.until(EFFECTS, "next")
    stage.stop()


@case(lambda library: library.language == "node")
def a_handler_that_ends_the_process_gives_it_a_failures_status(stage):
    stage.deliver(("a", step("exit")))
    stage.start()
    expect("the exit code", stage.exit_code(), 1)


@case(lambda library: library.language == "node" and library.has_pool, is_quick=True)
def an_orm_that_ignores_the_workers_pool_is_refused(stage):
    stage.deliver(("a", effect("escaped")))
    stage.start(IGNORES_POOL="1")
    expect("the exit code", stage.exit_code(), 1)
    stage.until_logged("ignores the pool")
    expect("the events and effects", stage.sql(f"{WAITING}; {EFFECTS}"), "1")


@case(is_package)
def a_commit_that_waits_for_a_synchronous_standby_stays_invisible(stage):
    stage.move_to_new_server()
    stage.follow()
    administrator = stage.server.postgres
    for setting in ["synchronous_commit = local", "synchronous_standby_names = 'unreachable'"]:
        administrator.query(f"ALTER SYSTEM SET {setting}")
    administrator.query("SELECT pg_reload_conf()")
    stage.deliver(("a", sql("SET LOCAL synchronous_commit = on"), effect("a")))
    stage.start(TIME_LIMIT=1, CONCURRENCY=2)
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    stage.until(f"{waiting} AND query_start < now() - interval '7 s'; {EFFECTS}", "1")
    stage.stop()
    expect("the commit after a stop", stage.sql(f"{waiting}; {EFFECTS}"), "1")
    administrator.query("ALTER SYSTEM RESET synchronous_standby_names")
    administrator.query("SELECT pg_reload_conf()")
    wait_for("the commit", lambda: stage.sql(f"{WAITING}; {EFFECTS}") == "0 a")


@case()
def a_failure_keeps_its_connection(stage):
    stage.deliver(("first", effect("first")))
    stage.start()
    stage.until(EFFECTS, "first")
    before = stage.address.connection_count
    stage.deliver(*[(str(key), effect("undone"), [FAIL, SQL_ERROR][key % 2]) for key in range(30)])
    stage.until("SELECT count(*) FROM received_events WHERE attempts > 0", "30")
    # The service's pool may still be opening connections of its own.
    expect("few new connections", stage.address.connection_count - before < 10, True)
    expect("the effects", stage.sql(EFFECTS), "first")


@case()
def a_failure_releases_the_sessions_advisory_locks(stage):
    stage.sql(NO_RETRIES)
    stage.deliver(("a", sql("SELECT pg_advisory_lock(1)::text"), SQL_ERROR))
    stage.start()
    stage.until("SELECT attempts FROM received_events", "1")
    expect("whether the lock is free", stage.sql("SELECT pg_try_advisory_xact_lock(1)"), "t")


@case()
def a_handler_stores_the_same_values_as_its_service(stage):
    stage.deliver(("a", step("values")))
    stage.start()
    same = "SELECT count(DISTINCT caller), count(DISTINCT (due_on, due_at, note, details)) FROM stored WHERE stored IS NOT NULL"
    stage.until(f"{WAITING}; {same}", "0 2 1")


@case()
def a_handler_has_the_isolation_level_of_its_database(stage):
    level = observe("current_setting('transaction_isolation')")
    stage.sql(f"ALTER DATABASE {stage.database} SET default_transaction_isolation = serializable")
    stage.deliver(("a", level), ("a", FAIL_ONCE, level))
    stage.start(CONCURRENCY=2)
    expect("the exit code of a worker that cannot support the level", stage.exit_code(), 1)
    stage.until_logged("SERIALIZABLE")
    stage.start()
    stage.until(f"{WAITING}; {EFFECTS}", "0 serializable serializable")


@case()
def concurrent_handlers_lose_no_update_at_repeatable_read(stage):
    stage.sql(f"""ALTER DATABASE {stage.database} SET default_transaction_isolation = 'repeatable read';
        CREATE TABLE accounts AS SELECT n AS id, 0 AS balance FROM generate_series(0, 19) n""")
    credit = "UPDATE accounts SET balance = (SELECT balance FROM accounts WHERE id = {0}) + 1 WHERE id = {0}"
    stage.deliver(*[(str(number % 25), sql(credit.format(number % 20))) for number in range(100)])
    stage.start(CONCURRENCY=4)
    stage.until(f"{WAITING}; SELECT DISTINCT balance FROM accounts", "0 5")


@case(lambda library: library.has_pool)
def a_handler_has_the_settings_of_its_pool(stage):
    # PgBouncer keeps a client's time zone, but no other setting of these.
    connect_sql = "SET TIME ZONE 'Asia/Tokyo'"
    settings = "current_setting('TimeZone') || ':' || current_setting('transaction_isolation')"
    expected, variables = "Asia/Tokyo:read committed", {}
    if not stage.is_pooled:
        stage.sql("""CREATE POLICY own ON effects USING (current_setting('app.p') = 'p');
            CREATE VIEW own AS SELECT current_setting('app.v', true);
            CREATE FUNCTION own() RETURNS text RETURN current_setting('app.f');
            ALTER TABLE stored ALTER note SET DEFAULT current_setting('app.d')""")
        custom = ", ".join(f"set_config('app.{name}', '{name}', false)" for name in "pvfd")
        connect_sql = f"SELECT set_config('TimeZone', 'Asia/Tokyo', false), {custom}"
        settings += " || ':'" + "".join(f" || current_setting('app.{name}')" for name in "pvfd")
        expected, variables = "Asia/Tokyo:repeatable read:pvfd", {"ISOLATION": "REPEATABLE READ"}
    stage.deliver(("a", observe(settings), sql("SET TIME ZONE 'UTC'")), ("a", observe(settings)))
    stage.start(CONNECT_SQL=connect_sql, **variables)
    stage.until(f"{WAITING}; {EFFECTS}", f"0 {expected} {expected}")


@case(lambda library: not library.has_pool)
def no_message_has_the_password(stage):
    url, jdbc = stage.urls()
    wrong_urls = [url.replace(stage.database, "missing"), url.replace(str(stage.address.port), "port")]
    wrong_urls += [url.replace("postgresql://", "postgresql:/ /"), url.replace(PASSWORD, f"{PASSWORD}%zz")]
    wrong_jdbc = [jdbc.replace(stage.database, "missing"), jdbc.replace(str(stage.address.port), "port")]
    wrong_jdbc += [url, f"jdbc:{url}"]
    for wrong_url, wrong_jdbc_url in zip(wrong_urls, wrong_jdbc, strict=True):
        # A library may accept a URL, and then has nothing to report.
        stage.sql("TRUNCATE received_events")
        stage.deliver(("a",))
        length = len(stage.log())
        stage.start(
            DATABASE_URL=wrong_url, JDBC_DATABASE_URL=wrong_jdbc_url, PGHOST="127.0.0.1", PGPORT=stage.address.port
        )
        wait_for("a message", lambda length=length: len(stage.log()) > length or stage.sql(WAITING) == "0", 60)
        time.sleep(0.5)
        stage.worker.kill()
    expect("the password in the log", PASSWORD in stage.log(), False)


@case(lambda library: library.name.startswith("psycopg"))
def the_url_of_sqlalchemy_works(stage):
    stage.deliver(("a", effect("a")))
    stage.start(DATABASE_URL=stage.urls()[0].replace("postgresql:", "postgresql+asyncpg:") + "?ssl=disable")
    stage.until(EFFECTS, "a")


@case()
def it_follows_a_planned_switch(stage):
    stage.deliver(("a", effect("old")))
    stage.start(CONCURRENCY=2)
    stage.until(EFFECTS, "old")
    old = stage.move_to_new_server()
    stage.deliver(("a", effect("new")))
    # No session ends, and the address still leads to the old server when the worker first reconnects.
    old.query(stage.database, f"ALTER DATABASE {stage.database} SET default_transaction_read_only = on")
    stage.until_logged("read-only")
    stage.follow()
    stage.until(EFFECTS, "new")


@case()
def it_leaves_dead_connections_whatever_its_time_limit(stage):
    stage.deliver(("a", BLOCK))
    stage.start(TIME_LIMIT=3600)
    stage.until(BUSY, "1")
    stage.move_to_new_server()
    stage.sql("ALTER TABLE received_events ALTER seq RESTART WITH 100")
    stage.deliver(("a", effect("new")))
    stage.follow()
    stage.address.silence()
    stage.until(EFFECTS, "new", seconds=90)


@case(lambda library: library.name in ("pg", "psycopg-async"))
def heartbeats_continue_beside_handlers_that_block_the_event_loop(stage):
    stage.deliver(*[(str(key), step("block", seconds=0.7)) for key in range(100)])
    stage.start()
    stage.until("SELECT count(*) FROM received_events_workers", "1")
    # Fifty turns of the event loop would handle fifty events.
    stage.until("SELECT requested_at > running_since FROM received_events_workers", "t")
    expect("a heartbeat within 30 events", int(stage.sql(WAITING)) > 70, True)


@case()
def a_handler_can_postpone_its_key(stage):
    stage.deliver(("a", COUNT, effect("undone"), step("later", seconds=3600)), ("a", effect("a2")), ("b", effect("b")))
    stage.start()
    postponed = "SELECT attempts, error IS NULL FROM received_events WHERE retry_at - now() BETWEEN '58 min' AND '1 h'"
    stage.until(f"{postponed}; {EFFECTS}; {CALLS}", "0 t b 1")
    stage.sql("""UPDATE received_events SET retry_at = now(), payload = '{"steps": []}' WHERE retry_at IS NOT NULL""")
    stage.until(f"{WAITING}; {EFFECTS}", "0 a2 b")


@case()
def a_handler_can_pause_its_type(stage):
    stage.deliver(*[(str(key), COUNT, step("later", seconds=3600, wholeType=True)) for key in range(20)])
    stage.start()
    stage.until("SELECT name FROM received_events_types WHERE paused_until > now() + '58 min'", "Run")
    stage.deliver(("other", effect("other")), event_type="Batch")
    stage.until(f"{EFFECTS}; {CALLS}; SELECT max(attempts) FROM received_events", "other 1 0")
    stage.sql("""UPDATE received_events SET payload = '{"steps": []}';
        UPDATE received_events_types SET paused_until = now()""")
    stage.until(WAITING, "0")


@case(is_quick=True)
def a_handler_can_discard_its_event(stage):
    stage.deliver(("a", effect("undone"), step("never", reason="the customer's gone")), ("a", effect("next")))
    stage.start()
    discarded = "SELECT discard->>'key', discard->>'reason' FROM received_events_skipped WHERE is_discarded"
    stage.until(f"{WAITING}; {EFFECTS}; {discarded}", "0 next a the customer's gone")


@case(is_quick=True)
def a_batch_shares_a_transaction_and_keeps_each_keys_order(stage):
    stage.deliver(*[(key, effect(f"{key}{n:02}")) for n in range(20) for key in "abc"], event_type="Batch")
    stage.deliver(("a", effect("a20")))
    stage.deliver(("a", effect("a21")), event_type="Batch")
    stage.start(CONCURRENCY=2)
    stage.until(WAITING, "0")
    expect("each key's order", stage.sql("SELECT name FROM effects ORDER BY left(name, 1), n"), stage.sql(EFFECTS))
    sizes = "SELECT sum(size), max(size), count(*) < 15 FROM (SELECT count(*) size FROM effects GROUP BY transaction) t"
    expect("the batches", stage.sql(sizes), "62 10 t")


@case()
def a_bad_event_holds_up_only_its_key_of_a_batch(stage):
    stage.sql(NO_RETRIES)
    bad = [("a", FAIL), ("a", effect("overtaker")), ("b", step("never", reason="invalid")), ("b", effect("b"))]
    stage.deliver(("a", effect("a")), *bad, *[(key, effect(key)) for key in "cdefg"], event_type="Batch")
    stage.start()
    state = (
        "SELECT key, attempts FROM received_events ORDER BY seq; SELECT discard->>'key' FROM received_events_skipped"
    )
    stage.until(f"{EFFECTS}; {state}", "a b c d e f g a 1 a 0 b")


@case()
def a_given_up_type_needs_no_command(stage):
    stage.sql("SELECT received_events_request('{Removed,Run}')")
    stage.deliver(("a",), event_type="Removed")
    stage.deliver(("a", effect("after")), ("b", effect("other")))
    # The earlier version of the service is still running.
    stage.sql("UPDATE received_events_types SET requested_at = now() + '1 hour' WHERE name = 'Removed'")
    stage.start(GIVEN_UP="Removed")
    stage.until(f"{WAITING}; {EFFECTS}", "2 other")
    stage.sql("UPDATE received_events_types SET requested_at = now() - interval '20 s' WHERE name = 'Removed'")
    stage.until(f"{WAITING}; {EFFECTS}", "0 after other")
    expect("advice about the type", "subscription ignore" in stage.log(), False)


@case(is_quick=True)
def a_handler_sends_ordinary_values_and_schedules(stage):
    stage.deliver(("7", step("send"), step("remind")))
    stage.start()
    stage.until(WAITING, "0")
    sent = """SELECT aggregateid, payload->>'id', (payload->>'total')::numeric = 9.9,
        (payload->>'at')::timestamptz = '2027-03-01 12:00:00.25+00' FROM outbox WHERE type = 'Sent'"""
    expect("the event", stage.sql(sent), "42 00000000-0000-0000-0000-000000000007 t t")
    timers = """SELECT type, payload, deliver_at - now() BETWEEN '50 minutes' AND '1 hour', tracingspancontext = ''
        FROM scheduled_events; SELECT payload FROM outbox WHERE type = 'Reminded'"""
    expect("the timers", stage.sql(timers), 'Kept {"a": 1} t t [true, false]')


@case(is_set_up=False)
def it_waits_for_the_setup_and_requests_its_types(stage):
    earlier_release = (ROOT / "tests/tests/subscriptions/release-0.4.0.sql").read_text()
    stage.sql(earlier_release.replace('"worker"', "service").replace('"relay"', "service"))
    stage.start()
    stage.until_logged("run `pillion setup --apply`")
    stage.sql(f"""BEGIN; {stage.server.subscription_sql};
        INSERT INTO received_events_types (name, first_skipped_at, skipped) VALUES ('Run', '-infinity', 3);
        INSERT INTO received_events_owner (name, token) VALUES ('billing', 0); COMMIT""")
    stage.until_logged("pillion subscription redeliver billing --ignored --type Run")
    stage.deliver(("a", BLOCK))
    stage.until(BUSY, "1")
    stage.sql("UPDATE received_events_types SET requested_at = NULL")
    requested = "SELECT name FROM received_events_types WHERE requested_at IS NOT NULL ORDER BY name"
    stage.until(f"{requested}; SELECT last_value % 1000 FROM received_events_worker_version", "Batch OrderPlaced Run 4")


@case()
def kills_and_crashes_neither_lose_nor_repeat_an_effect(stage):
    stage.move_to_new_server()
    stage.follow()
    stage.sql("""CREATE TABLE once (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)""")
    fails_at_commit = sql("INSERT INTO once VALUES (1), (1)")
    loses_connection = sql("SELECT pg_terminate_backend(pg_backend_pid())")
    stage.deliver(
        *[(key, effect("undone"), fault) for key, fault in zip("abc", [FAIL, fails_at_commit, loses_connection])]
    )
    stage.deliver(("a", effect("overtaker")), ("d", effect("d1"), sql("SELECT wait_at_gate(1)")), ("d", effect("d2")))
    stage.deliver(("d", effect("d3"), sql("SELECT wait_at_gate(2)")), ("d", effect("d4")))
    stage.start()
    stage.until(f"{BUSY}; SELECT key FROM received_events WHERE attempts > 0 ORDER BY seq", "1 a b c")
    stage.worker.kill()
    stage.sql("SELECT nextval('gate')")
    stage.start()
    stage.until(f"{BUSY}; {EFFECTS}", "1 d1 d2")
    stage.server.crash()
    stage.sql("SELECT setval('gate', 100)")
    stage.until(
        "SELECT name FROM effects ORDER BY n; SELECT key FROM received_events ORDER BY seq", "d1 d2 d3 d4 a b c a"
    )
    stage.stop()


@case()
def a_hanging_handler_holds_up_only_its_key_and_never_commits(stage):
    stage.sql(NO_RETRIES)
    stage.deliver(("a", effect("undone"), step("hang", text=insert("late"))), ("a",))
    stage.deliver(("b", effect("undone"), BLOCK), ("b",), ("c", effect("c")))
    stage.start(TIME_LIMIT=2)
    overdue = "SELECT key, attempts FROM received_events WHERE error LIKE '%time limit of 2%' ORDER BY seq"
    stage.until(f"{overdue}; {EFFECTS}; {BUSY}", "a 1 b 1 c 0")
    stage.release()
    stage.until_logged("released")
    stage.stop()
    expect("the events and effects", stage.sql(f"{WAITING}; {EFFECTS}"), "4 c")


@case()
def it_exits_if_too_many_handlers_hang(stage):
    stage.deliver(*[(key, effect("undone"), step("hang", text="SELECT 1")) for key in "abcde"])
    stage.start(TIME_LIMIT=1, CONCURRENCY=5)
    expect("the exit code", stage.exit_code(), 1)
    stage.until_logged("10 handlers hang")
    expect("the state", stage.sql(f"SELECT count(*), min(attempts) > 0 FROM received_events; {EFFECTS}"), "5 t")


@case()
def it_exits_after_a_signal_even_if_a_handler_freezes(stage):
    stage.deliver(("a", COUNT, step("freeze")))
    stage.start(TIME_LIMIT=2)
    stage.until(f"SELECT ({CALLS}) > 0", "t")
    stage.worker.process.send_signal(signal.SIGTERM)
    stage.exit_code()
    wait_for("the rollback", lambda: stage.sql("SELECT key FROM received_events FOR UPDATE SKIP LOCKED") == "a")


@case()
def a_stop_lets_a_handler_finish_and_rolls_back_those_that_hang(stage):
    stage.deliver(("a", effect("undone"), step("hang", text="SELECT 1")), ("b", effect("undone"), BLOCK))
    stage.deliver(("c", sql("SELECT wait_at_gate(1)"), effect("c1")), ("c", effect("c2")), ("d", effect("d")))
    stage.start(CONCURRENCY=4)
    stage.until(f"{BUSY}; {EFFECTS}", "2 d")
    stage.worker.process.send_signal(signal.SIGTERM)
    time.sleep(3)  # The stop's timeout is eight seconds.
    stage.sql("SELECT nextval('gate')")
    expect("a clean stop", stage.exit_code() in (0, 143), True)
    stopped = "SELECT key FROM received_events WHERE error LIKE '%the worker stopped%' ORDER BY seq"
    expect("the state", stage.sql(f"{EFFECTS}; {stopped}; {BUSY}"), "c1 d a b 0")


@case()
def it_shares_a_process_and_leaves_its_signals_alone(stage):
    url, jdbc = stage.urls()
    variables = {"EMBEDDED_URL": url, "EMBEDDED_JDBC_URL": jdbc, "EVENTS_SCHEMA": ""}
    stage.deliver(("a", step("send")))
    stage.start(**variables)
    stage.until("SELECT type FROM outbox", "Sent")
    stage.release()
    expect("the exit code and the log", (stage.exit_code(), stage.log().count("stopped")), (0, 1))

    stage.deliver(("a", effect("second")))
    stage.start(**variables)
    stage.until(EFFECTS, "second")
    stage.worker.process.send_signal(signal.SIGTERM)
    expect("the default effect of a signal", (stage.exit_code() != 0, stage.log().count("stopped")), (True, 1))


@case(lambda library: library.name in ("psycopg", "django"))
def a_worker_in_the_background_can_end_its_process_when_it_fails(stage):
    stage.sql(f"ALTER DATABASE {stage.database} SET default_transaction_isolation = serializable")
    stage.start(EMBEDDED_URL=stage.urls()[0], CONCURRENCY=2)
    expect("the exit code", stage.exit_code(), -signal.SIGTERM)


@case(lambda library: library.name == "psycopg")
def the_signal_of_a_forked_child_does_not_stop_it(stage):
    stage.deliver(("a", step("fork")), ("a", sql("SELECT pg_sleep(1)")), ("a", effect("last")))
    stage.start()
    stage.until(EFFECTS, "last")


@case(lambda library: library.name == "django")
def on_commit_runs_after_the_commit_and_outside_the_next_event(stage):
    def after(name):
        return step("on-commit", steps=[observe(f"'{name}' || count(*) FROM received_events WHERE key = 'a'")])

    stage.deliver(("a", after("first"), FAIL_ONCE), ("a", ignoring_errors(inner(after("undone"), FAIL))), ("a", FAIL))
    stage.start()
    stage.until(f"{WAITING}; {EFFECTS}", "1 first2")


@case(lambda library: library.name == "psycopg")
def the_worker_of_the_last_release_works_with_the_current_sql(stage):
    shutil.copy(ROOT / "tests/tests/subscriptions/release-0.5.0-events.py.txt", stage.folder / "events.py")
    (stage.folder / "service.py").write_text("""import json, events
def run(db, event):
    for step in json.loads(event["payload"])["steps"]:
        db.execute(step["text"])
events.serve("billing", {"Run": run}, time_limit=2)""")
    stage.command = [stage.command[0], stage.folder / "service.py"]
    stage.sql(NO_RETRIES)
    stage.deliver(("a", effect("undone"), SQL_ERROR), ("a", effect("overtaker")), ("b", BLOCK), ("c", effect("c")))
    stage.start()
    failures = "SELECT key FROM received_events WHERE error ~ 'division by zero|time limit' ORDER BY seq"
    stage.until(f"{failures}; {EFFECTS}; {BUSY}", "a b c 0")
    stage.stop()
