-- The receiving service. Nothing here rejects a repeated or reordered event.
CREATE TABLE balances (key text PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE effects (position bigserial, id uuid, key text, amount bigint, attempts integer);
CREATE INDEX ON effects (id);

CREATE FUNCTION handle(event received_events) RETURNS void LANGUAGE sql AS $$
    INSERT INTO balances SELECT event.key, event.payload::bigint WHERE event.type = 'Deposit'
    ON CONFLICT (key) DO UPDATE SET balance = (balances.balance * 31 + excluded.balance) % 1000000007;
    INSERT INTO effects (id, key, amount, attempts)
    VALUES (event.id::uuid, event.key, event.payload::bigint, event.attempts);
$$;
