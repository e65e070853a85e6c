package shop.spring;

import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Payload;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.backoff.FixedBackOff;
import shop.Report;
import shop.TraceContext;

/** Takes payment for orders. */
@Component
@ConditionalOnProperty("shop.records")
class Payments {
    final CountDownLatch done;
    private final JdbcClient database;
    private final TransactionTemplate transaction;

    Payments(JdbcClient database, TransactionTemplate transaction, @Value("${shop.records}") int records) {
        this.database = database;
        this.transaction = transaction;
        this.done = new CountDownLatch(records);
    }

    // region: read
    /** Spring's default handler skips a record after ten failures, so an outage of the database would lose it. */
    @Bean
    static DefaultErrorHandler retryUntilHandled() {
        var handler = new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
        handler.setRetryListeners((record, error, attempt) -> LoggerFactory.getLogger(Payments.class)
            .warn("offset {} of {}:{} failed", record.offset(), record.topic(), record.partition(), error));
        return handler;
    }

    /** The container commits the record's offset after this returns: a crash before that repeats the record. */
    @KafkaListener(topics = "outbox.event.order")
    void orderPlaced(@Payload ConsumerRecord<String, String> record, @Header("id") String eventId) {
        TraceContext.inConsumerSpan(record, () -> takePayment(record, eventId));
        done.countDown();
    }

    private void takePayment(ConsumerRecord<String, String> record, String eventId) {
        var isFirst = transaction.execute(status -> { // the effect and the memory of it, together
            var remember = "INSERT INTO inbox (event_id) VALUES (?::uuid) ON CONFLICT DO NOTHING";
            if (database.sql(remember).param(eventId).update() == 0) {
                return false;
            }
            database.sql("INSERT INTO payments (order_id) VALUES (?)").param(Long.parseLong(record.key())).update();
            return true;
        });
        if (isFirst) {
            Report.print(eventId);
        }
    }
    // endregion
}
