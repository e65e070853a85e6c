// A worker for Java, with JDBC. It handles the events in JDBC_DATABASE_URL until SIGINT or SIGTERM.
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;

public class Worker {
    record Event(long seq, String type, String key, String payload, String traceContext) {}

    record Failure(long seq, String error) {}

    private static volatile boolean stopping;
    private static Failure failure; // This outlasts a lost connection.

    /** Only statements on {@code db} share the event's transaction. Copying the trace context continues the trace. */
    static void handle(Connection db, Event event) throws Exception {
        // Your code goes here.
        execute(db, """
            INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
            VALUES (gen_random_uuid(), 'invoice', ?, 'InvoiceCreated', ?::jsonb, ?)""",
            event.key(), event.payload(), event.traceContext());
    }

    static void execute(Connection db, String sql, Object... parameters) throws SQLException {
        try (var statement = db.prepareStatement(sql)) {
            for (int i = 0; i < parameters.length; i++) statement.setObject(i + 1, parameters[i]);
            statement.execute();
        }
    }

    static boolean handleNext(Connection db) throws SQLException {
        if (failure != null) {
            execute(db, "SELECT received_events_fail(?, ?)", failure.seq(), failure.error());
            db.commit();
            failure = null;
        }
        execute(db, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        Event event;
        try (var take = db.createStatement();
             var row = take.executeQuery("SELECT seq, type, key, payload, tracingspancontext FROM received_events_take()")) {
            if (!row.next()) {
                db.commit();
                return false;
            }
            event = new Event(row.getLong(1), row.getString(2), row.getString(3), row.getString(4), row.getString(5));
        }
        try {
            handle(db, event);
            execute(db, "SELECT 1"); // This fails after an ignored SQL error, whereas COMMIT would silently roll back.
            db.commit();
        } catch (Exception error) {
            error.printStackTrace();
            failure = new Failure(event.seq(), error.toString().replace("\0", ""));
            db.rollback();
        }
        return true;
    }

    public static void main(String[] arguments) throws InterruptedException {
        var stopped = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            stopped.join();
        }));
        var settings = new Properties();
        settings.setProperty("prepareThreshold", "0"); // PgBouncer may not keep prepared statements.
        try {
            while (!stopping) {
                try (var db = DriverManager.getConnection(System.getenv("JDBC_DATABASE_URL"), settings)) {
                    db.setAutoCommit(false);
                    while (!stopping) if (!handleNext(db)) Thread.sleep(200);
                } catch (SQLException error) {
                    System.err.println("reconnecting in a second: " + error);
                    Thread.sleep(1000);
                }
            }
        } finally {
            stopped.complete(null);
        }
    }
}
