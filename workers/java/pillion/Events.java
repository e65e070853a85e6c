// Pillion's worker for Java, version 2. `pillion generate worker java` writes this file, so do not edit it.
// It needs PostgreSQL's JDBC driver and io.opentelemetry:opentelemetry-api. For traces, use OpenTelemetry's Java agent.
package pillion;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import java.lang.System.Logger.Level;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;

/** Sends and handles the events of one service. */
@SuppressWarnings("try") // A scope is only closed, and never read.
public final class Events {
    private static final int VERSION = 2;
    private static final int HEARTBEAT_SECONDS = 5;
    /** The number of hanging handlers at which a worker ends. */
    private static final int ABANDONED_MAX = 10;

    private static final System.Logger LOG = System.getLogger(Events.class.getName());
    /** The worker's own statements get this parent, which is not sampled, so that the agent exports no spans for them. */
    private static final Span UNTRACED =
        Span.wrap(SpanContext.create("1".repeat(32), "1".repeat(16), TraceFlags.getDefault(), TraceState.getDefault()));

    private final String schema;

    /** A received event. Its payload is usually JSON, and {@code attempts} counts its earlier failures. */
    public record Event(long seq, String type, String id, String topic, String key, String payload, String traceContext, int attempts) {
        /** Returns the type, or the topic of an event without one. */
        public String name() {
            return type != null ? type : topic;
        }
    }

    /** Only statements on {@code db} share the event's transaction, which the worker commits unless the handler throws. */
    @FunctionalInterface
    public interface Handler {
        void handle(Connection db, Event event) throws Exception;
    }

    /** Uses the schema in EVENTS_SCHEMA, or else {@code pillion}. */
    public Events() {
        this(Objects.requireNonNullElse(System.getenv("EVENTS_SCHEMA"), ""));
    }

    public Events(String schema) {
        this.schema = '"' + (schema.isEmpty() ? "pillion" : schema).replace("\"", "\"\"") + '"';
    }

    /** Publishes an event to the topic {@code outbox.event.<aggregate>} if the connection's transaction commits. */
    public void emit(Connection db, String aggregate, String key, String type, String json) throws SQLException {
        query(db, "SELECT " + schema + ".emit(?, ?, ?, ?::jsonb, ?)", aggregate, key, type, json, traceContext(Context.current()));
    }

    /** Like {@link #emit}, but publishes the event at a later time. */
    public void schedule(Connection db, String aggregate, String key, String type, String json, Instant at) throws SQLException {
        var sql = "SELECT " + schema + ".schedule(?, ?, ?, ?::jsonb, ?, ?)";
        query(db, sql, aggregate, key, type, json, at.atOffset(ZoneOffset.UTC), traceContext(Context.current()));
    }

    /** Deletes a key's scheduled events of this type. Returns false if there are none, as after they were sent. */
    public boolean cancel(Connection db, String aggregate, String key, String type) throws SQLException {
        return !query(db, "SELECT 1 WHERE " + schema + ".cancel(?, ?, ?)", aggregate, key, type).isEmpty();
    }

    /**
     * Creates a worker with a handler for each event type, or for the topic of events without a type. Events of other
     * types are set aside until a worker has a handler for them.
     */
    public Worker worker(Map<String, Handler> handlers) {
        return new Worker(Map.copyOf(handlers));
    }

    /** Handles events. Choose its settings, and then call {@link #serve} or {@link #start}. */
    public final class Worker implements AutoCloseable {
        private final Map<String, Handler> handlers;
        private final String[] types;
        private String url = System.getenv("JDBC_DATABASE_URL");
        private int concurrency = 1;
        private Duration timeLimit = Duration.ofSeconds(60);
        private Duration stopTimeout = Duration.ofSeconds(8);

        private final ExecutorService threads = Executors.newCachedThreadPool(task -> {
            var thread = new Thread(task, "pillion-worker");
            thread.setDaemon(true);
            return thread;
        });
        private final CountDownLatch ready = new CountDownLatch(1);
        private final CountDownLatch stopping = new CountDownLatch(1);
        private final CompletableFuture<Void> done = new CompletableFuture<>();
        /** The idle slots take turns with this lock, so that they do not multiply the polls. */
        private final Object idle = new Object();
        private final Semaphore wake = new Semaphore(0);
        private final AtomicInteger abandoned = new AtomicInteger();
        private volatile boolean isStarted;
        /** Whether a stop has waited long enough for the handlers. */
        private volatile boolean isStopOverdue;
        private volatile Throwable fatalError;

        private Worker(Map<String, Handler> handlers) {
            this.handlers = handlers;
            this.types = handlers.keySet().toArray(String[]::new);
        }

        /** The JDBC URL of the service's database. The default is JDBC_DATABASE_URL. */
        public Worker url(String url) {
            this.url = url;
            return this;
        }

        /** The number of keys that are handled at once. Each needs a connection. The default is 1. */
        public Worker concurrency(int concurrency) {
            this.concurrency = concurrency;
            return this;
        }

        /** The time after which an attempt is rolled back and counts as a failure. The default is 60 seconds. */
        public Worker timeLimit(Duration timeLimit) {
            this.timeLimit = timeLimit;
            return this;
        }

        /** The time for which a stop waits for running handlers, before it rolls them back. The default is 8 seconds. */
        public Worker stopTimeout(Duration stopTimeout) {
            this.stopTimeout = stopTimeout;
            return this;
        }

        /** Handles events until SIGINT or SIGTERM. It throws if too many handlers hang. */
        public void serve() throws InterruptedException {
            Runtime.getRuntime().addShutdownHook(new Thread(this::stop));
            start().done().join();
        }

        /**
         * Handles events in background threads until {@link #stop}, and ignores signals. Returns once the worker has
         * reached its database, or after five seconds. It keeps trying either way.
         */
        public Worker start() throws InterruptedException {
            if (url == null || !url.startsWith("jdbc:")) {
                throw new IllegalStateException("expected a URL that starts with jdbc:, in JDBC_DATABASE_URL or from url()");
            }
            if (isStarted || handlers.isEmpty() || concurrency < 1 || timeLimit.toMillis() < 1 || stopTimeout.isNegative()) {
                throw new IllegalStateException("a worker starts only once, and needs a handler and positive settings");
            }
            isStarted = true;
            spawn(this::supervise);
            ready.await(HEARTBEAT_SECONDS, SECONDS);
            return this;
        }

        /** Completes after a stop, or exceptionally if the worker has ended by itself because too many handlers hang. */
        public CompletableFuture<Void> done() {
            return done.copy();
        }

        /** Stops taking events, and waits for the running handlers. */
        public void stop() {
            beginStop();
            if (isStarted) done.exceptionally(error -> null).join();
        }

        @Override
        public void close() {
            stop();
        }

        private void beginStop() {
            stopping.countDown();
            ready.countDown();
        }

        private boolean isStopping() {
            return stopping.getCount() == 0;
        }

        private void fail(Throwable error) {
            LOG.log(Level.ERROR, "the worker ends", error);
            fatalError = error;
            beginStop();
        }

        private void spawn(Task task) {
            threads.execute(() -> {
                try (var scope = Context.root().with(UNTRACED).makeCurrent()) {
                    task.run();
                } catch (Throwable error) {
                    fail(error);
                }
            });
        }

        private void supervise() throws InterruptedException {
            var running = new CountDownLatch(1 + concurrency);
            spawn(() -> keepConnected(this::sendHeartbeats, List.of(), running));
            ready.await();
            for (int slot = 0; slot < concurrency; slot++) {
                var failures = new ArrayList<Failure>(); // This outlasts a lost connection.
                spawn(() -> keepConnected(db -> runSlot(db, failures), failures, running));
            }

            stopping.await();
            running.await(stopTimeout.toMillis(), MILLISECONDS);
            isStopOverdue = true;
            running.await(1500, MILLISECONDS);
            threads.shutdown();
            if (fatalError == null) done.complete(null);
            else done.completeExceptionally(fatalError);
        }

        /** Calls {@code work} with a new connection whenever it has ended. After a stop, it does so only to record a failure. */
        private void keepConnected(Work work, List<Failure> failures, CountDownLatch running) throws InterruptedException {
            var settings = new Properties();
            settings.setProperty("prepareThreshold", "0"); // PgBouncer may not keep prepared statements.
            // This bounds the worker's own statements. It never ends a handler's statement before the time limit does.
            settings.setProperty("socketTimeout", Long.toString(Math.min(timeLimit.toSeconds(), 2_000_000) + 60));
            // The driver logs a URL that it cannot parse, so the password is passed separately.
            var password = Pattern.compile("(?<=[?&])password=([^&]*)&?").matcher(url);
            var address = password.replaceAll(match -> {
                settings.setProperty("password", URLDecoder.decode(match.group(1), StandardCharsets.UTF_8));
                return "";
            });
            try {
                while (!done.isDone() && (!isStopping() || !failures.isEmpty())) {
                    try (var db = DriverManager.getConnection(address, settings)) {
                        db.setAutoCommit(false);
                        work.run(db);
                    } catch (SQLException error) {
                        var isMissing = "42883".equals(error.getSQLState()) || "3F000".equals(error.getSQLState());
                        var action = isMissing ? "check EVENTS_SCHEMA, or run `pillion setup --apply`" : "reconnecting in a second";
                        // A driver's error may quote the URL, which may have other secrets.
                        LOG.log(Level.WARNING, action + ": " + error.toString().replace(address, "the JDBC URL"));
                        Thread.sleep(1000);
                    }
                }
            } finally {
                running.countDown();
            }
        }

        /** Requests the handlers' event types. */
        private void sendHeartbeats(Connection db) throws SQLException, InterruptedException {
            for (var isFirst = true; !isStopping(); isFirst = false) {
                begin(db);
                var messages = query(db, "SELECT " + schema + ".received_events_heartbeat(?, ?)", types, VERSION);
                db.commit();
                if (isFirst) messages.forEach(message -> LOG.log(Level.WARNING, message[0]));
                ready.countDown();
                stopping.await(HEARTBEAT_SECONDS, SECONDS);
            }
        }

        /** Handles one event after another. */
        private void runSlot(Connection db, List<Failure> failures) throws SQLException, InterruptedException {
            var take = "SELECT seq, nullif(type, ''), id, topic, key, payload, coalesce(tracingspancontext, ''), attempts, "
                + schema + ".received_events_attempt(?) FROM " + schema + ".received_events_take_types(?)";
            for (var wasIdle = false; !db.isClosed(); ) {
                if (!failures.isEmpty()) {
                    // The rollback has returned the event. This delays its key, while other keys continue.
                    var failure = failures.get(0);
                    db.rollback();
                    begin(db);
                    query(db, "SELECT " + schema + ".received_events_abort(?, ?, ?)", failure.seq(), failure.reason(), failure.attempt());
                    db.commit();
                    failures.clear();
                }
                if (isStopping()) return;

                begin(db);
                var rows = query(db, take, timeLimit.toMillis() / 1000.0, types);
                if (rows.isEmpty()) {
                    db.commit();
                    synchronized (idle) {
                        if (!isStopping()) wake.tryAcquire(200, MILLISECONDS);
                    }
                } else {
                    if (wasIdle && concurrency > 1 && wake.availablePermits() == 0) wake.release();
                    var row = rows.get(0);
                    var event = new Event(Long.parseLong(row[0]), row[1], row[2], row[3], row[4], row[5], row[6], Integer.parseInt(row[7]));
                    var error = attempt(db, event);
                    if (error != null) failures.add(new Failure(event.seq(), error.toString().replace("\0", ""), Long.parseLong(row[8])));
                }
                wasIdle = rows.isEmpty();
            }
        }

        /** Runs the handler in another thread, so that this one can time it. Returns the error, or null after a commit. */
        private Throwable attempt(Connection db, Event event) throws SQLException, InterruptedException {
            var context = startConsumerSpan(event);
            var span = Span.fromContext(context);
            var hasEnded = new CompletableFuture<Void>();
            var handling = threads.submit(() -> {
                try (var scope = UNTRACED.makeCurrent()) {
                    handleAndCommit(db, event, context);
                    return null;
                } finally {
                    hasEnded.complete(null);
                }
            });
            var error = await(handling);
            if (error instanceof AbortedException) {
                db.abort(Runnable::run); // The transaction can now never commit.
                handling.cancel(true);
                CompletableFuture.delayedExecutor(500, MILLISECONDS).execute(() -> abandonUnlessEnded(hasEnded));
            }
            if (error != null) {
                LOG.log(Level.ERROR, "event " + event.seq() + " failed", error);
                span.recordException(error).setStatus(StatusCode.ERROR, error.toString());
            }
            span.end();
            return error;
        }

        private void handleAndCommit(Connection db, Event event, Context context) throws Exception {
            // The events that the handler sends or schedules with SQL of its own become children of its span too.
            var lines = traceContext(context);
            if (lines != null) query(db, "SELECT set_config('pillion.taken_context', ?, true)", lines);
            try (var scope = context.makeCurrent()) {
                handlers.get(event.name()).handle(db, event);
            }
            query(db, "SELECT 1"); // This fails after an ignored SQL error, whereas COMMIT would silently roll back.
            db.commit();
        }

        /** Returns the handler's error, or a timeout, or null if it has committed. */
        private Throwable await(Future<?> handling) throws InterruptedException {
            var start = System.nanoTime();
            while (true) {
                try {
                    handling.get(100, MILLISECONDS);
                    return null;
                } catch (ExecutionException error) {
                    return error.getCause();
                } catch (TimeoutException notYet) {
                    if (isStopOverdue) return new AbortedException("the worker stopped before the handler finished");
                    if (Duration.ofNanos(System.nanoTime() - start).compareTo(timeLimit) >= 0) {
                        return new AbortedException("the handler exceeded its time limit of " + timeLimit.toMillis() / 1000.0 + " s");
                    }
                }
            }
        }

        private void abandonUnlessEnded(CompletableFuture<Void> hasEnded) {
            if (hasEnded.isDone()) return;
            if (abandoned.incrementAndGet() >= ABANDONED_MAX && !isStopping()) {
                fail(new IllegalStateException(ABANDONED_MAX + " handlers hang. Give their calls a timeout, and restart"));
            }
            hasEnded.thenRun(abandoned::decrementAndGet);
        }
    }

    private record Failure(long seq, String reason, long attempt) {}

    /** The error of an attempt that the worker has ended. */
    private static final class AbortedException extends Exception {
        private static final long serialVersionUID = 1;

        AbortedException(String reason) {
            super(reason, null, false, false);
        }
    }

    private interface Task {
        void run() throws InterruptedException;
    }

    private interface Work {
        void run(Connection db) throws SQLException, InterruptedException;
    }

    private static void begin(Connection db) throws SQLException {
        query(db, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
    }

    /** Runs a statement, and returns its rows as text. */
    private static List<String[]> query(Connection db, String sql, Object... parameters) throws SQLException {
        var rows = new ArrayList<String[]>();
        try (var statement = db.prepareStatement(sql)) {
            for (int i = 0; i < parameters.length; i++) statement.setObject(i + 1, parameters[i]);
            var result = statement.execute() ? statement.getResultSet() : null;
            while (result != null && result.next()) {
                var row = new String[result.getMetaData().getColumnCount()];
                for (int i = 0; i < row.length; i++) row[i] = result.getString(i + 1);
                rows.add(row);
            }
        }
        return rows;
    }

    /** Continues the event's trace with its baggage. */
    private static Context startConsumerSpan(Event event) {
        var carrier = new HashMap<String, String>();
        for (var line : event.traceContext().split("\n")) {
            var entry = line.split("=", 2);
            if (entry.length == 2) carrier.put(entry[0], entry[1]);
        }
        var telemetry = GlobalOpenTelemetry.get();
        var parent = telemetry.getPropagators().getTextMapPropagator().extract(Context.root(), carrier, new MapGetter());
        return parent.with(telemetry.getTracer("worker").spanBuilder("process " + event.name())
            .setParent(parent)
            .setSpanKind(SpanKind.CONSUMER)
            .setAttribute("messaging.destination.name", event.topic())
            .setAttribute("messaging.message.id", event.id())
            .startSpan());
    }

    /** Returns the context as the outbox stores it, or null outside a trace. */
    private static String traceContext(Context context) {
        var lines = new StringJoiner("\n");
        var propagator = GlobalOpenTelemetry.get().getPropagators().getTextMapPropagator();
        propagator.inject(context, lines, (all, name, value) -> all.add(name + "=" + value));
        return lines.toString().contains("traceparent=") ? lines.toString() : null;
    }

    private static final class MapGetter implements TextMapGetter<Map<String, String>> {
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
}
