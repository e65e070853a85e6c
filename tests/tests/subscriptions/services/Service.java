import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import pillion.Events;
import pillion.Events.Event;

/** The test service for Java. README.md describes it. */
public class Service {
    static final String EMBEDDED_URL = System.getenv("EMBEDDED_JDBC_URL");
    static final Events EVENTS = EMBEDDED_URL == null ? new Events() : new Events("public");

    static void waitForRelease() {
        while (!Files.exists(Path.of(System.getenv("RELEASE_FILE")))) {
            try {
                Thread.sleep(50);
            } catch (InterruptedException ignored) {
                continue;
            }
        }
    }

    static void reply(Connection db, Event event) throws SQLException {
        EVENTS.emit(db, "invoice", event.key(), "InvoiceCreated", event.payload());
    }

    static void orderPlaced(Connection db, Event event) throws Exception {
        if (event.key().equals("1")) throw new Exception("a\0b");
        try {
            if (event.key().equals("2")) db.createStatement().execute("SELECT 1 / 0");
        } catch (SQLException ignored) {
            return;
        }
        reply(db, event);
    }

    static void hang(Connection db, Event event) throws SQLException {
        reply(db, event);
        waitForRelease();
        try {
            reply(db, event);
        } catch (SQLException expected) {
            System.err.println("released");
        }
    }

    static void block(Connection db, Event event) throws SQLException {
        reply(db, event);
        db.createStatement().execute("SELECT pg_sleep(3600)");
    }

    static void remind(Connection db, Event event) throws SQLException {
        var at = Instant.now().plusSeconds(3600);
        EVENTS.schedule(db, "reminder", event.key(), "Kept", "{\"a\": 1}", at);
        EVENTS.schedule(db, "reminder", event.key(), "Cancelled", null, at);
        var results = List.of(
            EVENTS.cancel(db, "reminder", event.key(), "Cancelled"), EVENTS.cancel(db, "reminder", event.key(), "Cancelled"));
        EVENTS.emit(db, "invoice", event.key(), "Reminded", results.toString());
    }

    public static void main(String[] arguments) throws InterruptedException {
        var variables = System.getenv();
        var worker = EVENTS
            .worker(Map.of("OrderPlaced", Service::orderPlaced, "Hang", Service::hang, "Block", Service::block,
                "Remind", Service::remind, "Freeze", (db, event) -> waitForRelease(), "Nothing", (db, event) -> {}))
            .concurrency(Integer.parseInt(variables.getOrDefault("CONCURRENCY", "1")))
            .timeLimit(Duration.ofSeconds(Long.parseLong(variables.getOrDefault("TIME_LIMIT", "60"))));
        if (EMBEDDED_URL == null) {
            worker.serve();
            return;
        }
        worker.url(EMBEDDED_URL).start();
        waitForRelease();
        worker.stop();
        System.err.println("stopped");
    }
}
