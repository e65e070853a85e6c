CREATE TABLE IF NOT EXISTS purchase (id text PRIMARY KEY, customer text NOT NULL, status text NOT NULL);
