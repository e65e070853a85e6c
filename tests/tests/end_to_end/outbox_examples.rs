//! The programs of examples/outbox against a real Postgres and `pillion run`: what each writes arrives once, with the
//! trace of the span that wrote it, the consumer continues that trace, and a second delivery has no second effect.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use pillion_test_kit::postgres::{Rows, connect, until_streaming};
use pillion_test_kit::{PATIENCE, Pillion, Running, program, succeed, tool, wait_for};
use pillion_test_postgres::Server;
use tokio::process::Command;
use tokio::time::timeout;
use tokio_postgres::Client;

use super::consumed::{Consumed, group_member, read_to_end, read_until};
use super::dev::Dev;

const ORDERS: usize = 25;
/// Every fifth order is rolled back.
const COMMITTED: usize = 20;
const TOPIC: &str = "outbox.event.order";
/// Gives an event without a trace a header whose value is null.
const NULLABLE_HEADER: &str = "table.fields.additional.placement=type:header:type,tracingspancontext:header:context";
/// The positions of the ids in a `traceparent`.
const TRACE_ID: Range<usize> = 3..35;
const SPAN_ID: Range<usize> = 36..52;

/// A database, and pillion beside it.
struct Shop {
    postgres: Server,
    database: Client,
    pillion: Running,
    outbox: &'static str,
    _project: tempfile::TempDir,
}

impl Shop {
    /// `before` are files of examples/outbox/sql, run before pillion sees the database.
    async fn open(before: &[&str]) -> Result<Self> {
        let postgres = Server::start().await?;
        let database = postgres.connect().await?;
        for file in before {
            run_sql(&database, file).await?;
        }
        Self::beside(postgres, "pillion.outbox").await
    }

    async fn beside(postgres: Server, outbox: &'static str) -> Result<Self> {
        let database = postgres.connect().await?;
        let project = tempfile::tempdir()?;
        Pillion::new("init").current_dir(&project).succeed().await?;
        let in_project = |command: Pillion| {
            let table = format!("--set=connector.app.table.include.list={outbox}");
            command.arg(table).current_dir(&project).envs([("DATABASE_URL", postgres.url())])
        };
        in_project(Pillion::new("setup --apply")).succeed().await?;
        let pillion = in_project(Pillion::server("run --set num.partitions=3 --set message.prefix=outbox"));
        // Otherwise the Java and Node.js consumers would create the topic that they should wait for.
        let pillion = pillion.set(["auto.create.topics.enable=false", NULLABLE_HEADER]).start().await?;
        until_streaming(&database, 1).await?;
        Ok(Self { postgres, database, pillion, outbox, _project: project })
    }

    fn broker(&self) -> &str {
        self.pillion.first_line()
    }

    /// Everything published of orders by now: what was committed before `marker` is there when that is.
    async fn published(&self, marker: &str) -> Result<Vec<Consumed>> {
        // Twice: partitions show a transaction one after the other, but all of them before the next transaction.
        for marker in [marker, &format!("{marker}-again")] {
            Rows::of("marker").key(marker).table(self.outbox).insert(&self.database).await?;
            let markers = group_member(self.broker(), marker, &["outbox.event.marker"])?;
            read_until(&markers, |records| records.iter().any(|record| record.key.as_deref() == Some(marker)))
                .await
                .with_context(|| format!("pillion says:\n{}", self.pillion.log()))?;
        }
        read_to_end(self.broker(), TOPIC, 3).await
    }

    async fn count(&self, table: &str) -> Result<usize> {
        let count: i64 = self.database.query_one(&format!("SELECT count(*) FROM {table}"), &[]).await?.get(0);
        Ok(usize::try_from(count)?)
    }
}

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/outbox")
}

async fn run_sql(database: &Client, file: &str) -> Result<()> {
    let sql = std::fs::read_to_string(examples().join("sql").join(file))?;
    database.batch_execute(&sql).await.with_context(|| format!("{file} fails"))
}

/// An event's id and a `traceparent`.
type Line = (String, String);

fn command(words: &[String], arguments: &[&str]) -> Command {
    let mut command = tool(&words[0]);
    command.args(&words[1..]).args(arguments);
    command
}

/// Runs a program to its end, and returns its output.
async fn run(words: &[String], arguments: &[&str]) -> Result<String> {
    let output = timeout(PATIENCE, succeed(&mut command(words, arguments))).await;
    output.with_context(|| format!("{words:?} {arguments:?} hangs"))?
}

/// Starts a consumer and waits until it reports the missing topic. The returned future gives its output.
async fn waiting_consumer(mut command: Command) -> Result<impl Future<Output = Result<String>>> {
    let log = tempfile::NamedTempFile::new()?;
    let consumer = command.stdout(Stdio::piped()).stderr(log.reopen()?).spawn()?;
    let logged = move || std::fs::read_to_string(&log).unwrap_or_default();
    let reported = || async { Ok(logged().contains(TOPIC).then_some(())) };
    wait_for("the consumer to report the missing topic", reported).await.with_context(&logged)?;
    Ok(async move {
        let output = timeout(PATIENCE, consumer.wait_with_output()).await.with_context(&logged)??;
        ensure!(output.status.success(), "the consumer ended with {}:\n{}", output.status, logged());
        Ok(String::from_utf8(output.stdout)?)
    })
}

/// Sorts a program's lines, and splits each into the event's id, its span's `traceparent` and the parent span's id.
fn fields(output: &str) -> Vec<[&str; 3]> {
    let split = output.lines().map(|line| [0, 1, 2].map(|index| line.split('\t').nth(index).unwrap_or_default()));
    let mut lines: Vec<_> = split.collect();
    lines.sort_unstable();
    lines
}

/// Sampled, and with or without the flag that says that the trace id is random.
fn is_traceparent(text: &str) -> bool {
    text.len() == 55 && text.starts_with("00-") && (text.ends_with("-01") || text.ends_with("-03"))
}

async fn check(words: &[String], is_traced: bool) -> Result<()> {
    let shop = Shop::open(&["service.sql"]).await?;
    let url = shop.postgres.url();
    // One more event is written without a trace.
    let events = (COMMITTED + 1).to_string();
    let consumer = waiting_consumer(command(words, &["read", &url, shop.broker(), "first", &events])).await?;
    let written = run(words, &["write", &url, &ORDERS.to_string()]).await?;
    let written = fields(&written);
    assert_eq!(written.len(), COMMITTED, "one in five was rolled back");
    assert_eq!(written.iter().collect::<BTreeSet<_>>().len(), COMMITTED);

    let header = |record: &Consumed, name| record.header(name).unwrap_or_default().to_owned();
    let published = shop.published("written").await?;
    let mut arrived: Vec<Line> =
        published.iter().map(|record| (header(record, "id"), header(record, "traceparent"))).collect();
    arrived.sort();
    let expected: Vec<Line> = written.iter().map(|&[id, traceparent, _]| (id.into(), traceparent.into())).collect();
    assert_eq!(arrived, expected, "the committed events, each once, with the writer's span");

    Rows::of("order").key(0).table(shop.outbox).insert(&shop.database).await?;
    let handled = consumer.await?;
    let handled = fields(&handled);
    assert_eq!(handled.len(), COMMITTED + 1);
    for [id, writer, _] in written {
        let &[_, reader, parent] = handled.iter().find(|line| line[0] == id).context("an event was not handled")?;
        assert_eq!([writer, reader].map(is_traceparent), [is_traced; 2], "{writer:?} {reader:?}");
        if is_traced {
            assert_eq!(reader[TRACE_ID], writer[TRACE_ID], "the consumer continues the trace");
            assert_eq!(parent, &writer[SPAN_ID], "the writer's span is the parent");
            assert_ne!(parent, &reader[SPAN_ID], "the consumer has its own span");
        }
    }
    let again = run(words, &["read", &url, shop.broker(), "second", &events]).await?;
    assert_eq!(again, "", "another group is given every record again, and its inbox knows them");
    assert_eq!((shop.count("orders").await?, shop.count("payments").await?), (COMMITTED, COMMITTED + 1));
    Ok(())
}

/// The tool's migration creates the same table as pillion would, and an event that the model writes is published.
async fn check_model(kind: &str, script: &str, reset: &str) -> Result<()> {
    const COLUMNS: &str = "SELECT string_agg(concat_ws(' ', column_name, data_type, character_maximum_length, \
        datetime_precision, is_nullable, column_default IS NULL), ', ' ORDER BY column_name) \
        FROM information_schema.columns WHERE table_name = $1";
    let words = built(kind).await?;
    let postgres = Server::start().await?;
    let url = postgres.url();
    let shell = async |script: &str| succeed(command(&words, &["sh", "-ec", script]).env("DATABASE_URL", &url)).await;
    shell(". ./migrate.sh").await?;
    let migrated: String = postgres.connect().await?.query_one(COLUMNS, &[&"outbox"]).await?.get(0);

    let shop = Shop::beside(postgres, "public.outbox").await?;
    let id = shell(script).await?;
    let published = shop.published("written").await?;
    let [record] = &published[..] else { bail!("{} events were published", published.len()) };
    assert_eq!((record.header("id"), record.header("type")), (Some(id.trim()), Some("OrderPlaced")));
    assert_eq!(record.key.as_deref(), Some("42"));
    let value: serde_json::Value = serde_json::from_str(record.value.as_deref().unwrap_or_default())?;
    assert_eq!(value, serde_json::json!({"order": 42}));
    assert!(record.header("traceparent").is_some_and(is_traceparent));

    Pillion::new("outbox init --apply --table public.reference --postgres").arg(&url).succeed().await?;
    assert_eq!(migrated, shop.database.query_one(COLUMNS, &[&"reference"]).await?.get::<_, String>(0));
    check_model_in_dev(kind, script, reset).await
}

/// The first migration and a reset succeed on the database of `pillion dev`, and no event is lost.
async fn check_model_in_dev(kind: &str, script: &str, reset: &str) -> Result<()> {
    let (words, dev) = (built(kind).await?, Dev::start("").await?);
    Rows::of("order").key(1).insert(&connect(&dev.url).await?).await?;
    for script in [". ./migrate.sh", script, reset, script] {
        succeed(command(&words, &["sh", "-ec", script]).env("DATABASE_URL", &dev.url)).await?;
    }
    assert_eq!(dev.published(3).await?, "14242");
    dev.stop().await
}

/// Builds a program by its script, which fetches what it needs.
async fn built(kind: &str) -> Result<Vec<String>> {
    // Kinds such as java-jdbc and java-spring share a directory and a build. The lock is on that directory, because tests
    // may be separate processes.
    let directory = kind.split_once('-').map_or(kind, |(language, _)| language);
    let lock = std::fs::File::open(examples().join(directory))?;
    let _lock = tokio::task::spawn_blocking(move || lock.lock().map(|()| lock)).await??;
    let script = examples().join("build.sh");
    Ok(succeed(tool(script).arg(kind)).await?.lines().map(str::to_owned).collect())
}

/// A Python that has the distribution's psycopg and confluent-kafka; OpenTelemetry it may have or not.
async fn python() -> Option<(String, bool)> {
    for python in ["/usr/bin/python3", "python3"] {
        let imports = async |modules| succeed(tool(python).args(["-c", modules])).await.is_ok();
        if imports("import psycopg, confluent_kafka").await {
            return Some((python.to_owned(), imports("import opentelemetry.sdk.trace").await));
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outbox_in_rust_with_tokio_postgres() -> Result<()> {
    check(&[program::path("outbox-tokio-postgres")?.display().to_string()], true).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs python3-psycopg and python3-confluent-kafka; `make test-all` runs it"]
async fn an_outbox_in_python_with_what_the_distribution_has() -> Result<()> {
    let (python, is_traced) =
        python().await.context("no Python has psycopg and confluent-kafka: run `make test-needs`")?;
    let program = examples().join("python/outbox.py").display().to_string();
    check(&[python, "-B".to_owned(), program], is_traced).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statements_of_the_guide_arrive_as_it_says() -> Result<()> {
    let shop = Shop::open(&["service.sql"]).await?;
    for file in ["write.sql", "delete.sql", "message.sql", "prune.sql"] {
        run_sql(&shop.database, file).await?;
    }
    let published = shop.published("written").await?;
    let mut keys: Vec<_> = published.iter().filter_map(|record| record.key.as_deref()).collect();
    keys.sort_unstable();
    assert_eq!(keys, ["42", "43", "44"]);
    for record in &published {
        let order = record.key.as_deref().unwrap_or_default();
        let value: serde_json::Value = serde_json::from_str(record.value.as_deref().unwrap_or_default())?;
        assert_eq!(value, serde_json::json!({"order": order.parse::<u32>()?, "total": 100}));
        let traceparent = (order != "43").then_some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
        assert_eq!((record.header("type"), record.header("traceparent")), (Some("OrderPlaced"), traceparent));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_outbox_is_published_and_its_old_partitions_dropped() -> Result<()> {
    let shop = Shop::open(&["service.sql", "partitioned.sql"]).await?;
    run_sql(&shop.database, "write.sql").await?;
    let back_then =
        "INSERT INTO pillion.outbox VALUES (gen_random_uuid(), 'order', '1', 'OrderPlaced', '{}', NULL, '2026-11-15')";
    shop.database.execute(back_then, &[]).await?;
    assert_eq!(shop.published("written").await?.len(), 2);
    run_sql(&shop.database, "drop.sql").await?;
    run_sql(&shop.database, "delete.sql").await?;
    assert_eq!(shop.published("dropped").await?.len(), 3);
    Ok(())
}

macro_rules! fetched {
    ($($test:ident: $kind:literal;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "fetches packages: make outbox-examples"]
        async fn $test() -> Result<()> {
            check(&built($kind).await?, true).await
        }
    )*};
}

fetched! {
    an_outbox_in_rust_with_sqlx: "rust-sqlx";
    an_outbox_in_python_with_opentelemetry: "python";
    an_outbox_in_go: "go";
    an_outbox_in_node: "node";
    an_outbox_in_java_with_jdbc: "java-jdbc";
    an_outbox_in_java_with_spring: "java-spring";
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "fetches packages: make outbox-examples"]
async fn an_outbox_in_java_with_spring_skips_no_event_while_the_database_fails() -> Result<()> {
    const FAIL_TEN_TIMES: &str =
        "CREATE SEQUENCE attempts; ALTER TABLE payments ADD CHECK (nextval('attempts') > 10) NOT VALID";
    let (words, shop) = (built("java-spring").await?, Shop::open(&["service.sql"]).await?);
    shop.database.batch_execute(FAIL_TEN_TIMES).await?;
    Rows::of("order").key(1).table(shop.outbox).insert(&shop.database).await?;
    Rows::of("order").key(2).table(shop.outbox).insert(&shop.database).await?;
    assert_eq!(shop.published("written").await?.len(), 2);
    run(&words, &["read", &shop.postgres.url(), shop.broker(), "first", "2"]).await?;
    assert_eq!(shop.count("payments").await?, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "fetches packages: make outbox-examples"]
async fn an_outbox_in_sqlalchemy() -> Result<()> {
    check_model("sqlalchemy", "python place_order.py", "alembic check; alembic downgrade base; alembic upgrade head")
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "fetches packages: make outbox-examples"]
async fn an_outbox_in_django() -> Result<()> {
    check_model(
        "django",
        "python manage.py place_order",
        "python manage.py migrate shop zero; python manage.py migrate",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "fetches packages: make outbox-examples"]
async fn an_outbox_in_prisma() -> Result<()> {
    check_model("prisma", "node place_order.mjs", "prisma migrate reset --force").await
}
