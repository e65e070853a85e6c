import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import pillion.Events;

public class Send {
    public static void main(String[] arguments) throws SQLException {
        var events = new Events();
        var at = Instant.now().plusSeconds(3600);
        try (var db = DriverManager.getConnection(System.getenv("JDBC_DATABASE_URL"))) {
            db.setAutoCommit(false);
            for (var commits : new boolean[] {true, false}) {
                events.emit(db, "order", "jdbc", "Sent", "{\"a\": 1}");
                events.schedule(db, "order", "jdbc", "Kept", "{\"a\": 1}", at);
                events.schedule(db, "order", "jdbc", "Cancelled", null, at);
                if (!events.cancel(db, "order", "jdbc", "Cancelled") || events.cancel(db, "order", "jdbc", "Cancelled")) {
                    throw new AssertionError("cancel has returned a wrong result");
                }
                if (commits) db.commit();
                else db.rollback();
            }
        }
    }
}
