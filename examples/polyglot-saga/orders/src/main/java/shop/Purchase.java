package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;

/** An order, under a name that SQL does not reserve. */
@Entity
class Purchase {
    @Id
    @GeneratedValue(strategy = GenerationType.UUID)
    String id;
    String customer;
    String status = "pending";
}
