//! The content of records, and duplicates.

use anyhow::Result;
use pillion_client::{Compression, ProducerRecord};

use crate::scene::{Scene, header, record};

#[tokio::test(flavor = "multi_thread")]
async fn no_content_blocks_delivery() -> Result<()> {
    let scene = Scene::start().await?;
    scene.broker.cli("topic create orders").succeed().await?;
    scene.broker.cli("topic alter orders --set message.timestamp.after.max.ms=9223372036854775807").succeed().await?;
    let _running = scene.subscribe(&[])?;
    let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let long: String = (0..20_000).map(|number| format!("{number:x}")).collect();
    let with_headers = |headers| ProducerRecord { headers, ..record("h") };
    let records = [
        with_headers(vec![header("id", b"7"), header("type", b"');--"), header("traceparent", traceparent.as_bytes())]),
        with_headers(vec![
            header("\0", b"v"),
            header("id", b"\xff"),
            header("type", b"\0"),
            header("traceparent", b"\0"),
        ]),
        record("a\0"),
        ProducerRecord { key: Some(vec![0xff].into()), timestamp_ms: Some(i64::MAX / 2), ..record("b") },
        ProducerRecord { key: None, value: None, ..record("c") },
        ProducerRecord { key: Some(long.clone().into()), ..with_headers(vec![header("id", long.as_bytes())]) },
    ];
    scene.send(records.into(), Compression::Zstd).await?;
    let columns = "left(id, 3), type, left(key, 4), payload, encoding, record_time IS NULL";
    let rows = [
        "7 ');-- h h utf8 f",
        "- - h h utf8 f",
        "- - YQ== YQA= base64 f",
        "- - /w== Yg== base64 t",
        "- - - - utf8 f",
        "012 - 0123 h utf8 f",
    ];
    scene.until(&format!("SELECT {columns} FROM received_events ORDER BY seq"), &rows.join(" ")).await?;
    let expected = format!(
        r#"traceparent={traceparent} {{"key": "id", "value": "7"}} - {{"key": "AA==", "value": "dg==", "encoding": "base64"}}"#
    );
    scene.until("SELECT tracingspancontext, headers -> 0 FROM received_events ORDER BY seq LIMIT 2", &expected).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_record_stops_delivery_until_it_is_skipped_or_the_limit_is_raised() -> Result<()> {
    let scene = Scene::start().await?;
    let (large, keys) = ("x".repeat(5000), "SELECT key FROM received_events ORDER BY seq");
    scene.produce(&format!("a {large} b")).await?;
    scene.send(["c", &large, "d"].map(record).into(), Compression::Gzip).await?;
    let mut running = scene.subscribe(&["max.record.bytes=4096"])?;
    running.log_with("Raise subscription.billing.max.record.bytes").await?;
    scene.until(keys, "a").await?;
    scene.follow_advice(&running, "offset 1 of orders-0").await?;
    scene.until("SELECT error LIKE '%offset 4 of orders-0%max.record.bytes%' FROM received_events_owner", "t").await?;
    scene.until(keys, "a b c").await?;
    let (code, report, _) = scene.configured("doctor", &[]).output().await?;
    assert!(code == 1 && report.contains("max.record.bytes"), "{report}");
    running.terminate().await?;

    let _running = scene.subscribe(&[])?;
    scene.until(keys, "a b c x d").await?;
    scene.until("SELECT error FROM received_events_owner", "-").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_delivered_once_until_its_id_is_forgotten() -> Result<()> {
    let scene = Scene::start().await?;
    scene.produce("a1#e1 a1#e1 b1#e1 c c").await?;
    let mut running = scene.subscribe(&[])?;
    scene.until_received("a1 b1 c c").await?;
    scene.database.batch_execute("DELETE FROM received_events").await?;
    scene.command("reset billing --all-topics --to start --execute").succeed().await?;
    scene.produce("a1#e1 a4#e2").await?;
    scene.until_received("a4").await?;
    scene.command("reset billing --topic orders --to 4 --forget-ids --execute").succeed().await?;
    scene.until_received("c a1 a4").await?;
    running.terminate().await?;

    let _running = scene.subscribe(&["deduplicate.retention.ms=1000", "deduplicate.header=none"])?;
    scene.produce("a4#e2 a4#e2").await?;
    scene.until_received("c a1 a4 a4 a4").await?;
    scene.until("SELECT 1 FROM received_events_ids UNION SELECT 1 FROM received_events_checkpoints", "").await
}

/// Later releases must recognize the events and positions that this format has stored.
#[tokio::test(flavor = "multi_thread")]
async fn the_stored_hashes_follow_format_1() -> Result<()> {
    let scene = Scene::start().await?;
    scene.send(vec![ProducerRecord { timestamp_ms: Some(5), ..record("a1#e7") }], Compression::None).await?;
    let _running = scene.subscribe(&[])?;
    let query = r"CREATE OR REPLACE FUNCTION h(VARIADIC parts bytea[]) RETURNS text LANGUAGE sql AS
            $$ SELECT left(encode(sha256(string_agg(coalesce(int4send(length(p)) || p, int4send(-1)), '')), 'hex'), 32) FROM unnest(parts) p $$;
        SELECT hash = h('orders', 'a', 'e7', NULL, 'a1')::uuid, lane = ('x' || h('orders', 'a'))::bit(64)::bigint,
            last_hash = h(decode(h('orders', int8send(0) || int8send(0) || int8send(5), 'a', 'a1', 'e7'), 'hex'),
                int4send(leader_epoch))::uuid
        FROM received_events, received_events_ids, received_events_offsets";
    scene.until(query, "t t t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reused_serial_number_or_wal_position_is_a_new_event() -> Result<()> {
    let scene = Scene::start().await?;
    let records = [("a1#7", 1), ("a1#7", 2), ("a2#7", 2), ("b1#0/1A:3:0", 1), ("b2#0/1A:3:0", 1), ("b3#0/1A:3:0", 2)];
    let now = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let records = records.map(|(word, time)| ProducerRecord { timestamp_ms: Some(now + time), ..record(word) });
    scene.send(records.into(), Compression::None).await?;
    let _running = scene.subscribe(&[])?;
    scene.until_received("a1 a2 b1 b3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_with_another_payload_or_type_is_a_new_event() -> Result<()> {
    let scene = Scene::start().await?;
    let mut typed = record("a1#order-7");
    typed.headers.push(header("type", b"Paid"));
    scene.send(vec![typed.clone(), typed], Compression::None).await?;
    scene.produce("a1#order-7 a2#order-7 a1#order-7 b").await?;
    let _running = scene.subscribe(&[])?;
    scene.until_received("a1 a1 a2 b").await
}
