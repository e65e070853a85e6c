//! The column default of the trace context, and the spans of its way through an outbox, a subscription and a timer.

use anyhow::Result;
use pillion_test_kit::{Pillion, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::otlp::{OtlpReceiver, ReceivedSpan};

use crate::scene::{Scene, words};

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-0101010101010101-01";
const OTHER: &str = "00-11111111111111111111111111111111-2222222222222222-01";

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_project_has_the_default() -> Result<()> {
    let (postgres, folder) = (Server::start().await?, tempfile::tempdir()?);
    Pillion::new("init").current_dir(&folder).succeed().await?;
    let setup = Pillion::new("setup --config pillion.toml --only migration").current_dir(&folder).succeed().await?;
    let database = postgres.connect().await?;
    words(&database, &setup).await?;
    let again = Pillion::new("outbox init --trace-context --config pillion.toml").current_dir(&folder);
    words(&database, &again.envs([("DATABASE_URL", &*postgres.url())]).succeed().await?).await?;
    for (table, time) in [("outbox", "created_at"), ("scheduled_events", "deliver_at")] {
        let insert = format!(
            "INSERT INTO pillion.{table} (id, aggregatetype, aggregateid, type, {time})
            VALUES (gen_random_uuid(), 'a', 'k', 'E', now()) RETURNING tracingspancontext /*traceparent='{PARENT}'*/"
        );
        assert_eq!(words(&database, &insert).await?, PARENT);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_reads_a_final_comment_or_the_application_name_and_never_a_payload() -> Result<()> {
    let postgres = Server::start().await?;
    let database = postgres.connect().await?;
    let install = Pillion::new("outbox init --trace-context").succeed().await?;
    let setup = format!(
        "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC; CREATE TABLE outbox (payload text); {install} {install}
        CREATE ROLE service; GRANT INSERT, SELECT ON outbox TO service; SET ROLE service; SET search_path = ''; BEGIN"
    );
    words(&database, &setup).await?;
    let insert = async |values: &str, end: &str| {
        words(&database, &format!("INSERT INTO public.outbox VALUES ({values}) RETURNING tracingspancontext {end}"))
            .await
    };
    let (comment, quoted) = (format!("/*traceparent='{PARENT}'*/"), format!("$$/*traceparent='{OTHER}'*/$$"));
    for (values, end, expected) in [
        ("'é'", comment.as_str(), PARENT),
        ("1", "", "-"),
        ("1), (2", &comment, &format!("{PARENT} {PARENT}")),
        ("1", &format!("/*level=2,traceparent='{PARENT}',tracestate='a%3D1'*/ /*more*/;\n"), PARENT),
        (&quoted, &comment, PARENT),
        (&quoted, "", "-"),
        (&quoted, "/* other */", "-"),
        (&format!("$$/*traceparent='{OTHER}',$$"), "-- */", "-"),
        (&format!("'/*traceparent=''{OTHER}''*/'"), "", "-"),
        ("1, 'explicit'", &comment, "explicit"),
        ("1, NULL", &comment, "-"),
    ] {
        assert_eq!(insert(values, end).await?, expected, "{values} {end}");
    }
    // JDBC appends this clause when it is asked for generated keys.
    let returning = format!("{comment}\nRETURNING \"tracingspancontext\"");
    assert_eq!(words(&database, &format!("INSERT INTO public.outbox VALUES (1) {returning}")).await?, PARENT);
    assert_eq!(insert(&format!("$${returning}$$"), "").await?, "-");
    words(&database, &format!("SET application_name = '{OTHER}'")).await?;
    assert_eq!([insert("1", "").await?, insert("1", &comment).await?], [OTHER, PARENT]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_context_fits_any_column_and_lasts_for_its_transaction() -> Result<()> {
    let scene = Scene::start().await?;
    let run = async |sql: &str| words(&scene.database, sql).await;
    let install = Pillion::new("outbox init --trace-context").succeed().await?;
    let create = |column| format!("DROP TABLE IF EXISTS outbox; CREATE TABLE outbox ({column}); {install}");
    let receive = |context: &str| {
        format!(
            "INSERT INTO received_events (topic, partition, record_offset, tracingspancontext) VALUES ('t', 0, 0, '{context}');"
        )
    };
    let (take, insert) = ("SELECT FROM received_events_take(9);", "INSERT INTO outbox DEFAULT VALUES RETURNING *");
    let context = format!("traceparent={PARENT}\nbaggage=k={}", "v".repeat(300));
    let (one, other) = (receive(&context), receive(OTHER));
    for (column, expected) in [
        ("traceparent text", PARENT),
        ("traceparent char(55)", PARENT),
        ("tracingspancontext varchar(256)", PARENT),
        ("tracingspancontext varchar(999)", &context),
        ("tracingspancontext jsonb", &serde_json::to_string(&context)?),
        ("tracingspancontext text", &context),
    ] {
        run(&create(column)).await?;
        assert_eq!(run(&format!("{one} {take} {insert} /*traceparent='{OTHER}'*/")).await?, expected, "{column}");
        assert_eq!(run(insert).await?, "-");
    }
    let retry = "UPDATE received_events SET attempts = 1, retry_at = '2000-01-01';";
    assert_eq!(run(&format!("{one} {retry} {take} {insert}")).await?, context);
    assert_eq!(run(&format!("{one} {other} {take} {insert}")).await?, "-");
    assert_eq!(run(&format!("{one} {take} {other} {take} {insert}")).await?, "-");
    for column in
        ["traceparent varchar(32)", "traceparent uuid", "traceparent text UNIQUE", "traceparent text DEFAULT ''"]
    {
        let error = run(&create(column)).await.unwrap_err();
        assert!(format!("{error:#}").contains("cannot get the default"), "{error:#}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_and_its_baggage_pass_every_hop_and_failures_are_visible() -> Result<()> {
    let (scene, receiver) = (Scene::start().await?, OtlpReceiver::start().await?);
    let (url, run) = (scene.postgres.url(), async |sql: &str| words(&scene.database, sql).await);
    Pillion::new("outbox init --scheduled --apply --postgres").arg(&url).succeed().await?;
    run(&Pillion::new("outbox init --scheduled --trace-context").succeed().await?).await?;
    scene.broker.cli("topic create orders").succeed().await?;
    let settings =
        ["schedule.table=scheduled_events", "on.error=dead-letter", "route.topic.replacement=${routedByValue}"];
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", &*receiver.endpoint()), ("OTEL_BSP_SCHEDULE_DELAY", "10")];
    let running = scene.configured("cdc", &[]).args(["--postgres", &url]).set(settings).envs(variables).spawn()?;
    let insert = |topic: &str, context: &str| {
        format!("INSERT INTO outbox VALUES (gen_random_uuid(), '{topic}', 'k', 'Placed', '1', '{context}')")
    };
    let handle = "SELECT FROM received_events_take(); INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
        VALUES (gen_random_uuid(), 'orders', 'k', 'Due', now())";
    let received = "SELECT type, substring(tracingspancontext, 'baggage=.*') FROM received_events";
    for context in ["baggage=k=v", &format!(r#"{{"traceparent": "{PARENT}", "baggage": "k=v"}}"#)] {
        run(&insert("orders", context)).await?;
        scene.until(received, "Placed baggage=k=v").await?;
        run(handle).await?;
        scene.until(received, "Due baggage=k=v").await?;
        run("DELETE FROM received_events").await?;
    }
    // Searched from the end, because a retry would add spans without children.
    let chain = wait_for("the chain of spans", || async {
        let all = receiver.all();
        let parent = |child: &ReceivedSpan| all.iter().find(|it| it.span.span_id == child.span.parent_span_id).cloned();
        let mut chains = all.iter().map(|last| Vec::from_iter(std::iter::successors(Some(last.clone()), parent)));
        Ok(chains.find(|chain| chain.len() == 4))
    })
    .await?;
    assert_eq!(Vec::from_iter(chain.iter().map(|it| &*it.span.name)), ["deliver orders", "outbox relay"].repeat(2));
    assert_eq!(chain[3].span.parent_span_id, [1; 8]);
    assert_eq!(chain[0].span.links[0].span_id, chain[1].span.span_id);

    run("ALTER TABLE received_events ADD CHECK (false)").await?;
    for (topic, name, kind) in [("no topic", "outbox relay", "dead_letter"), ("orders", "deliver orders", "refused")] {
        run(&insert(topic, OTHER)).await?;
        let has_failed =
            |it: &ReceivedSpan| it.span.name == name && it.attribute("error.type").as_deref() == Some(kind);
        wait_for(kind, || async { Ok(receiver.all().into_iter().find(has_failed)) }).await?;
    }
    run(&insert("other", "unreadable")).await?;
    running.log_with("cannot read the trace context").await.map(drop)
}
