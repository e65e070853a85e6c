-- The receiving service. Nothing here rejects a repeated or reordered event.
CREATE TABLE accounts (key text PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE effects (position bigserial, id uuid, key text, amount bigint, attempts integer);
CREATE INDEX ON effects (id);

CREATE FUNCTION handle(event received_events) RETURNS void LANGUAGE sql AS $$
    INSERT INTO accounts SELECT event.key, event.payload::bigint WHERE event.type = 'Deposit'
    ON CONFLICT (key) DO UPDATE SET balance = (accounts.balance * 31 + excluded.balance) % 1000000007;
    INSERT INTO effects (id, key, amount, attempts)
    VALUES (event.id::uuid, event.key, event.payload::bigint, event.attempts);
$$;
