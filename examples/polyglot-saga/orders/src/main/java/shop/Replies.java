package shop;

import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import jakarta.persistence.PersistenceContext;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.slf4j.LoggerFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;

/** Confirms or cancels an order. */
// region: listener
@Component
class Replies {
    private static final Map<String, String> OUTCOMES = Map.of(
        "PaymentCompleted", "confirmed",
        "PaymentDeclined", "declined",
        "PaymentTimedOut", "timed out",
        "OutOfStock", "out of stock");

    @PersistenceContext
    private EntityManager entities;

    @KafkaListener(topics = {"outbox.event.payment", "outbox.event.stock"})
    @Transactional
    void finish(ConsumerRecord<String, String> record, @Header("type") String type) {
        if (!OUTCOMES.containsKey(type)) {
            return;
        }
        // The first outcome decides, so a late or repeated event changes nothing.
        var order = entities.find(Purchase.class, record.key(), LockModeType.PESSIMISTIC_WRITE);
        if (order == null || !order.status.equals("pending")) {
            return;
        }
        order.status = OUTCOMES.get(type);
        entities.createNativeQuery("DELETE FROM pillion.scheduled_events WHERE type = 'PaymentTimedOut' AND aggregateid = :id")
            .setParameter("id", order.id)
            .executeUpdate();
        if (!order.status.equals("confirmed")) {
            entities.persist(new OutboxEvent("order", order.id, "OrderCancelled", Map.of("reason", order.status)));
        }
    }

    /** Spring's default handler skips an event after ten failures, so an outage of the database would lose it. */
    @Bean
    static DefaultErrorHandler retryUntilHandled() {
        var handler = new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
        handler.setRetryListeners((record, error, attempt) -> LoggerFactory.getLogger(Replies.class)
            .warn("offset {} of {}:{} failed", record.offset(), record.topic(), record.partition(), error));
        return handler;
    }
}
// endregion
