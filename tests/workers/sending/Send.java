import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import java.util.Map;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import pillion.Events;
import tools.jackson.databind.json.JsonMapper;

public class Send {
    static final String URL = System.getenv("JDBC_DATABASE_URL");
    static final Instant AT = Instant.now().plusSeconds(3600);

    static void sendWithJdbc(boolean commits) throws SQLException {
        var events = new Events();
        try (var db = DriverManager.getConnection(URL)) {
            db.setAutoCommit(false);
            events.emit(db, "order", "jdbc", "Sent", "{\"a\": 1}");
            events.schedule(db, "order", "jdbc", "Kept", "{\"a\": 1}", AT);
            events.schedule(db, "order", "jdbc", "Cancelled", null, AT);
            checkCancellations(events.cancel(db, "order", "jdbc", "Cancelled"), events.cancel(db, "order", "jdbc", "Cancelled"));
            if (commits) db.commit();
            else db.rollback();
        }
    }

    static void sendWithSpring(boolean commits) {
        var mapper = new JsonMapper();
        var events = new Events().json(mapper::writeValueAsString, mapper::readValue);
        var source = new DriverManagerDataSource(URL);
        new TransactionTemplate(new JdbcTransactionManager(source)).executeWithoutResult(transaction -> {
            events.emit(source, "order", "spring", "Sent", Map.of("a", 1));
            events.schedule(source, "order", "spring", "Kept", Map.of("a", 1), AT);
            events.schedule(source, "order", "spring", "Cancelled", null, AT);
            checkCancellations(events.cancel(source, "order", "spring", "Cancelled"), events.cancel(source, "order", "spring", "Cancelled"));
            if (!commits) transaction.setRollbackOnly();
        });
        try {
            events.emit(source, "order", "spring", "Outside", null);
            throw new AssertionError("an event was sent outside a transaction");
        } catch (IllegalStateException error) {
            if (!error.getMessage().contains("no transaction")) throw error;
        }
    }

    static void checkCancellations(boolean first, boolean second) {
        if (!first || second) throw new AssertionError("cancel has returned a wrong result");
    }

    public static void main(String[] arguments) throws SQLException {
        for (var commits : new boolean[] {true, false}) {
            sendWithJdbc(commits);
            sendWithSpring(commits);
        }
    }
}
