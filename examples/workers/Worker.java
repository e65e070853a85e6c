import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import pillion.Events;

/** A service that replies to OrderPlaced with InvoiceCreated, until SIGINT or SIGTERM. */
public class Worker {
    static final Events EVENTS = new Events();

    static void createInvoice(Connection db, Events.Event event) throws SQLException {
        EVENTS.emit(db, "invoice", event.key(), "InvoiceCreated", "{\"days\": 30}");
    }

    public static void main(String[] arguments) throws InterruptedException {
        EVENTS.worker(Map.of("OrderPlaced", Worker::createInvoice)).serve();
    }
}
