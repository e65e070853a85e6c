-- region: schema
CREATE TABLE stock (item text PRIMARY KEY, available integer NOT NULL CHECK (available >= 0));
CREATE TABLE orders (id uuid PRIMARY KEY, customer text NOT NULL, status text NOT NULL DEFAULT 'pending');
INSERT INTO stock VALUES ('book', 10);
-- endregion
