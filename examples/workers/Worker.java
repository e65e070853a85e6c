// A worker for Java, with JDBC. It handles the events in JDBC_DATABASE_URL until SIGINT or SIGTERM.
// It needs io.opentelemetry:opentelemetry-api. For traces, start it with OpenTelemetry's Java agent.
import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

@SuppressWarnings("try") // A scope is only closed, and never read.
public class Worker {
    /** The schema of the outbox and of the received events. */
    static final String SCHEMA = "pillion";

    /** The interval at which the worker tells the database which event types it handles. */
    static final long REQUEST_NANOS = TimeUnit.SECONDS.toNanos(5);

    /**
     * A handler for each event type, or for the topic of events without a type. Events of other types are set aside until a
     * worker has a handler for them.
     */
    static final Map<String, Handler> HANDLERS = Map.of("OrderPlaced", Worker::createInvoice);

    /** Only statements on {@code db} share the event's transaction. */
    static void createInvoice(Connection db, Event event) throws Exception {
        // Your code goes here.
        execute(db, """
            INSERT INTO %s.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
            VALUES (gen_random_uuid(), 'invoice', ?, 'InvoiceCreated', ?::jsonb,
                    nullif(current_setting('pillion.taken_context', true), ''))""".formatted(SCHEMA),
            event.key(), event.payload());
    }

    record Event(long seq, String type, String id, String topic, String key, String payload, String traceContext) {
        String name() {
            return type != null ? type : topic;
        }
    }

    record Failure(long seq, String error) {}

    interface Handler {
        void handle(Connection db, Event event) throws Exception;
    }

    private static final OpenTelemetry TELEMETRY = GlobalOpenTelemetry.get();

    /** The worker's own statements get this parent, which is not sampled, so that the agent exports no spans for them. */
    private static final Span UNTRACED =
        Span.wrap(SpanContext.create("1".repeat(32), "1".repeat(16), TraceFlags.getDefault(), TraceState.getDefault()));

    private static volatile boolean stopping;
    private static final AtomicBoolean IS_LOOPING = new AtomicBoolean();
    private static Failure failure; // This outlasts a lost connection.

    static void execute(Connection db, String sql, Object... parameters) throws SQLException {
        try (var statement = db.prepareStatement(sql)) {
            for (int i = 0; i < parameters.length; i++) statement.setObject(i + 1, parameters[i]);
            statement.execute();
        }
    }

    static Connection connect() throws SQLException {
        var settings = new Properties();
        settings.setProperty("prepareThreshold", "0"); // PgBouncer may not keep prepared statements.
        var db = DriverManager.getConnection(System.getenv("JDBC_DATABASE_URL"), settings);
        db.setAutoCommit(false);
        return db;
    }

    /** Keeps the handlers' events from being set aside, and returns those that were. The result is for the log. */
    static List<String> requestTypes(Connection db) throws SQLException {
        execute(db, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        var messages = new ArrayList<String>();
        try (var statement = db.prepareStatement("SELECT " + SCHEMA + ".received_events_request(?)")) {
            statement.setArray(1, db.createArrayOf("text", HANDLERS.keySet().toArray()));
            var rows = statement.executeQuery();
            while (rows.next()) messages.add(rows.getString(1));
        }
        db.commit();
        return messages;
    }

    /** Requests the types on a second connection if a slow handler occupies the first. */
    static void requestIfBusy() {
        if (IS_LOOPING.getAndSet(false)) return;
        try (var scope = UNTRACED.makeCurrent(); var db = connect()) {
            requestTypes(db);
        } catch (SQLException error) {
            System.err.println("cannot request the event types: " + error);
        }
    }

    static void serve(Connection db) throws SQLException, InterruptedException {
        requestTypes(db).forEach(System.err::println);
        var requestedAt = System.nanoTime();
        while (!stopping) {
            IS_LOOPING.set(true);
            if (System.nanoTime() - requestedAt > REQUEST_NANOS) {
                requestTypes(db);
                requestedAt = System.nanoTime();
            }
            if (!handleNext(db)) Thread.sleep(200);
        }
    }

    static boolean handleNext(Connection db) throws SQLException {
        if (failure != null) {
            execute(db, "SELECT " + SCHEMA + ".received_events_fail(?, ?)", failure.seq(), failure.error());
            db.commit();
            failure = null;
        }
        var event = take(db);
        if (event == null) {
            db.commit();
            return false;
        }
        var context = startConsumerSpan(event);
        var span = Span.fromContext(context);
        try {
            shareTraceContext(db, context);
            try (var scope = context.makeCurrent()) {
                HANDLERS.get(event.name()).handle(db, event);
            }
            execute(db, "SELECT 1"); // This fails after an ignored SQL error, whereas COMMIT would silently roll back.
            db.commit();
        } catch (Exception error) {
            error.printStackTrace();
            failure = new Failure(event.seq(), error.toString().replace("\0", ""));
            span.recordException(error).setStatus(StatusCode.ERROR, failure.error());
            db.rollback();
        } finally {
            span.end();
        }
        return true;
    }

    /** Returns null if no event is ready. */
    static Event take(Connection db) throws SQLException {
        execute(db, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        var sql = """
            SELECT seq, nullif(type, ''), id, topic, key, payload, coalesce(tracingspancontext, '')
            FROM %s.received_events_take_types(?)""".formatted(SCHEMA);
        try (var statement = db.prepareStatement(sql)) {
            statement.setArray(1, db.createArrayOf("text", HANDLERS.keySet().toArray()));
            var row = statement.executeQuery();
            if (!row.next()) return null;
            return new Event(row.getLong(1), row.getString(2), row.getString(3), row.getString(4), row.getString(5),
                row.getString(6), row.getString(7));
        }
    }

    /** Continues the event's trace with its baggage. */
    static Context startConsumerSpan(Event event) {
        var carrier = new HashMap<String, String>();
        for (var line : event.traceContext().split("\n")) {
            var entry = line.split("=", 2);
            if (entry.length == 2) carrier.put(entry[0], entry[1]);
        }
        var parent = TELEMETRY.getPropagators().getTextMapPropagator().extract(Context.root(), carrier, new MapGetter());
        return parent.with(TELEMETRY.getTracer("worker").spanBuilder("process " + event.name())
            .setParent(parent)
            .setSpanKind(SpanKind.CONSUMER)
            .setAttribute("messaging.destination.name", event.topic())
            .setAttribute("messaging.message.id", event.id())
            .startSpan());
    }

    /** Makes the context's span the parent of the events that the transaction sends or schedules. */
    static void shareTraceContext(Connection db, Context context) throws SQLException {
        var lines = new StringJoiner("\n");
        TELEMETRY.getPropagators().getTextMapPropagator().inject(context, lines, (all, name, value) -> all.add(name + "=" + value));
        if (lines.toString().contains("traceparent=")) {
            execute(db, "SELECT set_config('pillion.taken_context', ?, true)", lines.toString());
        }
    }

    static class MapGetter implements TextMapGetter<Map<String, String>> {
        @Override
        @SuppressWarnings("deprecation") // Earlier versions of the API require this method.
        public Iterable<String> keys(Map<String, String> carrier) {
            return carrier.keySet();
        }

        @Override
        public String get(Map<String, String> carrier, String name) {
            return carrier.get(name);
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        var stopped = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            stopped.join();
        }));
        var timer = Executors.newSingleThreadScheduledExecutor();
        timer.scheduleWithFixedDelay(Worker::requestIfBusy, REQUEST_NANOS, REQUEST_NANOS, TimeUnit.NANOSECONDS);
        try (var scope = UNTRACED.makeCurrent()) {
            while (!stopping) {
                try (var db = connect()) {
                    serve(db);
                } catch (SQLException error) {
                    var isOutdated = "42883".equals(error.getSQLState());
                    var action = isOutdated ? "run `pillion setup --apply` to update the SQL functions" : "reconnecting in a second";
                    System.err.println(action + ": " + error);
                    Thread.sleep(1000);
                }
            }
        } finally {
            timer.shutdownNow();
            stopped.complete(null);
        }
    }
}
