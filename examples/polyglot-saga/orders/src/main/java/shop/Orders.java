package shop;

import jakarta.persistence.EntityManager;
import jakarta.persistence.PersistenceContext;
import java.util.Map;
import org.springframework.http.ResponseEntity;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Starts the saga. */
@RestController
class Orders {
    @PersistenceContext
    private EntityManager entities;

    @PostMapping("/orders")
    @Transactional
    String place(@RequestParam String customer, @RequestParam(defaultValue = "60") int timeoutSeconds) {
        var order = new Purchase();
        order.customer = customer;
        entities.persist(order);
        entities.persist(new OutboxEvent("order", order.id, "OrderPlaced", Map.of("customer", customer, "amount", 30)));
        entities.createNativeQuery("""
                INSERT INTO pillion.scheduled_events (aggregatetype, aggregateid, type, payload, deliver_at)
                VALUES ('payment', :id, 'PaymentTimedOut', '{}', now() + :seconds * interval '1 second')""")
            .setParameter("id", order.id)
            .setParameter("seconds", timeoutSeconds)
            .executeUpdate();
        return order.id;
    }

    @GetMapping("/orders/{id}")
    ResponseEntity<String> status(@PathVariable String id) {
        var order = entities.find(Purchase.class, id);
        return order == null ? ResponseEntity.notFound().build() : ResponseEntity.ok(order.status);
    }
}
