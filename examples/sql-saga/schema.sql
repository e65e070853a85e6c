-- The services' own tables. `pillion dev` has created both schemas, with the tables in pillion.toml.
-- region: schema
CREATE TABLE orders.stock (item text PRIMARY KEY, available integer NOT NULL CHECK (available >= 0));
CREATE TABLE orders.orders (id uuid PRIMARY KEY, customer text NOT NULL, status text NOT NULL DEFAULT 'pending');
INSERT INTO orders.stock VALUES ('book', 10);

CREATE TABLE payments.accounts (customer text PRIMARY KEY, balance integer NOT NULL);
CREATE TABLE payments.charges (order_id uuid PRIMARY KEY, customer text NOT NULL, amount integer NOT NULL);
INSERT INTO payments.accounts VALUES ('alice', 100), ('bob', 10);
-- endregion
