package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.Map;
import java.util.UUID;
import org.hibernate.annotations.Immutable;
import org.hibernate.annotations.JdbcTypeCode;
import org.hibernate.type.SqlTypes;

// region: entity
@Entity
@Immutable
@Table(schema = "pillion", name = "outbox")
public class OutboxEvent {
    @Id
    @GeneratedValue
    private UUID id;
    private String aggregatetype;
    private String aggregateid;
    private String type;
    @JdbcTypeCode(SqlTypes.JSON)
    private Map<String, Object> payload;

    protected OutboxEvent() {}

    public OutboxEvent(String aggregate, String key, String type, Map<String, Object> payload) {
        this.aggregatetype = aggregate;
        this.aggregateid = key;
        this.type = type;
        this.payload = payload;
    }
}
// endregion
