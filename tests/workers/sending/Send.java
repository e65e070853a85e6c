import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import pillion.Events;
import tools.jackson.databind.json.JsonMapper;

public class Send {
    static final String URL = System.getenv("JDBC_DATABASE_URL");
    static final DataSource SOURCE = new DriverManagerDataSource(URL);
    static final Instant AT = Instant.now().plusSeconds(3600);

    interface Call {
        void run() throws SQLException;
    }

    record Event(String aggregate, String key, String type, Object payload) {}

    public static class Basket {
        public double getAverage() {
            return 0.0 / 0;
        }
    }

    static void send(Connection db, String name) throws SQLException {
        var events = new Events();
        events.emit(db, "order", name, "Sent", "{\"a\": 1}");
        events.schedule(db, "order", name, "Kept", "{\"a\": 1}", AT);
        events.schedule(db, "order", name, "Cancelled", null, AT);
        checkCancellations(events.cancel(db, "order", name, "Cancelled"), events.cancel(db, "order", name, "Cancelled"));
    }

    static void sendWithJdbc(boolean commits) throws SQLException {
        try (var db = DriverManager.getConnection(URL)) {
            db.setAutoCommit(false);
            send(db, "jdbc");
            if (commits) db.commit();
            else db.rollback();
        }
        // The driver stays in auto-commit mode.
        try (var db = DriverManager.getConnection(URL)) {
            db.createStatement().execute("BEGIN");
            send(db, "jdbc BEGIN");
            db.createStatement().execute(commits ? "COMMIT" : "ROLLBACK");
        }
    }

    static void sendWithSpring(boolean commits) {
        var mapper = new JsonMapper();
        var events = new Events().json(mapper::writeValueAsString, mapper::readValue);
        new TransactionTemplate(new JdbcTransactionManager(SOURCE)).executeWithoutResult(transaction -> {
            events.emit(SOURCE, "order", "spring", "Sent", Map.of("a", 1));
            events.schedule(SOURCE, "order", "spring", "Kept", Map.of("a", 1), AT);
            events.schedule(SOURCE, "order", "spring", "Cancelled", null, AT);
            checkCancellations(events.cancel(SOURCE, "order", "spring", "Cancelled"), events.cancel(SOURCE, "order", "spring", "Cancelled"));
            if (!commits) transaction.setRollbackOnly();
        });
    }

    /** Spring's test framework begins and ends a test's transaction with these calls. */
    static void sendWithSpringsConnection(boolean commits) throws SQLException {
        var manager = new JdbcTransactionManager(SOURCE);
        var transaction = manager.getTransaction(null);
        send(DataSourceUtils.getConnection(SOURCE), "spring connection");
        if (commits) manager.commit(transaction);
        else manager.rollback(transaction);
    }

    static void checkCancellations(boolean first, boolean second) {
        if (!first || second) throw new AssertionError("cancel has returned a wrong result");
    }

    /** Prints the case if the call fails with the right cause. */
    static void attempt(String name, Call call, String cause) throws SQLException {
        try {
            call.run();
        } catch (IllegalStateException | IllegalArgumentException error) {
            if (!error.getMessage().contains(cause)) throw error;
            System.out.println("refused: " + name);
        }
    }

    static void sendOutside(Connection db, String name) throws SQLException {
        var events = new Events();
        attempt("emit with " + name, () -> events.emit(db, "order", "refused", "Sent", null), "need a transaction");
        attempt("schedule with " + name, () -> events.schedule(db, "order", "refused", "Scheduled", null, AT), "need a transaction");
        attempt("cancel with " + name, () -> events.cancel(db, "order", "refused", "Kept"), "need a transaction");
    }

    static void sendOutsideWithSpring() throws SQLException {
        var events = new Events();
        attempt("emit with spring", () -> events.emit(SOURCE, "order", "refused", "Sent", null), "no transaction");
        attempt("schedule with spring", () -> events.schedule(SOURCE, "order", "refused", "Scheduled", null, AT), "no transaction");
        attempt("cancel with spring", () -> events.cancel(SOURCE, "order", "refused", "Kept"), "no transaction");
    }

    static void sendInvalidValues() throws SQLException {
        var mapper = new JsonMapper();
        var events = new Events().json(mapper::writeValueAsString, mapper::readValue);
        var half = "😀".substring(0, 1);
        var texts = Map.of(
            "aggregate", new Event(half, "refused", "Sent", null),
            "key", new Event("order", half, "Sent", null),
            "type", new Event("order", "refused", half, null),
            "payload", new Event("order", "refused", "Sent", Map.of("note", half)),
            "property name", new Event("order", "refused", "Sent", "{\"" + half + "\": 1}"));
        var numbers = Map.of("NaN", Map.of("total", Double.NaN), "infinity", new float[] {Float.NEGATIVE_INFINITY}, "NaN from a getter", new Basket());
        try (var db = DriverManager.getConnection(URL)) {
            db.setAutoCommit(false);
            for (var entry : texts.entrySet()) {
                var name = " with invalid Unicode in the " + entry.getKey();
                var event = entry.getValue();
                attempt("emit" + name, () -> events.emit(db, event.aggregate(), event.key(), event.type(), event.payload()), "invalid Unicode");
                attempt("schedule" + name, () -> events.schedule(db, event.aggregate(), event.key(), event.type(), event.payload(), AT), "invalid Unicode");
            }
            for (var entry : numbers.entrySet()) {
                attempt(entry.getKey(), () -> events.emit(db, "order", "refused", "Sent", entry.getValue()), "JSON cannot represent");
            }
            db.commit();
            // These strings are valid, although two of them look like Jackson's numbers.
            events.emit(db, "order", "😀", "Sent", List.of("NaN", "Infinity", "😀", 0.5));
            db.rollback();
        }
    }

    public static void main(String[] arguments) throws SQLException {
        for (var commits : new boolean[] {true, false}) {
            sendWithJdbc(commits);
            sendWithSpring(commits);
            sendWithSpringsConnection(commits);
        }
        sendOutside(DriverManager.getConnection(URL), "jdbc");
        sendOutside(DataSourceUtils.getConnection(SOURCE), "spring connection");
        sendOutsideWithSpring();
        sendInvalidValues();
    }
}
