// Pillion's worker for Java, version 4. `pillion generate worker java` writes this file, so do not edit it.
// It needs PostgreSQL's JDBC driver and io.opentelemetry:opentelemetry-api. For traces and metrics, use OpenTelemetry's Java agent.
package pillion;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.common.Attributes;
import io.opentelemetry.api.metrics.DoubleHistogram;
import io.opentelemetry.api.metrics.LongCounter;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import java.lang.System.Logger.Level;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.math.BigDecimal;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.Set;
import java.util.StringJoiner;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.sql.DataSource;

/** Sends and handles the events of one service. */
@SuppressWarnings("try") // A scope is only closed, and never read.
public final class Events {
    private static final int VERSION = 4;
    private static final Duration HEARTBEAT = Duration.ofSeconds(5);
    /** The interval of polls, and of checks of the time limits. */
    private static final Duration TICK = Duration.ofMillis(200);
    /** The limit for the worker's own statements, after which a connection counts as dead. */
    private static final Duration STATEMENT_LIMIT = Duration.ofSeconds(30);
    /** The number of hanging handlers at which a worker ends. */
    private static final int ABANDONED_MAX = 10;
    private static final int BATCH_SIZE_MAX = 10_000;
    private static final String ENDED = "a handler must not commit or roll back the transaction of its event";
    private static final String NO_MAPPER = "only JSON text works without a mapper. Pass the service's own, as in "
        + "new Events().json(mapper::writeValueAsString, mapper::readValue)";

    private static final System.Logger LOG = System.getLogger(Events.class.getName());
    /** The worker's own statements get this parent, which is not sampled, so that the agent exports no spans for them. */
    private static final Span UNTRACED =
        Span.wrap(SpanContext.create("1".repeat(32), "1".repeat(16), TraceFlags.getDefault(), TraceState.getDefault()));

    private final String schema;
    private final JsonWriter writer;
    private final JsonReader reader;

    /** A received event. Its payload is usually JSON, and {@code attempts} counts its earlier failures. */
    public record Event(long seq, String type, String id, String topic, String key, String payload, String traceContext, int attempts,
        Instant sentAt, JsonReader reader) {
        /** Creates an event that has just been sent and has no mapper, as for a test of a handler. */
        public Event(long seq, String type, String id, String topic, String key, String payload, String traceContext, int attempts) {
            this(seq, type, id, topic, key, payload, traceContext, attempts, Instant.now(), Events::readWithoutMapper);
        }

        /** Returns the type, or the topic of an event without one. */
        public String name() {
            return type != null ? type : topic;
        }

        /** Parses the payload with the mapper from {@link Events#json}. Returns null if the event has none. */
        public <T> T data(Class<T> dataType) {
            try {
                return payload == null ? null : reader.read(payload, dataType);
            } catch (Exception error) {
                throw new IllegalArgumentException("cannot parse the payload of event " + seq, error);
            }
        }
    }

    /** Converts a payload to JSON text. */
    @FunctionalInterface
    public interface JsonWriter {
        String write(Object payload) throws Exception;
    }

    /** Converts JSON text to a payload. */
    @FunctionalInterface
    public interface JsonReader {
        <T> T read(String json, Class<T> type) throws Exception;
    }

    /**
     * Only statements on {@code db} share the event's transaction, which the worker commits unless the handler throws.
     * The connection appears to be in auto-commit mode. A transaction that the handler begins on it becomes a savepoint,
     * and any other commit or rollback fails the attempt.
     *
     * <p>The driver's own objects from {@code unwrap} cannot be revoked, so the worker reconnects after an attempt that gets one.
     */
    @FunctionalInterface
    public interface Handler {
        void handle(Connection db, Event event) throws Exception;
    }

    /** Handles several events of one type in one transaction, with each key's events in order. See {@link #batch}. */
    @FunctionalInterface
    public interface BatchHandler {
        void handle(Connection db, List<Event> events) throws Exception;
    }

    /** A handler throws this to roll back and get its event again after a delay. It does not count as a failure. */
    public static final class RetryAfter extends RuntimeException {
        private static final long serialVersionUID = 1;
        private final Duration delay;
        private final boolean isWholeType;

        public RetryAfter(Duration delay) {
            this(delay, false);
        }

        private RetryAfter(Duration delay, boolean isWholeType) {
            super("retry after " + seconds(delay) + " s");
            this.delay = delay;
            this.isWholeType = isWholeType;
        }

        /** No worker takes any event of this type during the delay. */
        public static RetryAfter wholeType(Duration delay) {
            return new RetryAfter(delay, true);
        }

        public Duration delay() {
            return delay;
        }

        public boolean isWholeType() {
            return isWholeType;
        }
    }

    /** A handler throws this to roll back and discard its event. An operator can see the reason, and redeliver the event. */
    public static final class Discard extends RuntimeException {
        private static final long serialVersionUID = 1;

        public Discard(String reason) {
            super(Objects.requireNonNullElse(reason, ""));
        }
    }

    public enum ScheduleOption {
        /** The event starts a trace of its own, instead of continuing the current one. */
        NEW_TRACE
    }

    /** Uses the schema in EVENTS_SCHEMA, or else {@code pillion}. */
    public Events() {
        this(Objects.requireNonNullElse(System.getenv("EVENTS_SCHEMA"), ""));
    }

    public Events(String schema) {
        var quoted = '"' + (schema.isEmpty() ? "pillion" : schema).replace("\"", "\"\"") + '"';
        this(quoted, Events::writeWithoutMapper, Events::readWithoutMapper);
    }

    private Events(String quotedSchema, JsonWriter writer, JsonReader reader) {
        this.schema = quotedSchema;
        this.writer = writer;
        this.reader = reader;
    }

    /** Returns a copy that converts payloads with the service's mapper, as in {@code json(mapper::writeValueAsString, mapper::readValue)}. */
    public Events json(JsonWriter writer, JsonReader reader) {
        return new Events(schema, Objects.requireNonNull(writer), Objects.requireNonNull(reader));
    }

    /**
     * Publishes an event to the topic {@code outbox.event.<aggregate>} if the connection's transaction commits. The key
     * becomes text, so 42 and "42" are the same key. A String payload is JSON text, and any other needs {@link #json}.
     *
     * @throws IllegalStateException if the connection is outside a transaction
     * @throws IllegalArgumentException if a text has half of a surrogate pair, or the payload has NaN or an infinity
     */
    public void emit(Connection db, String aggregate, Object key, String type, Object payload) throws SQLException {
        var sql = "SELECT " + schema + ".emit(?, ?, ?, ?::jsonb, ?)";
        send(db, sql, aggregate, keyText(key), type, jsonText(payload), traceContext(Context.current()));
    }

    /** Like {@link #emit}, but publishes the event at a later time. */
    public void schedule(Connection db, String aggregate, Object key, String type, Object payload, Instant at, ScheduleOption... options)
        throws SQLException {
        var lines = List.of(options).contains(ScheduleOption.NEW_TRACE) ? "" : traceContext(Context.current());
        var sql = "SELECT " + schema + ".schedule(?, ?, ?, ?::jsonb, ?, ?)";
        send(db, sql, aggregate, keyText(key), type, jsonText(payload), at.atOffset(ZoneOffset.UTC), lines);
    }

    /** Deletes a key's scheduled events of this type. Returns false if there are none, as after they were sent. */
    public boolean cancel(Connection db, String aggregate, Object key, String type) throws SQLException {
        return !send(db, "SELECT 1 WHERE " + schema + ".cancel(?, ?, ?)", aggregate, keyText(key), type).isEmpty();
    }

    /** Sends in Spring's current transaction on the data source, or in that of the running handler. Its errors are Spring's. */
    public void emit(DataSource source, String aggregate, Object key, String type, Object payload) {
        try {
            emit(Spring.currentConnection(source), aggregate, key, type, payload);
        } catch (SQLException error) {
            throw Spring.translate(error);
        }
    }

    /** Schedules in Spring's current transaction on the data source, or in that of the running handler. */
    public void schedule(DataSource source, String aggregate, Object key, String type, Object payload, Instant at, ScheduleOption... options) {
        try {
            schedule(Spring.currentConnection(source), aggregate, key, type, payload, at, options);
        } catch (SQLException error) {
            throw Spring.translate(error);
        }
    }

    /** Cancels in Spring's current transaction on the data source, or in that of the running handler. */
    public boolean cancel(DataSource source, String aggregate, Object key, String type) {
        try {
            return cancel(Spring.currentConnection(source), aggregate, key, type);
        } catch (SQLException error) {
            throw Spring.translate(error);
        }
    }

    /** Lets a handler take up to 100 events at once. */
    public static Handler batch(BatchHandler handler) {
        return batch(handler, 100);
    }

    /** Lets a handler take up to {@code size} events at once. Pass the result to {@link #worker} without wrapping it. */
    public static Handler batch(BatchHandler handler, int size) {
        if (size < 1 || size > BATCH_SIZE_MAX) {
            throw new IllegalArgumentException("the size of a batch must be between 1 and " + BATCH_SIZE_MAX);
        }
        return new Batch(Objects.requireNonNull(handler), size);
    }

    private record Batch(BatchHandler handler, int size) implements Handler {
        @Override
        public void handle(Connection db, Event event) throws Exception {
            handler.handle(db, List.of(event));
        }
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
        private String url = System.getenv("JDBC_DATABASE_URL");
        private DataSource dataSource;
        private int concurrency = 1;
        private Duration timeLimit = Duration.ofSeconds(60);
        private Duration stopTimeout = Duration.ofSeconds(8);
        private List<String> givenUp = List.of();
        private final CompletableFuture<Void> done = new CompletableFuture<>();
        private volatile Supervisor supervisor;
        private volatile boolean isStopped;

        private Worker(Map<String, Handler> handlers) {
            this.handlers = handlers;
        }

        /** The JDBC URL of the service's database. The default is JDBC_DATABASE_URL. */
        public Worker url(String url) {
            this.url = url;
            return this;
        }

        /**
         * The service's data source, instead of a URL. The worker opens connections of its own with the settings of a
         * HikariDataSource. From any other, it borrows one for each concurrent key and one more, until it stops.
         * In a handler, Spring's JDBC classes and transactions on this data source use the event's transaction.
         */
        public Worker dataSource(DataSource dataSource) {
            this.dataSource = dataSource;
            return this;
        }

        /** The number of keys or batches that are handled at once. Each needs a connection. The default is 1. */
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

        /** The types whose handlers have been removed. Their events are ignored once no worker handles them. */
        public Worker givenUp(String... types) {
            this.givenUp = List.of(types);
            return this;
        }

        /** Handles events until SIGINT or SIGTERM. It throws if the worker cannot start, or too many handlers hang. */
        public void serve() throws InterruptedException {
            Runtime.getRuntime().addShutdownHook(new Thread(this::stop));
            start().done().join();
        }

        /**
         * Handles events in background threads until {@link #stop}, and ignores signals. Returns once the worker has
         * reached its database, or after five seconds. It keeps trying either way.
         *
         * @throws IllegalStateException if a setting is invalid, or the connection's isolation level cannot be supported
         */
        public Worker start() throws InterruptedException {
            if (supervisor != null || handlers.isEmpty() || concurrency < 1 || !timeLimit.isPositive() || stopTimeout.isNegative()) {
                throw new IllegalStateException("a worker starts only once, and needs a handler and positive settings");
            }
            if (givenUp.stream().anyMatch(handlers::containsKey)) {
                throw new IllegalStateException("givenUp must have only event types that have no handler");
            }
            Spring.refuseRouting(dataSource);
            var connector = dataSource != null ? new DataSourceConnector(dataSource) : UrlConnector.parse(url);
            var settings = new Settings(schema + ".received_events", handlers, givenUp, concurrency, timeLimit, stopTimeout, dataSource, reader);
            supervisor = new Supervisor(settings, connector, done);
            if (isStopped) supervisor.beginStop();
            supervisor.start();
            return this;
        }

        /** Completes after a stop, or exceptionally if the worker has ended by itself, as when too many handlers hang. */
        public CompletableFuture<Void> done() {
            return done.copy();
        }

        /** Stops taking events, and waits for the running handlers. */
        public void stop() {
            isStopped = true;
            if (supervisor == null) return;
            supervisor.beginStop();
            done.exceptionally(_ -> null).join();
        }

        @Override
        public void close() {
            stop();
        }
    }

    /** {@code functions} is the common start of the SQL functions' names. */
    private record Settings(String functions, Map<String, Handler> handlers, List<String> givenUp, int concurrency, Duration timeLimit,
        Duration stopTimeout, DataSource dataSource, JsonReader reader) {
        String[] types() {
            return handlers.keySet().stream().sorted().toArray(String[]::new);
        }

        int[] batchSizes() {
            return Stream.of(types()).mapToInt(type -> handlers.get(type) instanceof Batch batch ? batch.size() : 1).toArray();
        }
    }

    /** The outcome of an attempt that has been rolled back. */
    private record Report(long[] seqs, long attempt, String outcome, String reason, Duration delay) {}

    /** The events that an open transaction has taken. */
    private record Take(List<Event> events, long attempt) {}

    /** Runs the heartbeats and each slot in a thread with a connection of its own, and enforces their time limits. */
    private static final class Supervisor {
        private final Settings settings;
        private final Connector connector;
        private final CompletableFuture<Void> done;
        private final CountDownLatch ready = new CountDownLatch(1);
        private final CountDownLatch stopping = new CountDownLatch(1);
        /** It counts the heartbeats and the slots, whose threads may change. */
        private final CountDownLatch running;
        private final Set<Session> sessions = ConcurrentHashMap.newKeySet();
        /** One idle slot is woken at a time, so that the slots do not multiply the polls. */
        private final BlockingQueue<Boolean> wake = new ArrayBlockingQueue<>(1);
        private final AtomicInteger abandoned = new AtomicInteger();
        private final AtomicReference<RuntimeException> fatalError = new AtomicReference<>();
        private volatile Telemetry telemetry;

        Supervisor(Settings settings, Connector connector, CompletableFuture<Void> done) {
            this.settings = settings;
            this.connector = connector;
            this.done = done;
            this.running = new CountDownLatch(1 + settings.concurrency());
        }

        void start() throws InterruptedException {
            spawn(this::supervise);
            ready.await(HEARTBEAT.toMillis(), MILLISECONDS);
            if (fatalError.get() != null) throw fatalError.get();
        }

        void beginStop() {
            stopping.countDown();
            ready.countDown();
            wakeSlot();
        }

        private boolean isStopping() {
            return stopping.getCount() == 0;
        }

        private void wakeSlot() {
            wake.offer(true);
        }

        private void fail(String reason, Throwable cause) {
            if (fatalError.compareAndSet(null, new IllegalStateException(reason, cause))) LOG.log(Level.ERROR, reason, cause);
            beginStop();
        }

        private void spawn(Task task) {
            Thread.ofPlatform().name("pillion-worker").daemon().start(() -> {
                try (var _ = Context.root().with(UNTRACED).makeCurrent()) {
                    task.run();
                } catch (Throwable error) {
                    fail("the worker ends: " + error, error);
                }
            });
        }

        private void supervise() throws InterruptedException {
            try {
                spawn(() -> {
                    keepConnected(this::sendHeartbeats, () -> !isStopping());
                    running.countDown();
                });
                tickUntil(ready, ChronoUnit.FOREVER.getDuration());
                for (int i = 0; i < settings.concurrency(); i++) spawn(new Slot(null));
                tickUntil(stopping, ChronoUnit.FOREVER.getDuration());

                tickUntil(running, settings.stopTimeout());
                for (var session : sessions) {
                    if (session.attempt != null) session.cut("the worker stopped before the handler finished");
                }
                tickUntil(running, Duration.ofMillis(1500));
                sessions.forEach(session -> session.cut("the worker has stopped"));
            } finally {
                if (fatalError.get() == null) done.complete(null);
                else done.completeExceptionally(fatalError.get());
            }
        }

        private void tickUntil(CountDownLatch latch, Duration limit) throws InterruptedException {
            var deadline = Deadline.after(limit);
            while (!deadline.hasPassed() && !latch.await(Math.min(TICK.toNanos(), deadline.nanosLeft()), NANOSECONDS)) {
                sessions.forEach(Session::enforceLimits);
                // A retry sends no notification, and neither does a pooler pass any on.
                wakeSlot();
            }
        }

        /** Calls {@code work} with a new connection whenever it has ended. */
        private void keepConnected(Work work, BooleanSupplier isNeeded) throws InterruptedException {
            while (!done.isDone() && isNeeded.getAsBoolean()) {
                try {
                    connectAndRun(work);
                } catch (SQLException error) {
                    if (done.isDone() || !isNeeded.getAsBoolean()) return;
                    var state = String.valueOf(error.getSQLState());
                    if (state.equals("25006")) leaveServersExcept(null);
                    var isMissing = state.equals("42883") || state.equals("3F000");
                    var advice = isMissing ? "check EVENTS_SCHEMA, upgrade pillion, or run `pillion setup --apply`" : "reconnecting in a second";
                    LOG.log(Level.WARNING, advice + ": " + describe(error));
                    Thread.sleep(1000);
                }
            }
        }

        private void connectAndRun(Work work) throws SQLException, InterruptedException {
            var session = connector.connect(settings);
            sessions.add(session);
            try {
                session.begin();
                work.run(session);
            } catch (SQLException error) {
                if (session.server == null && "0A000".equals(error.getSQLState())) fail("the worker cannot start: " + error.getMessage(), null);
                else throw session.explain(error);
            } finally {
                session.close();
                sessions.remove(session);
            }
        }

        /** A connection to a replaced server may never report an error, so it is cut even if a handler is using it. */
        private void leaveServersExcept(String server) {
            for (var session : sessions) {
                if (session.server != null && !session.server.equals(server)) {
                    session.cut("the database's server has been replaced, or has become read-only");
                }
            }
        }

        /** Requests the handlers' event types, and wakes an idle slot when events arrive. */
        private void sendHeartbeats(Session session) throws SQLException {
            leaveServersExcept(session.server);
            session.listen();
            var sql = "SELECT " + settings.functions() + "_heartbeat(?, ?, ?)";
            for (var isFirst = true; !isStopping(); isFirst = false) {
                var messages = session.runAlone(sql, settings.types(), VERSION, settings.givenUp().toArray(String[]::new));
                if (isFirst) messages.forEach(message -> LOG.log(Level.WARNING, message[0]));
                ready.countDown();
                for (var next = Deadline.after(HEARTBEAT); !next.hasPassed() && !isStopping(); ) {
                    if (session.awaitNotification()) wakeSlot();
                }
            }
        }

        /** Makes one attempt after another. Handlers run in its thread, so a new slot replaces one whose handler is aborted. */
        private final class Slot implements Task {
            /** It outlasts a lost connection. */
            private Report report;
            private boolean isReplaced;

            Slot(Report report) {
                this.report = report;
            }

            @Override
            public void run() throws InterruptedException {
                keepConnected(this::handleEvents, () -> !isReplaced && (!isStopping() || report != null));
                if (isReplaced) return;
                running.countDown();
                // The next idle slot must notice the stop too.
                wakeSlot();
            }

            private void handleEvents(Session session) throws SQLException, InterruptedException {
                while (session.isUsable()) {
                    if (report != null) {
                        var sql = "SELECT " + settings.functions() + "_report(?, ?, ?, ?, ?::float8)";
                        session.runAlone(sql, report.seqs(), report.attempt(), report.outcome(), report.reason(), seconds(report.delay()));
                        report = null;
                    }
                    if (isStopping()) return;

                    var take = session.take();
                    if (take != null && !take.events().isEmpty() && settings.concurrency() > 1) wakeSlot();
                    while (take != null && !take.events().isEmpty()) take = attempt(session, take);
                    if (take != null) {
                        session.endTransaction(true);
                        if (!isStopping()) wake.take();
                    }
                }
            }

            /** Handles the taken events, and commits or rolls back. Returns the next take if that has shared the commit's round trip. */
            private Take attempt(Session session, Take take) throws SQLException {
                var handler = settings.handlers().get(take.events().getFirst().name());
                // The service may register its SDK after it has started the worker.
                if (telemetry == null) telemetry = new Telemetry();
                var measurement = telemetry.start(take.events(), handler instanceof Batch);
                var thread = Thread.currentThread();
                var attempt = new Attempt(session, settings.timeLimit(), error -> replace(thread, conclude(take, measurement, error)));
                try {
                    // The events that the handler sends or schedules with SQL of its own become children of its span too.
                    if (measurement.isNewContext()) {
                        session.run("SELECT set_config('pillion.taken_context', ?, true)", traceContext(measurement.context()));
                    }
                    attempt.run(db -> {
                        try (var _ = measurement.context().makeCurrent(); var _ = Spring.bind(settings.dataSource(), db)) {
                            if (handler instanceof Batch batch) batch.handler().handle(db, take.events());
                            else handler.handle(db, take.events().getFirst());
                        }
                    });
                    var next = session.commit(!isStopping());
                    measurement.end("handled", null);
                    return next;
                } catch (Throwable error) {
                    isReplaced = attempt.isAbandoned();
                    if (isReplaced) return null;
                    report = conclude(take, measurement, Objects.requireNonNullElse(session.cutReason(), error));
                    if (session.isUsable()) session.rollBack();
                    return null;
                } finally {
                    session.attempt = null;
                }
            }
        }

        /** Continues in a new thread, because the aborted handler may never return. */
        private void replace(Thread thread, Report report) {
            thread.interrupt();
            spawn(new Slot(report));
            spawn(() -> {
                if (thread.join(TICK)) return;
                if (abandoned.incrementAndGet() >= ABANDONED_MAX && !isStopping()) {
                    fail(ABANDONED_MAX + " handlers hang. Give their calls a timeout, and restart", null);
                }
                thread.join();
                abandoned.decrementAndGet();
            });
        }

        /** Logs and measures the outcome that an error stands for. */
        private static Report conclude(Take take, Measurement measurement, Throwable error) {
            var seqs = take.events().stream().mapToLong(Event::seq).toArray();
            var first = take.events().getFirst();
            var name = quoted(first.name());
            var subject = seqs.length > 1 ? "for a batch of " + seqs.length + " events, so each is tried alone" : "for the key " + quoted(first.key());
            var request = causes(error).filter(cause -> cause instanceof RetryAfter || cause instanceof Discard).findFirst();
            switch (request.orElse(error)) {
                case RetryAfter retry -> {
                    if (retry.isWholeType()) LOG.log(Level.WARNING, name + " is paused for " + seconds(retry.delay()) + " s");
                    measurement.end("postponed", null);
                    return new Report(seqs, take.attempt(), retry.isWholeType() ? "paused" : "postponed", "", retry.delay());
                }
                case Discard discard when seqs.length == 1 -> {
                    var reason = discard.getMessage().replace("\0", "");
                    LOG.log(Level.WARNING, name + " is discarded " + subject + ": " + quoted(reason));
                    measurement.end("discarded", null);
                    return new Report(seqs, take.attempt(), "discarded", reason, Duration.ZERO);
                }
                default -> {
                    LOG.log(Level.ERROR, name + " failed " + subject, error);
                    measurement.end("failed", error);
                    return new Report(seqs, take.attempt(), "failed", describe(error), Duration.ZERO);
                }
            }
        }
    }

    private interface Task {
        void run() throws InterruptedException;
    }

    private interface Work {
        void run(Session session) throws SQLException, InterruptedException;
    }

    private record Deadline(long startNanos, long nanos) {
        static Deadline after(Duration duration) {
            return new Deadline(System.nanoTime(), NANOSECONDS.convert(duration));
        }

        long nanosLeft() {
            return nanos - (System.nanoTime() - startNanos);
        }

        boolean hasPassed() {
            return nanosLeft() <= 0;
        }
    }

    private interface Connector {
        Session connect(Settings settings) throws SQLException;
    }

    /** The driver logs a URL that it cannot parse, so the passwords are in {@code properties}, and not in {@code address}. */
    private record UrlConnector(String address, Properties properties) implements Connector {
        private static final String HOST = "(?:[\\w.-]*|\\[[\\w:.%]+])(?::\\d{1,5})?";
        private static final Pattern SHAPE =
            Pattern.compile("(jdbc:(?:[\\w.-]+:)+(?://" + HOST + "(?:," + HOST + ")*/[^/?@=]*|/{0,2}|[^/?@=:]+))(?:\\?(.*))?");
        private static final String INVALID = "expected a URL such as jdbc:postgresql://HOST/DATABASE?user=USER&password=PASSWORD, "
            + "with special characters percent-encoded, in JDBC_DATABASE_URL or from url()";

        /** No error has a part of the URL, or a cause that quotes one. */
        static UrlConnector parse(String url) {
            var parts = SHAPE.matcher(Objects.requireNonNullElse(url, ""));
            if (!parts.matches()) throw new IllegalStateException(INVALID);
            var properties = new Properties();
            properties.setProperty("tcpKeepAlive", "true");
            // Until the connection exists, only the driver can notice a silent server. The URL takes precedence.
            properties.setProperty("socketTimeout", seconds(STATEMENT_LIMIT));
            var others = new StringJoiner("&", "?", "").setEmptyValue("");
            for (var parameter : Objects.requireNonNullElse(parts.group(2), "").split("&")) {
                var entry = parameter.split("=", 2);
                var value = entry.length == 2 ? decode(entry[1]) : "";
                if (entry[0].toLowerCase(Locale.ROOT).contains("password")) properties.setProperty(entry[0], value);
                // The server's errors quote the other values.
                else if (value.contains("password=")) throw new IllegalStateException(INVALID);
                else if (!parameter.isEmpty()) others.add(parameter);
            }
            return new UrlConnector(parts.group(1) + others, properties);
        }

        private static String decode(String value) {
            try {
                return URLDecoder.decode(value, StandardCharsets.UTF_8);
            } catch (IllegalArgumentException _) {
                throw new IllegalStateException(INVALID);
            }
        }

        @Override
        public Session connect(Settings settings) throws SQLException {
            Connection db;
            try {
                db = DriverManager.getConnection(address, properties);
            } catch (SQLException error) {
                // The other parameters may have secrets too.
                throw new SQLException(describe(error).replace(address, "the JDBC URL"), error.getSQLState());
            }
            if (!address.contains("socketTimeout=")) db.setNetworkTimeout(Runnable::run, 0);
            return Session.of(db, db, settings);
        }
    }

    private record DataSourceConnector(DataSource source) implements Connector {
        @Override
        public Session connect(Settings settings) throws SQLException {
            try {
                return source.getClass().getName().equals("com.zaxxer.hikari.HikariDataSource") ? connectBesideHikari(settings) : borrow(settings);
            } catch (RuntimeException error) {
                // A pool may fail like this while the database is unreachable.
                throw new SQLException("the data source has failed", error);
            }
        }

        private Session borrow(Settings settings) throws SQLException {
            var db = source.getConnection();
            return Session.of(db, db, settings);
        }

        /** Each connection has a pool of its own, which copies the service's current settings and credentials. */
        private Session connectBesideHikari(Settings settings) throws SQLException {
            var pool = (DataSource) construct(source.getClass());
            call(source, "copyStateTo", pool);
            call(pool, "setPoolName", "pillion-worker");
            call(pool, "setMaximumPoolSize", 1);
            call(pool, "setMinimumIdle", 1);
            call(pool, "setInitializationFailTimeout", 1L);
            call(pool, "setLeakDetectionThreshold", 0L);
            call(pool, "setRegisterMbeans", false);
            // The service's metrics must describe its own pool. A setter refuses even null while another one has a value.
            for (var property : List.of("MetricRegistry", "MetricsTrackerFactory", "HealthCheckRegistry")) {
                if (call(pool, "get" + property) != null) call(pool, "set" + property, (Object) null);
            }
            if (call(pool, "getJdbcUrl") instanceof String url && url.contains("postgresql:") && !url.contains("tcpKeepAlive")) {
                call(pool, "setJdbcUrl", url + (url.contains("?") ? "&" : "?") + "tcpKeepAlive=true");
            }
            return Session.of(pool.getConnection(), (AutoCloseable) pool, settings);
        }
    }

    /**
     * A connection of the worker. It calls the driver's own methods by reflection, because a service usually has the
     * driver only at run time.
     */
    private static final class Session {
        private static final int DEFAULT_PREPARE_THRESHOLD = 5;

        /** The connection as the service would get it, with its pool's or instrumentation's wrappers. */
        final Connection db;
        /** It identifies the server, once the session has begun. */
        volatile String server;
        volatile Attempt attempt;

        private final Connection driver;
        private final AutoCloseable owner;
        private final Settings settings;
        private final Method transactionState;
        private final AtomicReference<AbortedException> cutReason = new AtomicReference<>();
        /** The statements that take, commit and roll back, by their text. */
        private final Map<String, PreparedStatement> prepared = new HashMap<>();
        private volatile Deadline deadline;
        /** Whether a handler's code may still use the connection. */
        private volatile boolean isShared;
        private boolean isDirect;
        private Enum<?> autosave;
        private String takeSql;
        private String commitSql;
        private String commitAndTakeSql;
        private String rollbackSql;

        /** Closes {@code owner} when the session ends, or if it cannot be created. */
        static Session of(Connection db, AutoCloseable owner, Settings settings) throws SQLException {
            try {
                var driverType = Class.forName("org.postgresql.core.BaseConnection", true, Events.class.getClassLoader());
                return new Session(db, (Connection) db.unwrap(driverType), driverType.getMethod("getTransactionState"), owner, settings);
            } catch (ReflectiveOperationException | SQLException error) {
                closeQuietly(owner);
                throw new SQLException("expected a connection of PostgreSQL's JDBC driver", error);
            }
        }

        private Session(Connection db, Connection driver, Method transactionState, AutoCloseable owner, Settings settings) {
            this.db = db;
            this.driver = driver;
            this.transactionState = transactionState;
            this.owner = owner;
            this.settings = settings;
        }

        void begin() throws SQLException {
            db.setAutoCommit(false);
            autosave = (Enum<?>) call(driver, "getAutosave");
            // Through a pooler, the process ids differ. LISTEN does not work there, and prepared statements may be lost.
            isDirect = run("SELECT pg_backend_pid()").getFirst()[0].equals(call(driver, "getBackendPID").toString());
            if (!isDirect && call(driver, "getPrepareThreshold").equals(DEFAULT_PREPARE_THRESHOLD)) call(driver, "setPrepareThreshold", 0);
            var sql = "SELECT server, take_sql, commit_sql, rollback_sql FROM " + settings.functions() + "_session(?, ?, ?::float8, ?)";
            var row = run(sql, settings.types(), settings.batchSizes(), seconds(settings.timeLimit()), settings.concurrency()).getFirst();
            endTransaction(true);
            takeSql = row[1];
            commitSql = row[2];
            commitAndTakeSql = commitSql + "; " + takeSql;
            rollbackSql = row[3];
            server = row[0];
        }

        void listen() throws SQLException {
            if (isDirect) runAlone("LISTEN received_events");
        }

        /** Waits for one tick at most, so that a stop is noticed. */
        boolean awaitNotification() throws SQLException {
            return limited(() -> call(driver, "getNotifications", (int) TICK.toMillis())) instanceof Object[] found && found.length > 0;
        }

        /** Runs a statement of the worker's own, and returns its rows as text. */
        List<String[]> run(String sql, Object... parameters) throws SQLException {
            return limited(() -> withoutAutosave(() -> query(driver, sql, parameters)));
        }

        /** Runs a statement in a transaction of its own. */
        List<String[]> runAlone(String sql, Object... parameters) throws SQLException {
            run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
            var rows = run(sql, parameters);
            endTransaction(true);
            return rows;
        }

        /** Runs statements that begin or end an inner transaction. Only the attempt's time limit applies. */
        void control(String sql) throws SQLException {
            withoutAutosave(() -> query(driver, sql));
        }

        void endTransaction(boolean commits) throws SQLException {
            limited(() -> {
                if (commits) driver.commit();
                else driver.rollback();
                return null;
            });
        }

        /** Returns null if the take has met another transaction, and should be repeated. */
        Take take() throws SQLException {
            // The text begins the transaction, so the driver must not. Neither change of the mode sends anything.
            driver.setAutoCommit(true);
            try {
                return limited(() -> execute(takeSql, true));
            } catch (SQLException error) {
                if (!String.valueOf(error.getSQLState()).startsWith("40")) throw error;
            } finally {
                if (!driver.isClosed()) driver.setAutoCommit(false);
            }
            endTransaction(false);
            return null;
        }

        /** Only the attempt's time limit applies, because the commit runs the handler's deferred triggers. */
        Take commit(boolean mayTakeNext) throws SQLException {
            var takesNext = mayTakeNext && !isShared;
            try {
                return execute(takesNext ? commitAndTakeSql : commitSql, takesNext);
            } catch (SQLException error) {
                if ("25P02".equals(error.getSQLState())) throw new SQLException("the handler ignored an SQL error", "25P02", error);
                if (!errorContext(error).contains("received_events_next")) throw error;
            }
            // An error of the take comes after the commit. If its cause remains, the next take reports it.
            try {
                endTransaction(false);
            } catch (SQLException error) {
                cut(describe(error));
            }
            return null;
        }

        void rollBack() throws SQLException {
            limited(() -> execute(rollbackSql, false));
        }

        private static String errorContext(SQLException error) throws SQLException {
            var isFromDriver = error.getClass().getName().equals("org.postgresql.util.PSQLException");
            var details = isFromDriver ? call(error, "getServerErrorMessage") : null;
            return details == null ? "" : String.valueOf(call(details, "getWhere"));
        }

        /** The driver sends all statements of a text in one round trip. The events are the last result. */
        private Take execute(String sql, boolean takes) throws SQLException {
            if (!prepared.containsKey(sql)) prepared.put(sql, driver.prepareStatement(sql));
            var statement = prepared.get(sql);
            statement.setFetchSize(0);
            ResultSet last = null;
            var hasRows = withoutAutosave(statement::execute);
            while (takes && (hasRows || statement.getUpdateCount() != -1)) {
                if (hasRows) last = statement.getResultSet();
                hasRows = statement.getMoreResults(Statement.KEEP_CURRENT_RESULT);
            }
            return last == null ? null : read(last);
        }

        private Take read(ResultSet rows) throws SQLException {
            var events = new ArrayList<Event>();
            var attempt = 0L;
            while (rows.next()) {
                attempt = rows.getLong("attempt");
                var type = rows.getString("type");
                var sentAt = Instant.EPOCH.plus(Math.round(rows.getDouble("sent_at") * 1e6), ChronoUnit.MICROS);
                JsonReader reader = "utf8".equals(rows.getString("encoding")) ? settings.reader() : Events::readBinary;
                events.add(new Event(rows.getLong("seq"), "".equals(type) ? null : type, rows.getString("id"), rows.getString("topic"),
                    rows.getString("key"), rows.getString("payload"), Objects.requireNonNullElse(rows.getString("tracingspancontext"), ""),
                    rows.getInt("attempts"), sentAt, reader));
            }
            return new Take(Collections.unmodifiableList(events), attempt);
        }

        /** The savepoint that the driver's option {@code autosave} adds to a statement would not survive the worker's. */
        private <T> T withoutAutosave(Call<T> work) throws SQLException {
            if (autosave.name().equals("NEVER")) return work.call();
            call(driver, "setAutosave", Enum.valueOf(autosave.getDeclaringClass(), "NEVER"));
            try {
                return work.call();
            } finally {
                call(driver, "setAutosave", autosave);
            }
        }

        private <T> T limited(Call<T> work) throws SQLException {
            deadline = Deadline.after(STATEMENT_LIMIT);
            try {
                return work.call();
            } finally {
                deadline = null;
            }
        }

        boolean isInTransaction() throws SQLException {
            return !((Enum<?>) invoke(transactionState, driver)).name().equals("IDLE");
        }

        boolean isUsable() throws SQLException {
            return !isShared && cutReason() == null && !db.isClosed() && !driver.isClosed();
        }

        /** Keeps all later attempts from using this connection. */
        void markShared() {
            isShared = true;
        }

        void enforceLimits() {
            if (deadline instanceof Deadline limit && limit.hasPassed()) {
                cut("the database has not responded for " + seconds(STATEMENT_LIMIT) + " s");
            } else if (attempt instanceof Attempt current && current.isOverdue()) {
                cut(current.overdueReason());
            }
        }

        AbortedException cutReason() {
            return cutReason.get();
        }

        /** Replaces the error of a closed socket with the reason for the cut. */
        SQLException explain(SQLException error) {
            return Objects.requireNonNullElse(cutReason(), error);
        }

        /** Ends the connection at once, even if a query is running. Its transaction can then never commit. */
        void cut(String reason) {
            if (!cutReason.compareAndSet(null, new AbortedException(reason))) return;
            var isAbandoned = attempt instanceof Attempt current && current.abandon(cutReason());
            // Closing a TLS socket waits for a blocked write, which must not hold up the other connections' limits.
            Thread.ofPlatform().name("pillion-worker").daemon().start(() -> {
                abort();
                if (isAbandoned) closeQuietly(owner);
            });
        }

        /** A borrowed connection is closed too, so that the service never gets one that listens or has the worker's settings. */
        void close() {
            if (isShared || cutReason() != null) abort();
            deadline = Deadline.after(Duration.ofSeconds(1));
            closeQuietly(driver);
            closeQuietly(owner);
        }

        private void abort() {
            closeQuietly(() -> driver.abort(Runnable::run));
        }
    }

    private interface Call<T> {
        T call() throws SQLException;
    }

    /** The error of a connection that the worker has cut. */
    private static final class AbortedException extends SQLException {
        private static final long serialVersionUID = 1;

        AbortedException(String reason) {
            super(reason);
            setStackTrace(new StackTraceElement[0]);
        }

        @Override
        public String toString() {
            return getMessage();
        }
    }

    /** One call of a handler. It decides which of the handler's statements reach the connection. */
    private static final class Attempt {
        interface Body {
            void run(Connection db) throws Exception;
        }

        private enum State { BEFORE, RUNNING, RETURNED, ABANDONED }

        /** The way in which an inner transaction has begun. One of JDBC that is still open commits with the event. */
        private enum Origin { SQL, JDBC }

        /** {@code threads} has each thread that has used the connection since the inner transaction began. */
        private record Savepoint(Origin origin, Set<Thread> threads) {}

        private final Session session;
        private final Duration timeLimit;
        private final Deadline deadline;
        private final Consumer<Throwable> onAbandonment;
        private final AtomicReference<State> state = new AtomicReference<>(State.BEFORE);
        /** The refusal that has failed the attempt, even if the handler catches it. */
        private final AtomicReference<SQLException> violation = new AtomicReference<>();
        /** It is held while a call of the handler uses the connection, and guards the fields below. */
        private final ReentrantLock calls = new ReentrantLock();
        private final Set<Statement> openStatements = Collections.newSetFromMap(new IdentityHashMap<>(2));
        /** The open inner transactions. The savepoint of each is named after its index. */
        private final List<Savepoint> savepoints = new ArrayList<>();
        /** Whether the rollback of an inner transaction has also undone statements of another thread. */
        private boolean hasUndoneOthers;
        private boolean isAutoCommit = true;
        private Connection lent;

        Attempt(Session session, Duration timeLimit, Consumer<Throwable> onAbandonment) {
            this.session = session;
            this.timeLimit = timeLimit;
            this.deadline = Deadline.after(timeLimit);
            this.onAbandonment = onAbandonment;
        }

        boolean isOverdue() {
            return deadline.hasPassed();
        }

        String overdueReason() {
            return "the handler exceeded its time limit of " + seconds(timeLimit) + " s";
        }

        /** Takes the attempt away from its thread, unless the handler has already returned. */
        boolean abandon(Throwable reason) {
            if (!state.compareAndSet(State.RUNNING, State.ABANDONED)) return false;
            onAbandonment.accept(reason);
            return true;
        }

        boolean isAbandoned() {
            return state.get() == State.ABANDONED;
        }

        /** Calls the handler. Throws the first cause of a failure, unless the attempt may commit. */
        void run(Body body) throws Throwable {
            lent = (Connection) guard(session.db, Connection.class, null);
            state.set(State.RUNNING);
            session.attempt = this;
            Throwable error = session.cutReason();
            try {
                if (error == null) body.run(lent);
            } catch (Throwable thrown) {
                error = thrown;
            }
            if (!state.compareAndSet(State.RUNNING, State.RETURNED)) throw session.cutReason();
            // A handler's interrupt must not end the slot.
            Thread.interrupted();

            var objection = finish();
            if (violation.get() != null) throw violation.get();
            if (error != null) throw error;
            if (objection != null) throw new SQLException(objection);
        }

        /** Returns the reason why the attempt must not commit, or null. */
        private String finish() throws SQLException {
            if (!calls.tryLock()) {
                session.markShared();
                return "the handler returned before a statement had ended. Wait for its threads";
            }
            try {
                // A pool would keep them until its connection is closed.
                openStatements.forEach(Events::closeQuietly);
                if (!session.isInTransaction()) return ENDED;
                if (indexOf(Origin.SQL) >= 0) return "the handler returned before an inner transaction had ended. Commit it or roll it back";
                if (hasUndoneOthers) {
                    return "an inner transaction has rolled back while other statements of the handler ran beside it. Run them in its thread, or after it";
                }
                return isOverdue() ? overdueReason() : null;
            } finally {
                calls.unlock();
            }
        }

        private SQLException violate(SQLException error) {
            violation.compareAndSet(null, error);
            return error;
        }

        private SQLException violate(String reason) {
            return violate(new SQLException(reason, "2D000"));
        }

        private void requireRunning() throws SQLException {
            if (state.get() == State.RUNNING) return;
            var error = new SQLException("a statement was refused, because its handler's attempt has ended. Finish each statement in its handler");
            // Nobody may be waiting for the result.
            LOG.log(Level.ERROR, error.getMessage());
            throw error;
        }

        /** Precedes each statement. */
        private void admit() throws SQLException {
            if (violation.get() != null) throw violation.get();
            // The handler has ended its transaction in a way that was not recognized.
            if (!session.isInTransaction()) throw violate(ENDED);
            for (var savepoint : savepoints) savepoint.threads().add(Thread.currentThread());
        }

        /** Returns the index of the outermost open inner transaction with this origin, or -1. */
        private int indexOf(Origin origin) {
            return savepoints.stream().map(Savepoint::origin).toList().indexOf(origin);
        }

        /** Without auto-commit, the first statement after each commit or rollback begins a transaction. */
        private void beginImplicitly() throws SQLException {
            if (!isAutoCommit && indexOf(Origin.JDBC) < 0) begin(Origin.JDBC, "");
        }

        private void begin(Origin origin, String modes) throws SQLException {
            // PostgreSQL refuses an isolation level that differs from the attempt's.
            control("SAVEPOINT pillion_" + savepoints.size() + (modes.isEmpty() ? "" : "; SET TRANSACTION " + modes));
            savepoints.add(new Savepoint(origin, new HashSet<>(Set.of(Thread.currentThread()))));
        }

        /** Ends the inner transaction at this index, and those inside it. */
        private void end(int index, boolean commits) throws SQLException {
            admit();
            if (index < 0 && isAutoCommit) throw violate(ENDED + ". For an inner transaction, call setAutoCommit(false) or send BEGIN first");
            if (index < 0) return;
            // This is no violation, because the handler may be passing on an error or an outcome of its own.
            hasUndoneOthers |= !commits && savepoints.get(index).threads().size() > 1;
            savepoints.subList(index, savepoints.size()).clear();
            control((commits ? "" : "ROLLBACK TO pillion_" + index + "; ") + "RELEASE pillion_" + index);
        }

        /** After an error, the savepoints may differ from the server's, so the attempt fails too. */
        private void control(String sql) throws SQLException {
            try {
                session.control(sql);
            } catch (SQLException error) {
                throw violate(error);
            }
        }

        private void setAutoCommit(boolean isOn) throws SQLException {
            // Spring restores the mode after a failure too, and would log a second error.
            if (isOn && !isAutoCommit && violation.get() == null) end(indexOf(Origin.JDBC), true);
            isAutoCommit = isOn;
        }

        /** Returns whether the statement begins or ends an inner transaction, and has been replaced. */
        private boolean replaces(String sql) throws SQLException {
            admit();
            var control = Control.of(sql);
            switch (control.kind()) {
                case NONE -> beginImplicitly();
                case BEGIN -> {
                    beginImplicitly();
                    if (isAutoCommit) begin(Origin.SQL, control.modes());
                }
                case COMMIT, ROLLBACK -> end(savepoints.size() - 1, control.kind() == Control.Kind.COMMIT);
                case OTHER_END -> throw violate(ENDED + ". For an inner transaction, send BEGIN and its end as separate statements");
            }
            return control.kind() != Control.Kind.NONE;
        }

        private void checkBatched(String sql) throws SQLException {
            var kind = Control.of(sql).kind();
            if (kind != Control.Kind.NONE && kind != Control.Kind.BEGIN) throw violate(ENDED + ". A batch cannot end an inner transaction either");
        }

        /** {@code sql} is the text of a prepared statement. */
        private Object guard(Object target, Class<?> type, String sql) {
            return Proxy.newProxyInstance(Events.class.getClassLoader(), new Class<?>[] {type}, new Guard(target, sql));
        }

        /** Wraps a connection, and each object that leads back to it. */
        private final class Guard implements InvocationHandler {
            private final Object target;
            private final String preparedSql;

            Guard(Object target, String preparedSql) {
                this.target = target;
                this.preparedSql = preparedSql;
            }

            @Override
            public Object invoke(Object proxy, Method method, Object[] arguments) throws SQLException {
                var name = method.getName();
                if (method.getDeclaringClass() == Object.class) {
                    return name.equals("equals") ? proxy == arguments[0] : Events.invoke(method, target, arguments);
                }
                var isOver = state.get() != State.RUNNING;
                if (isOver && name.equals("isClosed")) return true;
                if (name.equals("close") && (isOver || target instanceof Connection)) return null;
                // A late call must not hold the lock, or the end of the attempt would take it for a running statement.
                requireRunning();
                // Another thread calls this while the statement runs.
                if (name.equals("cancel")) return Events.invoke(method, target, arguments);

                calls.lock();
                try {
                    requireRunning();
                    return switch (target) {
                        case Object _ when name.equals("unwrap") -> unwrap(proxy, method, (Class<?>) arguments[0]);
                        case Connection _ -> onConnection(method, arguments);
                        case Statement statement -> onStatement(statement, method, arguments);
                        default -> forward(method, arguments);
                    };
                } finally {
                    calls.unlock();
                }
            }

            private Object unwrap(Object proxy, Method method, Class<?> type) throws SQLException {
                if (type.isInstance(proxy)) return proxy;
                var unwrapped = Events.invoke(method, target, type);
                if (type.isInterface()) return guard(unwrapped, type, preparedSql);
                session.markShared();
                return unwrapped;
            }

            private Object onConnection(Method method, Object[] arguments) throws SQLException {
                switch (method.getName()) {
                    case "getAutoCommit" -> {
                        return isAutoCommit;
                    }
                    case "setAutoCommit" -> setAutoCommit((boolean) arguments[0]);
                    case "commit" -> end(isAutoCommit ? savepoints.size() - 1 : indexOf(Origin.JDBC), true);
                    case "rollback" -> {
                        if (arguments != null) return runStatement(method, arguments);
                        end(isAutoCommit ? savepoints.size() - 1 : indexOf(Origin.JDBC), false);
                    }
                    case "setSavepoint", "releaseSavepoint", "setSchema" -> {
                        return runStatement(method, arguments);
                    }
                    case "setTransactionIsolation" -> {
                        if ((int) arguments[0] != session.db.getTransactionIsolation()) {
                            throw new SQLException("an inner transaction cannot have another isolation level than the worker's connection", "25001");
                        }
                    }
                    // This is only a hint, and the event's transaction has already written.
                    case "setReadOnly" -> {}
                    case "abort" -> throw violate(ENDED);
                    case "getCopyAPI", "getLargeObjectAPI", "getFastpathAPI", "getQueryExecutor", "setNetworkTimeout" -> {
                        session.markShared();
                        return runStatement(method, arguments);
                    }
                    default -> {
                        return forward(method, arguments);
                    }
                }
                return null;
            }

            private Object onStatement(Statement statement, Method method, Object[] arguments) throws SQLException {
                var sql = arguments != null && arguments[0] instanceof String text ? text : preparedSql;
                switch (method.getName()) {
                    case "execute", "executeUpdate", "executeLargeUpdate", "executeQuery" -> {
                        if (sql != null && replaces(sql)) return emptyResult(method.getReturnType());
                    }
                    case "addBatch" -> checkBatched(Objects.requireNonNullElse(sql, ""));
                    case "executeBatch", "executeLargeBatch" -> {
                        return runStatement(method, arguments);
                    }
                    case "close" -> openStatements.remove(statement);
                    default -> {}
                }
                return forward(method, arguments);
            }

            private static Object emptyResult(Class<?> type) throws SQLException {
                if (type == boolean.class) return false;
                if (type == int.class) return 0;
                if (type == long.class) return 0L;
                throw new SQLException("No results were returned by the query.", "02000");
            }

            private Object runStatement(Method method, Object[] arguments) throws SQLException {
                admit();
                beginImplicitly();
                return forward(method, arguments);
            }

            private Object forward(Method method, Object[] arguments) throws SQLException {
                var result = Events.invoke(method, target, arguments);
                if (method.getReturnType().isPrimitive()) return result;
                return switch (result) {
                    case Connection _ -> lent;
                    case Statement statement when target instanceof Connection -> {
                        openStatements.add(statement);
                        yield guard(statement, method.getReturnType(), arguments != null && arguments[0] instanceof String sql ? sql : null);
                    }
                    case Statement statement -> guard(statement, Statement.class, null);
                    case ResultSet rows -> guard(rows, ResultSet.class, null);
                    case DatabaseMetaData metadata -> guard(metadata, DatabaseMetaData.class, null);
                    case null, default -> result;
                };
            }
        }
    }

    /** The effect of an SQL text on its transaction, with the transaction modes of a BEGIN. */
    private record Control(Kind kind, String modes) {
        /** OTHER_END is an end that no savepoint can replace, such as one beside other statements. */
        enum Kind { NONE, BEGIN, COMMIT, ROLLBACK, OTHER_END }

        private static final Set<String> WORDS = Set.of("begin", "start", "commit", "end", "rollback", "abort");
        private static final Pattern DOLLAR_TAG = Pattern.compile("\\$(?:[\\pL_][\\pL\\pN_]*)?\\$");

        static Control of(String sql) {
            var statements = split(sql);
            var isAlone = statements.size() == 1;
            for (var words : statements) {
                var hasNoiseWord = words.size() > 1 && (words.get(1).equals("work") || words.get(1).equals("transaction"));
                var rest = String.join(" ", words.subList(hasNoiseWord ? 2 : 1, words.size()));
                var isPlain = isAlone && rest.isEmpty();
                var kind = switch (words.getFirst()) {
                    case "begin", "start" -> isAlone ? Kind.BEGIN : Kind.NONE;
                    case "commit" -> isPlain ? Kind.COMMIT : Kind.OTHER_END;
                    // It may end a function's body. If it is a commit, PostgreSQL refuses it and skips the other statements.
                    case "end" -> isPlain ? Kind.COMMIT : Kind.NONE;
                    case "rollback", "abort" -> isPlain ? Kind.ROLLBACK : (rest + " ").startsWith("to ") ? Kind.NONE : Kind.OTHER_END;
                    default -> Kind.NONE;
                };
                if (kind != Kind.NONE) return new Control(kind, rest);
            }
            return new Control(Kind.NONE, "");
        }

        /** Returns the first word of each statement in lower case, and the others too if it controls a transaction. */
        private static List<List<String>> split(String sql) {
            var statements = new ArrayList<List<String>>();
            var isNew = true;
            for (int start = 0, end; start < sql.length(); start = end) {
                end = tokenEnd(sql, start);
                var isWord = isLetter(sql.charAt(start)) && !isEscapeString(sql, start);
                if (isWord && isNew) statements.add(new ArrayList<>());
                if (isWord && (isNew || WORDS.contains(statements.getLast().getFirst()))) {
                    statements.getLast().add(sql.substring(start, end).toLowerCase(Locale.ROOT));
                    if (!WORDS.contains(statements.getLast().getFirst()) && sql.indexOf(';', end) < 0) break;
                }
                isNew = sql.charAt(start) == ';' || isNew && !isWord;
            }
            return statements;
        }

        /** Returns the end of the word, quoted text, comment or other character at {@code start}. */
        private static int tokenEnd(String sql, int start) {
            var first = sql.charAt(start);
            if (first == '\'' || first == '"') return through(sql, start + 1, String.valueOf(first));
            if (sql.startsWith("--", start)) return Math.min(through(sql, start, "\n"), through(sql, start, "\r"));
            if (sql.startsWith("/*", start)) return commentEnd(sql, start);
            if (isEscapeString(sql, start)) return escapeStringEnd(sql, start);
            if (first == '$') {
                var tag = DOLLAR_TAG.matcher(sql).region(start, sql.length());
                return tag.lookingAt() ? through(sql, tag.end(), tag.group()) : start + 1;
            }
            var end = start + 1;
            while (isLetter(first) && end < sql.length() && (isLetter(sql.charAt(end)) || "0123456789$".indexOf(sql.charAt(end)) >= 0)) end++;
            return end;
        }

        private static boolean isLetter(char c) {
            return c >= 0x80 || c == '_' || Character.isLetter(c);
        }

        private static boolean isEscapeString(String sql, int start) {
            return sql.regionMatches(true, start, "e'", 0, 2);
        }

        private static int through(String sql, int start, String delimiter) {
            var index = sql.indexOf(delimiter, start);
            return index < 0 ? sql.length() : index + delimiter.length();
        }

        /** Comments can be nested. */
        private static int commentEnd(String sql, int start) {
            var depth = 0;
            for (int i = start; i < sql.length(); i++) {
                var change = sql.startsWith("/*", i) ? 1 : sql.startsWith("*/", i) ? -1 : 0;
                depth += change;
                i += Math.abs(change);
                if (depth == 0) return i + 1;
            }
            return sql.length();
        }

        private static int escapeStringEnd(String sql, int start) {
            for (int i = start + 2; i < sql.length(); i++) {
                if (sql.charAt(i) == '\\' || sql.startsWith("''", i)) i++;
                else if (sql.charAt(i) == '\'') return i + 1;
            }
            return sql.length();
        }
    }

    /** Spring's binding of a connection to a thread. It is called by reflection, so that Spring is optional. */
    private static final class Spring {
        private static final Class<?> MANAGER = find("org.springframework.transaction.support.TransactionSynchronizationManager");
        private static final Class<?> HOLDER = find("org.springframework.jdbc.datasource.ConnectionHolder");
        private static final Class<?> TRANSLATOR = find("org.springframework.jdbc.support.SQLExceptionSubclassTranslator");
        private static final Class<?> WRAPPER = find("org.springframework.jdbc.datasource.DelegatingDataSource");
        private static final Class<?> ROUTER = find("org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource");
        private static final ThreadLocal<Boolean> IS_HANDLING = ThreadLocal.withInitial(() -> false);

        interface Binding extends AutoCloseable {
            @Override
            void close() throws SQLException;
        }

        private static Class<?> find(String name) {
            try {
                return Class.forName(name);
            } catch (ClassNotFoundException _) {
                return null;
            }
        }

        /** Spring sees a connection without a transaction. It uses that one, and its own transactions become savepoints. */
        static Binding bind(DataSource source, Connection db) throws SQLException {
            if (source == null || HOLDER == null) return () -> {};
            var holder = construct(HOLDER, db);
            var sources = withTargets(source);
            for (var one : sources) {
                if (Boolean.FALSE.equals(call(MANAGER, "hasResource", one))) call(MANAGER, "bindResource", one, holder);
            }
            IS_HANDLING.set(true);
            return () -> {
                IS_HANDLING.remove();
                for (var one : sources) call(MANAGER, "unbindResourceIfPossible", one);
            };
        }

        /** A routing source would choose its database before any handler has said which tenant it means. */
        static void refuseRouting(DataSource source) {
            if (ROUTER != null && withTargets(source).stream().anyMatch(ROUTER::isInstance)) {
                throw new IllegalStateException("a worker cannot use a routing data source. Pass the one of the events' database");
            }
        }

        /** Returns the source and those that it wraps, because Spring looks a connection up under any of them. */
        private static List<Object> withTargets(DataSource source) {
            return Stream.<Object>iterate(source, Objects::nonNull, Spring::target).limit(10).toList();
        }

        private static Object target(Object source) {
            try {
                return WRAPPER != null && WRAPPER.isInstance(source) ? invoke(WRAPPER.getMethod("getTargetDataSource"), source) : null;
            } catch (NoSuchMethodException | SQLException error) {
                throw new IllegalStateException("cannot find the target of a data source", error);
            }
        }

        static Connection currentConnection(DataSource source) throws SQLException {
            if (HOLDER == null) throw new IllegalStateException("a data source needs Spring's JDBC module. Pass the transaction's connection");
            var holder = call(MANAGER, "getResource", source);
            var db = holder == null ? null : (Connection) call(holder, "getConnection");
            if (db != null && isLent(db)) return db;
            if (IS_HANDLING.get()) {
                throw new IllegalStateException("this would send outside the event's transaction, and again with each retry. "
                    + "In a handler, use the worker's data source, and no inner REQUIRES_NEW");
            }
            if (db != null && !db.getAutoCommit()) return db;
            throw new IllegalStateException("Spring has no transaction on this data source. Use @Transactional or a TransactionTemplate");
        }

        /** Spring rolls a transaction back only after an unchecked exception. */
        static RuntimeException translate(SQLException error) {
            try {
                if (call(construct(TRANSLATOR), "translate", "Sending an event", null, error) instanceof RuntimeException known) return known;
            } catch (SQLException failure) {
                error.addSuppressed(failure);
            }
            return new IllegalStateException("cannot send an event", error);
        }
    }

    /** Jackson writes NaN and the infinities as strings by default. It is called by reflection, so that Jackson is optional. */
    private static final class Jackson {
        /** The interfaces of a value that writes itself, in Jackson 3 and in Jackson 2. */
        private static final Class<?> VERSION_3 = Spring.find("tools.jackson.databind.JacksonSerializable");
        private static final Class<?> VERSION_2 = Spring.find("com.fasterxml.jackson.databind.JsonSerializable");

        /**
         * The JSON text cannot distinguish such a number from a string with the same letters. If it has those letters, the
         * service's mapper therefore gets a probe, which writes the payload again as tokens that keep their types.
         */
        static boolean hasQuotedNonFiniteNumber(JsonWriter writer, Object payload, String json) {
            if (json == null || !json.contains("\"NaN\"") && !json.contains("Infinity\"")) return false;
            var isFound = new AtomicBoolean();
            var interfaces = Stream.of(VERSION_3, VERSION_2).filter(Objects::nonNull).toArray(Class<?>[]::new);
            var probe = Proxy.newProxyInstance(Events.class.getClassLoader(), interfaces, (_, method, arguments) -> {
                if (method.getDeclaringClass() == Object.class) return invoke(method, payload, arguments);
                var context = arguments[1];
                var tokens = call(context, "bufferForValueConversion");
                if (method.getDeclaringClass() == VERSION_3) call(context, "writeValue", tokens, payload);
                else call(context, "defaultSerializeValue", payload, tokens);
                for (var parser = call(tokens, "asParser"); call(parser, "nextToken") != null; ) {
                    // This method also reports the infinities.
                    if ((boolean) call(parser, "isNaN")) isFound.set(true);
                }
                return call(arguments[0], "writeNull");
            });
            try {
                if (interfaces.length > 0) writer.write(probe);
            } catch (Exception error) {
                LOG.log(Level.DEBUG, "cannot check a payload's numbers, because the mapper is not Jackson 2.13 or later", error);
            }
            return isFound.get();
        }
    }

    private record MethodKey(Class<?> type, String name, int parameterCount) {}

    private static final Map<MethodKey, Method> METHODS = new ConcurrentHashMap<>();

    /** Calls a public method that is not overloaded for this number of arguments. The target of a static one is its class. */
    private static Object call(Object target, String name, Object... arguments) throws SQLException {
        var wanted = new MethodKey(target instanceof Class<?> type ? type : target.getClass(), name, arguments.length);
        var method = METHODS.computeIfAbsent(wanted, key -> Stream.of(key.type().getMethods())
            .filter(candidate -> candidate.getName().equals(name) && candidate.getParameterCount() == key.parameterCount())
            .findFirst()
            .orElseThrow(() -> new IllegalStateException("this version of " + key.type().getName() + " has no method " + name)));
        return invoke(method, target, arguments);
    }

    private static Object invoke(Method method, Object target, Object... arguments) throws SQLException {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException wrapper) {
            switch (wrapper.getCause()) {
                case SQLException error -> throw error;
                case RuntimeException error -> throw error;
                case Error error -> throw error;
                default -> throw new SQLException(wrapper.getCause());
            }
        } catch (IllegalAccessException error) {
            throw new IllegalStateException("cannot call " + method, error);
        }
    }

    /** Calls a public constructor without a parameter, or with a connection. */
    private static Object construct(Class<?> type, Connection... arguments) {
        try {
            return arguments.length == 0 ? type.getConstructor().newInstance() : type.getConstructor(Connection.class).newInstance(arguments[0]);
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException("cannot create " + type.getName(), error);
        }
    }

    /** The spans and metrics of attempts, by OpenTelemetry's conventions for messaging. */
    private static final class Telemetry {
        private static final List<Double> BUCKETS =
            List.of(0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0, 30.0, 60.0);
        private static final int LINKS_MAX = 128;

        private final Tracer tracer = GlobalOpenTelemetry.getTracer("worker");
        private final TextMapPropagator propagator = GlobalOpenTelemetry.getPropagators().getTextMapPropagator();
        private final DoubleHistogram duration = GlobalOpenTelemetry.getMeter("worker")
            .histogramBuilder("messaging.process.duration").setUnit("s").setExplicitBucketBoundariesAdvice(BUCKETS).build();
        private final LongCounter consumed = GlobalOpenTelemetry.getMeter("worker")
            .counterBuilder("messaging.client.consumed.messages").setUnit("{message}").build();

        /** Continues the trace of a single event with its baggage. A batch starts a trace that links to those of its events. */
        Measurement start(List<Event> events, boolean isBatch) {
            var first = events.getFirst();
            var attributes = Attributes.builder()
                .put("messaging.system", "kafka")
                .put("messaging.operation.name", "process")
                .put("messaging.operation.type", "process")
                .put("messaging.destination.name", first.topic())
                .put("pillion.outbox.event_type", first.name())
                .build();
            var parent = events.size() == 1 ? extract(first) : Context.root();
            var builder = tracer.spanBuilder("process " + first.name()).setParent(parent).setSpanKind(SpanKind.CONSUMER).setAllAttributes(attributes);
            if (isBatch) builder.setAttribute("messaging.batch.message_count", events.size());
            if (!isBatch && first.id() != null) builder.setAttribute("messaging.message.id", first.id());
            if (!isBatch && first.key() != null) builder.setAttribute("messaging.kafka.message.key", first.key());
            if (events.size() > 1) {
                events.stream().limit(LINKS_MAX).forEach(event -> builder.addLink(Span.fromContext(extract(event)).getSpanContext()));
            }
            var span = builder.startSpan();
            var isNewTrace = span.getSpanContext().isValid() && !Span.fromContext(parent).getSpanContext().isValid();
            return new Measurement(this, parent.with(span), span.isRecording() || isNewTrace, attributes, events.size(), System.nanoTime());
        }

        private Context extract(Event event) {
            if (event.traceContext().isEmpty()) return Context.root();
            var carrier = new HashMap<String, String>();
            for (var line : event.traceContext().split("\n")) {
                var entry = line.split("=", 2);
                if (entry.length == 2) carrier.put(entry[0], entry[1]);
            }
            return propagator.extract(Context.root(), carrier, new MapGetter());
        }
    }

    /** {@code isNewContext} is true if the events that the handler sends with its own SQL need another parent than the take has given them. */
    private record Measurement(Telemetry telemetry, Context context, boolean isNewContext, Attributes attributes, int count, long startNanos) {
        void end(String outcome, Throwable error) {
            var span = Span.fromContext(context);
            var builder = attributes.toBuilder().put("pillion.outcome", outcome);
            if (error != null) {
                builder.put("error.type", error.getClass().getName());
                span.recordException(error).setStatus(StatusCode.ERROR, describe(error));
            }
            var labels = builder.build();
            span.setAllAttributes(labels).end();
            telemetry.duration.record((System.nanoTime() - startNanos) / 1e9, labels, context);
            telemetry.consumed.add(count, labels, context);
        }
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

    /** Returns the context as the outbox stores it, or null outside a trace. */
    private static String traceContext(Context context) {
        var lines = new StringJoiner("\n");
        var propagator = GlobalOpenTelemetry.get().getPropagators().getTextMapPropagator();
        propagator.inject(context, lines, (all, name, value) -> all.add(name + "=" + value));
        return lines.toString().contains("traceparent=") ? lines.toString() : null;
    }

    /**
     * Runs a statement in the caller's transaction, or throws if there is none. Unless the connection is known to have one,
     * the server decides: a transaction's id outlasts its statement only inside one.
     */
    private static List<String[]> send(Connection db, String sql, Object... parameters) throws SQLException {
        for (var parameter : parameters) {
            // The driver would send a question mark instead.
            if (parameter instanceof String text && !StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
                throw new IllegalArgumentException("the event's aggregate, key, type or payload has half of a surrogate pair, "
                    + "which is invalid Unicode. Cut a text only between code points");
            }
        }
        if (!isLent(db) && db.getAutoCommit()) {
            query(db, "SELECT pg_current_xact_id()");
            if (query(db, "SELECT 1 WHERE pg_current_xact_id_if_assigned() IS NOT NULL").isEmpty()) {
                throw new IllegalStateException("emit, schedule and cancel need a transaction, but got a connection without one, "
                    + "so they would commit separately from your data. Pass a handler's connection, or call setAutoCommit(false) and then commit");
            }
        }
        return query(db, sql, parameters);
    }

    /** Whether a worker has passed this connection to a handler. */
    private static boolean isLent(Connection db) {
        return Proxy.isProxyClass(db.getClass()) && Proxy.getInvocationHandler(db) instanceof Attempt.Guard;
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

    private static String keyText(Object key) {
        return switch (key) {
            case null -> null;
            case BigDecimal number -> number.toPlainString();
            // java.sql.Date and its siblings print their local values.
            case Date date when date.getClass() == Date.class -> date.toInstant().toString();
            case Object array when array.getClass().isArray() -> throw new IllegalArgumentException("an array cannot be a key. Pass it as text");
            default -> key.toString();
        };
    }

    private String jsonText(Object payload) {
        if (payload == null || payload instanceof String) return (String) payload;
        String json;
        try {
            json = writer.write(payload);
        } catch (Exception error) {
            throw new IllegalArgumentException("cannot convert a payload of " + payload.getClass() + " to JSON", error);
        }
        if (Jackson.hasQuotedNonFiniteNumber(writer, payload, json)) {
            throw new IllegalArgumentException("the payload has NaN or an infinity, which JSON cannot represent. Convert it to null or a string");
        }
        return json;
    }

    private static String writeWithoutMapper(Object payload) {
        throw new IllegalStateException(NO_MAPPER);
    }

    private static <T> T readWithoutMapper(String json, Class<T> type) {
        throw new IllegalStateException(NO_MAPPER);
    }

    private static <T> T readBinary(String text, Class<T> type) {
        throw new IllegalStateException("the payload is binary, and not JSON");
    }

    /** Returns an exact number without trailing zeros. */
    private static String seconds(Duration duration) {
        return BigDecimal.valueOf(duration.getSeconds()).add(BigDecimal.valueOf(duration.getNano(), 9)).stripTrailingZeros().toPlainString();
    }

    /** Keeps a sender's text from forging lines of the log. */
    private static String quoted(String text) {
        return text == null ? "null" : '"' + text.replaceAll("[\"\\\\]", "\\\\$0").replaceAll("\\p{Cntrl}", " ") + '"';
    }

    /** The limit guards against a cycle of causes. */
    private static Stream<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(20);
    }

    /** A library's error often has PostgreSQL's as its cause. PostgreSQL rejects NUL in text. */
    private static String describe(Throwable error) {
        var text = error.toString();
        var root = causes(error).toList().getLast();
        if (root != error) text = text.substring(0, Math.min(text.length(), 1000)) + "\nCause: " + root;
        return text.replace("\0", "");
    }

    private static void closeQuietly(AutoCloseable resource) {
        try {
            resource.close();
        } catch (Exception error) {
            LOG.log(Level.DEBUG, "cannot close a resource of a connection that is no longer used", error);
        }
    }
}
