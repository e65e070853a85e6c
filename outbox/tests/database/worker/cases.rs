// The cases that every driver must pass. The including module supplies the driver's types and functions.

use std::time::{Duration, SystemTime};

use pillion_outbox::{Attempt, Isolation, ReceivedEvent, Unhandled, WorkerError, WorkerOptions};

use crate::service::{count, database, deliver};

const HOUR: Duration = Duration::from_hours(1);
const INSERT: &str = "INSERT INTO effects VALUES ('written')";
const END_DELAYS: &str = "UPDATE received_events SET retry_at = now() WHERE retry_at > now()";
/// Six more events of the type `Viewed`, with the numbers 4 to 9 and two keys.
const VIEWS: &str = "INSERT INTO received_events (record_offset, lane, type, topic, partition)
    SELECT n, 10 + n % 2, 'Viewed', 'orders', 0 FROM generate_series(4, 9) n";

/// The event `Placed` has the number 1, and `Deleted` follows it in its key.
async fn scene() -> Result<(Server, tokio_postgres::Client, WorkerOptions)> {
    let (server, operator) = database().await?;
    deliver(&operator, "public", "received_events").await?;
    operator.batch_execute("CREATE TABLE effects (note text UNIQUE DEFERRABLE INITIALLY DEFERRED)").await?;
    Ok((server, operator, WorkerOptions::new("received_events".parse()?).handles("Placed").handles("Deleted")))
}

async fn attempt(
    session: &mut Session<'_>,
    statements: &'static str,
    outcome: Result<(), Unhandled>,
) -> Result<Option<Attempt>> {
    let handler = async |transaction: &mut Transaction<'_>, _: &[ReceivedEvent]| {
        execute(transaction, statements).await?;
        outcome
    };
    Ok(session.handle_next(handler).await?)
}

fn seqs(attempt: Option<Attempt>) -> Vec<i64> {
    attempt.iter().flat_map(|attempt| &attempt.events).map(|event| event.seq).collect()
}

#[tokio::test]
async fn inner_transactions_are_savepoints_and_only_the_attempt_commits() -> Result<()> {
    let (server, operator, options) = scene().await?;
    operator.batch_execute("UPDATE received_events SET record_time = '2027-01-01 00:00:00.123Z'").await?;
    let mut connection = connect(&server).await?;
    // A service runs its sessions in tasks, so their futures must be `Send`.
    let task = tokio::spawn(async move {
        let mut session = Session::open(&mut connection, &options).await?;
        let mut attempts = Vec::new();
        for outcome in [Err(Unhandled::Postponed(Duration::ZERO)), Ok(())] {
            let handled = session.handle_next(async move |transaction, _| {
                let mut kept = begin(transaction).await?;
                execute(&mut kept, INSERT).await?;
                kept.commit().await?;
                let mut undone = begin(transaction).await?;
                assert!(execute(&mut undone, "INSERT INTO effects VALUES ('undone'); SELECT 1 / 0").await.is_err());
                undone.rollback().await?;
                outcome
            });
            attempts.extend(handled.await?);
            operator.batch_execute(END_DELAYS).await?;
            assert_eq!(count(&operator, "effects").await?, attempts.len() as i64 - 1);
        }
        anyhow::Ok(attempts)
    });
    let Attempt { events, outcome, .. } = task.await??.remove(1);
    assert_eq!((outcome, events[0].seq, events[0].attempts, events[0].json()?), (Ok(()), 1, 0, [100]));
    assert_eq!(events[0].sent_at, SystemTime::UNIX_EPOCH + Duration::from_millis(1_798_761_600_123));
    Ok(())
}

#[tokio::test]
async fn a_handler_that_ends_or_breaks_its_transaction_fails_without_an_effect() -> Result<()> {
    let (server, operator, options) = scene().await?;
    let mut connection = connect(&server).await?;
    let mut session = Session::open(&mut connection, &options).await?;
    let cases = [
        ("COMMIT", "must not commit"),
        ("COMMIT AND CHAIN", "must not commit"),
        ("ROLLBACK", "has ended the transaction"),
        ("ROLLBACK; BEGIN; INSERT INTO effects VALUES ('later')", "pillion_attempt"),
        ("SELECT pg_advisory_lock(7); SELECT 1 / 0", "division by zero"),
        (INSERT, "duplicate key"),
    ];
    for (failures, (statements, cause)) in (1..).zip(cases) {
        for swallows_error in [false, true] {
            let handled = session.handle_next(async |transaction, _| {
                execute(transaction, INSERT).await?;
                execute(transaction, statements)
                    .await
                    .or_else(|error| if swallows_error { Ok(()) } else { Err(error) })?;
                Ok(())
            });
            let outcome = handled.await?.unwrap().outcome;
            assert!(
                matches!(&outcome, Err(Unhandled::Failed(reason)) if swallows_error || reason.contains(cause)),
                "{statements}: {outcome:?}"
            );
            operator.batch_execute(END_DELAYS).await?;
        }
        let failing = format!("received_events WHERE seq = 1 AND attempts = {} AND error IS NOT NULL", 2 * failures);
        assert_eq!((count(&operator, &failing).await?, count(&operator, "effects").await?), (1, 0), "{statements}");
    }
    assert_eq!(count(&operator, "pg_locks WHERE locktype = 'advisory'").await?, 0);
    assert_eq!(seqs(attempt(&mut session, INSERT, Ok(())).await?), [1]);
    assert_eq!(count(&operator, "effects").await?, 1);
    Ok(())
}

#[tokio::test]
async fn each_attempt_has_the_services_settings_and_isolation_level() -> Result<()> {
    let (server, operator, options) = scene().await?;
    let mut connection = connect(&server).await?;
    configure(&mut connection, "SET timezone = 'Europe/Berlin'; SET default_transaction_isolation = serializable")
        .await?;
    let note = "INSERT INTO effects SELECT concat_ws(' ', current_setting('timezone'), current_setting('transaction_isolation'),
        nullif(current_setting('app.tenant', true), '')); SET timezone = 'Asia/Tokyo'; SET app.tenant = 'first'";

    let concurrent = options.clone().concurrency(2);
    assert!(matches!(Session::open(&mut connection, &concurrent).await, Err(WorkerError::UnsupportedIsolation)));
    attempt(&mut Session::open(&mut connection, &options).await?, note, Ok(())).await?;
    let lower = concurrent.isolation(Isolation::RepeatableRead);
    attempt(&mut Session::open(&mut connection, &lower).await?, note, Ok(())).await?;
    let notes = "effects WHERE note IN ('Europe/Berlin serializable', 'Europe/Berlin repeatable read')";
    assert_eq!(count(&operator, notes).await?, 2);
    Ok(())
}

#[tokio::test]
async fn a_handler_can_postpone_pause_and_discard() -> Result<()> {
    let (server, operator, options) = scene().await?;
    let mut connection = connect(&server).await?;
    let mut session = Session::open(&mut connection, &options).await?;
    let end_pause = "UPDATE received_events_types SET paused_until = now()";
    for (delay, end) in [(Unhandled::Postponed(HOUR), END_DELAYS), (Unhandled::Paused(HOUR), end_pause)] {
        assert_eq!(seqs(attempt(&mut session, INSERT, Err(delay)).await?), [1]);
        assert_eq!(attempt(&mut session, INSERT, Ok(())).await?, None);
        assert_eq!(count(&operator, "received_events WHERE attempts > 0 OR error IS NOT NULL").await?, 0);
        operator.batch_execute(end).await?;
    }
    assert_eq!(seqs(attempt(&mut session, INSERT, Err(Unhandled::Discarded("it's \0".into()))).await?), [1]);
    assert_eq!(count(&operator, r"received_events_skipped WHERE discard ->> 'reason' = 'it''s \0'").await?, 1);
    assert_eq!(count(&operator, "effects").await?, 0);
    assert_eq!(seqs(attempt(&mut session, INSERT, Ok(())).await?), [2]);
    Ok(())
}

#[tokio::test]
async fn a_batch_has_one_type_and_its_bad_event_is_separated() -> Result<()> {
    let (server, operator, _) = scene().await?;
    operator.batch_execute(VIEWS).await?;
    let options = WorkerOptions::new("received_events".parse()?).handles_batches("Viewed", 10);
    let mut connection = connect(&server).await?;
    let mut session = Session::open(&mut connection, &options).await?;
    let handle =
        async |_: &mut Transaction<'_>, events: &[ReceivedEvent]| match events.iter().any(|event| event.seq == 6) {
            true => Err(Unhandled::Discarded("malformed".into())),
            false => Ok(()),
        };
    assert_eq!(seqs(session.handle_next(handle).await?), [4, 5, 6, 7, 8, 9]);
    let mut alone = Vec::new();
    while let Some(attempt) = session.handle_next(handle).await? {
        alone.push(seqs(Some(attempt)));
    }
    alone.sort_by_key(|seqs| seqs[0] % 2);
    assert_eq!(alone, [[4], [6], [8], [5], [7], [9]]);
    assert_eq!(count(&operator, "received_events_skipped WHERE is_discarded").await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_take_that_conflicts_with_another_transaction_is_repeated() -> Result<()> {
    let (server, operator, options) = scene().await?;
    let conflict = "CREATE SEQUENCE takes;
        CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('takes') < 3 THEN RAISE serialization_failure; END IF;
            RETURN NULL;
        END $$;
        CREATE TRIGGER conflict BEFORE DELETE ON received_events EXECUTE FUNCTION conflict()";
    // Each conflict leaves its event rolled back, so the later takes need other keys.
    operator.batch_execute(&format!("{VIEWS}; {conflict}")).await?;
    let options = options.handles("Viewed").isolation(Isolation::RepeatableRead);
    let mut connection = connect(&server).await?;
    let note = "INSERT INTO effects SELECT current_setting('transaction_isolation')";
    attempt(&mut Session::open(&mut connection, &options).await?, note, Ok(())).await?;
    assert_eq!(count(&operator, "effects, takes WHERE note = 'repeatable read' AND last_value = 3").await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_heartbeat_gives_types_up_and_a_read_only_server_is_reported() -> Result<()> {
    let (server, operator, _) = scene().await?;
    let (mut first, mut second) = (connect(&server).await?, connect(&server).await?);
    let elsewhere = WorkerOptions::new("billing.received_events".parse()?);
    assert!(matches!(heartbeat(&mut first, &elsewhere).await, Err(WorkerError::FunctionsOutdated)));
    let options = WorkerOptions::new("received_events".parse()?).handles("Deleted").gives_up("Placed");
    assert_eq!(heartbeat(&mut first, &options).await?, [""; 0]);
    assert_eq!(count(&operator, "received_events_types WHERE name = 'Placed' AND is_given_up").await?, 1);
    let mut session = Session::open(&mut second, &options).await?;
    assert_eq!(seqs(attempt(&mut session, INSERT, Ok(())).await?), [2]);

    // This does not change the open connections.
    operator.batch_execute("ALTER DATABASE postgres SET default_transaction_read_only = on").await?;
    assert!(matches!(heartbeat(&mut first, &options).await, Err(WorkerError::ReadOnly)));
    assert!(matches!(Session::open(&mut connect(&server).await?, &options).await, Err(WorkerError::ReadOnly)));

    operator.batch_execute("ALTER SYSTEM SET default_transaction_read_only = on").await?;
    operator.batch_execute("SELECT pg_reload_conf()").await?;
    let refusal = tokio::time::timeout(Duration::from_secs(60), async {
        loop {
            if let Err(error) = session.handle_next(async |_, _| Ok(())).await {
                return error;
            }
        }
    });
    assert!(matches!(refusal.await?, WorkerError::ReadOnly));
    Ok(())
}
