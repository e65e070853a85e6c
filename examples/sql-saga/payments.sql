-- region: schema
CREATE TABLE accounts (customer text PRIMARY KEY, balance integer NOT NULL);
CREATE TABLE charges (order_id uuid PRIMARY KEY, customer text NOT NULL, amount integer NOT NULL);
INSERT INTO accounts VALUES ('alice', 100), ('bob', 10);
-- endregion
