import com.zaxxer.hikari.HikariDataSource;
import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.propagation.ContextPropagators;
import io.opentelemetry.sdk.OpenTelemetrySdk;
import io.opentelemetry.sdk.metrics.SdkMeterProvider;
import io.opentelemetry.sdk.metrics.data.HistogramPointData;
import io.opentelemetry.sdk.metrics.data.LongPointData;
import io.opentelemetry.sdk.testing.exporter.InMemoryMetricReader;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.io.StringReader;
import java.math.BigDecimal;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import org.postgresql.PGConnection;
import org.postgresql.copy.CopyManager;
import org.postgresql.core.BaseConnection;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionTemplate;
import pillion.Events;
import pillion.Events.Event;
import tools.jackson.databind.json.JsonMapper;

/** The handlers of ../objects.py. The worker borrows its connections, because its data source wraps the pool. */
public class Handlers {
    static final String UNDONE = "INSERT INTO effects (name) VALUES ('undone')";
    static final JsonMapper JSON = new JsonMapper();
    static final Events EVENTS = new Events().json(JSON::writeValueAsString, JSON::readValue);
    static final HikariDataSource POOL = new HikariDataSource();
    static final DataSource SOURCE = new DelegatingDataSource(POOL);
    static final JdbcClient JDBC = JdbcClient.create(SOURCE);
    static final Ledger LEDGER = transactional(new Ledger());

    static Connection keptConnection;
    static PreparedStatement keptStatement;
    static CopyManager keptCopier;

    public static class Ledger {
        @Transactional
        public void book(String name, boolean fails) {
            insert(name);
            if (fails) throw new IllegalStateException("refused");
        }

        @Transactional(readOnly = true)
        public String read() {
            return JDBC.sql("SELECT 'read'").query(String.class).single();
        }
    }

    interface Work {
        void run() throws Exception;
    }

    static Ledger transactional(Ledger ledger) {
        TransactionManager manager = new JdbcTransactionManager(SOURCE);
        var factory = new ProxyFactory(ledger);
        factory.addAdvice(new TransactionInterceptor(manager, new AnnotationTransactionAttributeSource()));
        return (Ledger) factory.getProxy();
    }

    static void insert(String name) {
        JDBC.sql("INSERT INTO effects (name) VALUES (?)").param(name).update();
    }

    /** Waits for the thread, so that its statement runs at a known point. */
    static void insertInThread(Connection db, String name) {
        CompletableFuture.runAsync(() -> fails(() -> db.createStatement().execute("INSERT INTO effects (name) VALUES ('" + name + "')"))).join();
    }

    static boolean fails(Work work) {
        try {
            work.run();
            return false;
        } catch (Exception _) {
            return true;
        }
    }

    static void handle(Connection db, Event event) throws Exception {
        JDBC.sql("SELECT set_config('test.key', ?, true)").param(event.key()).query().singleValue();
        switch (event.key()) {
            case "statement kept" -> {
                keptConnection = db;
                keptStatement = db.prepareStatement(UNDONE);
                keptCopier = db.unwrap(PGConnection.class).getCopyAPI();
            }
            case "statement late" -> {
                List<Work> calls = List.of(keptStatement::execute, keptConnection::createStatement, keptConnection::rollback,
                    () -> keptCopier.copyIn("COPY effects (name) FROM STDIN", new StringReader("undone")));
                calls.stream().filter(Handlers::fails).forEach(_ -> insert("refused"));
            }
            case "rollback after commit" -> {
                db.setAutoCommit(false);
                insert("kept");
                db.commit();
                db.rollback();
                insert("undone");
                db.rollback();
                insert("open");
            }
            case "prepared savepoint" -> {
                for (var sql : List.of("BEGIN", UNDONE, "ROLLBACK", "START TRANSACTION READ ONLY", "END")) db.prepareStatement(sql).execute();
                insert("kept");
            }
            case "quoted words" -> {
                db.createStatement().execute("SELECT E'\\'; rollback', $a$ $$; commit $a$, 1 AS \";abort\", 2 AS b$c$ /* /* */ ; commit */;");
                insert("kept");
            }
            case "copy" -> db.unwrap(PGConnection.class).getCopyAPI().copyIn("COPY effects (name) FROM STDIN", new StringReader("copied"));
            case "cursor" -> insert(Integer.toString(countInPortions(db)));
            case "transactional" -> {
                LEDGER.book("committed", false);
                fails(() -> LEDGER.book("undone", true));
                insert(LEDGER.read());
            }
            case "thread beside a commit" -> {
                new TransactionTemplate(new JdbcTransactionManager(SOURCE)).executeWithoutResult(_ -> insertInThread(db, "beside"));
                fails(() -> LEDGER.book("undone", true));
                insertInThread(db, "after");
            }
            case "wrapped connection" -> {
                var wrapped = new TransactionAwareDataSourceProxy(SOURCE).getConnection();
                insert(Boolean.toString(EVENTS.cancel(wrapped, "order", 1, "Unknown")));
            }
            case "keys" -> {
                for (var key : List.of(8L, new UUID(0, 7), new BigDecimal("1E+2"), Instant.parse("2027-03-01T00:00:00Z"))) {
                    EVENTS.emit(SOURCE, "order", key, "Sent", null);
                }
                JDBC.sql("INSERT INTO effects (name) SELECT aggregateid FROM outbox").update();
            }
            default -> fail(db, event);
        }
    }

    static int countInPortions(Connection db) throws SQLException {
        var statement = db.createStatement();
        statement.setFetchSize(10);
        var count = 0;
        for (var rows = statement.executeQuery("SELECT generate_series(1, 1000)"); rows.next(); ) count++;
        return count;
    }

    static void fail(Connection db, Event event) throws SQLException {
        insert("undone");
        switch (event.key()) {
            case "statement connection" -> fails(db.createStatement().getConnection()::commit);
            case "result connection" -> fails(db.createStatement().executeQuery("SELECT 1").getStatement().getConnection()::rollback);
            case "metadata connection" -> fails(db.getMetaData().getConnection()::rollback);
            case "unwrapped" -> fails(db.unwrap(BaseConnection.class)::rollback);
            case "batch" -> {
                var statement = db.createStatement();
                fails(() -> statement.addBatch("ROLLBACK"));
                statement.addBatch(UNDONE);
                fails(statement::executeBatch);
            }
            case "prepared" -> fails(db.prepareStatement("ROLLBACK; " + UNDONE)::execute);
            case "isolation" -> db.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
            case "transactional then failure" -> {
                LEDGER.book("undone", false);
                throw new IllegalStateException("afterwards");
            }
            case "thread beside a rollback" -> new TransactionTemplate(new JdbcTransactionManager(SOURCE)).executeWithoutResult(inner -> {
                insert("undone");
                insertInThread(db, "undone");
                inner.setRollbackOnly();
            });
            case "wrapped pool" -> {
                JdbcClient.create(POOL).sql(UNDONE).update();
                throw new IllegalStateException("afterwards");
            }
            case "requires new" -> {
                var separate = new TransactionTemplate(new JdbcTransactionManager(SOURCE));
                separate.setPropagationBehavior(TransactionTemplate.PROPAGATION_REQUIRES_NEW);
                separate.executeWithoutResult(_ -> separate.executeWithoutResult(_ -> EVENTS.emit(SOURCE, "order", 1, "Sent", null)));
            }
            case "payload" -> event.data(Integer.class);
            default -> throw new IllegalArgumentException("unknown case");
        }
        fails(() -> insert("undone"));
    }

    static void printTelemetry(InMemoryMetricReader reader, InMemorySpanExporter spans) {
        var totals = new HashMap<String, Long>();
        for (var instrument : reader.collectAllMetrics()) {
            if (!instrument.getInstrumentationScopeInfo().getName().equals("worker")) continue;
            for (var point : instrument.getData().getPoints()) {
                var type = point.getAttributes().get(AttributeKey.stringKey("pillion.outbox.event_type"));
                var outcome = point.getAttributes().get(AttributeKey.stringKey("pillion.outcome"));
                var count = point instanceof HistogramPointData histogram ? histogram.getCount() : ((LongPointData) point).getValue();
                totals.merge(String.join(" ", instrument.getName(), type, outcome), count, Long::sum);
            }
        }
        for (var span : spans.getFinishedSpanItems()) {
            if (span.getAttributes().get(AttributeKey.stringKey("error.type")) != null) totals.merge("spans with error.type", 1L, Long::sum);
            if (!span.getLinks().isEmpty()) totals.merge("links of " + span.getName(), (long) span.getLinks().size(), Long::sum);
        }
        totals.forEach((name, total) -> IO.println("telemetry: " + name + " " + total));
    }

    public static void main(String[] arguments) throws InterruptedException {
        var reader = InMemoryMetricReader.create();
        var spans = InMemorySpanExporter.create();
        OpenTelemetrySdk.builder()
            .setMeterProvider(SdkMeterProvider.builder().registerMetricReader(reader).build())
            .setTracerProvider(SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(spans)).build())
            .setPropagators(ContextPropagators.create(W3CTraceContextPropagator.getInstance()))
            .buildAndRegisterGlobal();

        POOL.setJdbcUrl(System.getenv("JDBC_DATABASE_URL"));
        POOL.setMaximumPoolSize(3);
        var worker = EVENTS.worker(Map.of("Case", Handlers::handle, "Batch", Events.batch((_, _) -> {}))).dataSource(SOURCE).start();
        while (!Files.exists(Path.of(System.getenv("RELEASE_FILE")))) Thread.sleep(50);
        worker.stop();
        printTelemetry(reader, spans);
    }
}
