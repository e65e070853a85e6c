import com.fasterxml.jackson.annotation.JsonProperty;
import com.zaxxer.hikari.HikariDataSource;
import java.math.BigDecimal;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Timestamp;
import java.sql.Types;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;
import pillion.Events;
import pillion.Events.Event;
import pillion.Events.ScheduleOption;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.json.JsonMapper;

/** The test service for Java. README.md describes it. */
public class Service {
    static final String EMBEDDED_URL = System.getenv("EMBEDDED_JDBC_URL");
    static final String URL = EMBEDDED_URL != null ? EMBEDDED_URL : System.getenv("JDBC_DATABASE_URL");
    static final JsonMapper JSON = JsonMapper.builder().disable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES).build();
    static final Events EVENTS = (EMBEDDED_URL == null ? new Events() : new Events("public")).json(JSON::writeValueAsString, JSON::readValue);
    static final Library LIBRARY = variable("LIBRARY", "jdbc").equals("spring") ? new Spring() : new Jdbc();

    public record Script(List<Step> steps) {}

    public record Step(@JsonProperty("do") String action, String text, String reason, List<Step> steps,
        boolean once, boolean wholeType, double seconds) {}

    public record Sent(UUID id, BigDecimal total, Instant at) {}

    interface Work {
        void run() throws Exception;
    }

    interface Library {
        Events.Worker configure(Events.Worker worker);

        Connection ownConnection() throws SQLException;

        void execute(Connection db, String sql) throws SQLException;

        void inTransaction(Connection db, Work work) throws Exception;

        void emit(Connection db, Object key, String type, Object payload) throws SQLException;
    }

    static class Jdbc implements Library {
        @Override
        public Events.Worker configure(Events.Worker worker) {
            return EMBEDDED_URL == null ? worker : worker.url(EMBEDDED_URL);
        }

        @Override
        public Connection ownConnection() throws SQLException {
            return DriverManager.getConnection(URL);
        }

        @Override
        public void execute(Connection db, String sql) throws SQLException {
            try (var statement = db.createStatement()) {
                statement.execute(sql);
            }
        }

        @Override
        public void inTransaction(Connection db, Work work) throws Exception {
            var savepoint = db.getAutoCommit() ? null : db.setSavepoint();
            db.setAutoCommit(false);
            try {
                work.run();
                if (savepoint == null) db.commit();
            } catch (Exception error) {
                if (savepoint == null) db.rollback();
                else db.rollback(savepoint);
                throw error;
            } finally {
                db.setAutoCommit(savepoint == null);
            }
        }

        @Override
        public void emit(Connection db, Object key, String type, Object payload) throws SQLException {
            EVENTS.emit(db, "invoice", key, type, payload);
        }
    }

    /** It never uses the connection that the handler gets. */
    static class Spring implements Library {
        final HikariDataSource pool = new HikariDataSource();
        final JdbcTemplate jdbc = new JdbcTemplate(pool);
        final TransactionTemplate transactions = new TransactionTemplate(new JdbcTransactionManager(pool));

        Spring() {
            pool.setJdbcUrl(URL);
            // The worker must need no room in it.
            pool.setMaximumPoolSize(1);
            pool.setConnectionInitSql(System.getenv("CONNECT_SQL"));
            if (System.getenv("ISOLATION") instanceof String level) pool.setTransactionIsolation("TRANSACTION_" + level.replace(' ', '_'));
            transactions.setPropagationBehavior(TransactionDefinition.PROPAGATION_NESTED);
        }

        @Override
        public Events.Worker configure(Events.Worker worker) {
            return worker.dataSource(pool);
        }

        @Override
        public Connection ownConnection() throws SQLException {
            return pool.getConnection();
        }

        @Override
        public void execute(Connection db, String sql) {
            jdbc.execute(sql);
        }

        @Override
        public void inTransaction(Connection db, Work work) {
            transactions.executeWithoutResult(_ -> {
                try {
                    work.run();
                } catch (Exception error) {
                    throw new IllegalStateException(error);
                }
            });
        }

        @Override
        public void emit(Connection db, Object key, String type, Object payload) {
            EVENTS.emit(pool, "invoice", key, type, payload);
        }
    }

    static void runSteps(Connection db, Event event, List<Step> steps) throws Exception {
        for (var step : steps) {
            if (!step.once() || event.attempts() == 0) runStep(db, event, step);
        }
    }

    static void runStep(Connection db, Event event, Step step) throws Exception {
        switch (step.action()) {
            case "sql" -> LIBRARY.execute(db, step.text());
            case "inner" -> LIBRARY.inTransaction(db, () -> runSteps(db, event, step.steps()));
            case "try" -> succeeds(() -> runSteps(db, event, step.steps()));
            case "fail" -> throw new Exception("a\0b");
            case "commit" -> db.commit();
            case "rollback" -> db.rollback();
            case "later" -> {
                var delay = Duration.ofMillis(Math.round(step.seconds() * 1000));
                throw step.wholeType() ? Events.RetryAfter.wholeType(delay) : new Events.RetryAfter(delay);
            }
            case "never" -> throw new Events.Discard(step.reason());
            // In another thread, Spring's JdbcTemplate belongs to the service, and not to the attempt.
            case "late" -> Thread.startVirtualThread(() -> {
                succeeds(() -> Thread.sleep(300));
                IO.println(succeeds(() -> new Jdbc().execute(db, step.text())) ? "accepted" : "refused");
            });
            case "hang" -> {
                waitForRelease();
                succeeds(() -> LIBRARY.execute(db, step.text()));
                IO.println("released");
            }
            case "freeze" -> {
                while (true) succeeds(() -> Thread.sleep(1000));
            }
            case "values" -> {
                storeValues(db, "handler");
                try (var own = LIBRARY.ownConnection()) {
                    storeValues(own, "service");
                }
            }
            case "send" -> LIBRARY.emit(db, 42, "Sent", new Sent(new UUID(0, 7), new BigDecimal("9.90"), event.sentAt()));
            case "remind" -> remind(db, event.key());
            default -> throw new IllegalArgumentException("unknown step " + step.action());
        }
    }

    static void storeValues(Connection db, String caller) throws SQLException {
        var midnight = OffsetDateTime.parse("2027-03-01T00:00+01:00");
        try (var insert = db.prepareStatement("INSERT INTO stored VALUES (?, ?, ?, ?, ?)")) {
            insert.setString(1, caller);
            insert.setObject(2, midnight);
            insert.setTimestamp(3, Timestamp.from(midnight.toInstant()));
            insert.setObject(4, new BigDecimal("9.90"));
            insert.setObject(5, "{\"total\": 30}", Types.OTHER);
            insert.execute();
        }
    }

    static void remind(Connection db, String key) throws SQLException {
        var at = Instant.now().plusSeconds(3600);
        EVENTS.schedule(db, "reminder", key, "Kept", Map.of("a", 1), at, ScheduleOption.NEW_TRACE);
        EVENTS.schedule(db, "reminder", key, "Cancelled", null, at);
        var first = EVENTS.cancel(db, "reminder", key, "Cancelled");
        var second = EVENTS.cancel(db, "reminder", key, "Cancelled");
        LIBRARY.emit(db, key, "Reminded", List.of(first, second));
    }

    static void runScript(Connection db, Event event) throws Exception {
        runSteps(db, event, event.data(Script.class).steps());
    }

    static void runBatch(Connection db, List<Event> events) throws Exception {
        for (var event : events) runScript(db, event);
    }

    static boolean succeeds(Work work) {
        try {
            work.run();
            return true;
        } catch (Exception _) {
            return false;
        }
    }

    static void waitForRelease() {
        while (!Files.exists(Path.of(System.getenv("RELEASE_FILE")))) succeeds(() -> Thread.sleep(50));
    }

    static String variable(String name, String fallback) {
        return Objects.requireNonNullElse(System.getenv(name), fallback);
    }

    public static void main(String[] arguments) throws InterruptedException {
        var worker = EVENTS
            .worker(Map.of(
                "Run", Service::runScript,
                "Batch", Events.batch(Service::runBatch, Integer.parseInt(variable("BATCH_SIZE", "10"))),
                "OrderPlaced", (db, event) -> LIBRARY.emit(db, event.key(), "InvoiceCreated", event.payload())))
            .concurrency(Integer.parseInt(variable("CONCURRENCY", "1")))
            .timeLimit(Duration.ofSeconds(Long.parseLong(variable("TIME_LIMIT", "60"))));
        if (System.getenv("GIVEN_UP") instanceof String type) worker.givenUp(type);
        LIBRARY.configure(worker);
        if (EMBEDDED_URL == null) {
            worker.serve();
            return;
        }
        worker.start();
        waitForRelease();
        worker.stop();
        IO.println("stopped");
    }
}
