-- The sending service. It records what it did in the same transaction, so a commit whose reply is lost leaves no doubt.
CREATE TABLE accounts (key text PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE sent (
    position  bigserial,
    id        uuid PRIMARY KEY,
    key       text NOT NULL,
    amount    bigint NOT NULL,  -- for a timer, the number of its moves
    due       timestamptz,      -- null for a deposit
    cancelled boolean NOT NULL DEFAULT false,
    too_late  boolean NOT NULL DEFAULT false
);

-- This is a timer's release time. It also makes `outbox republish` send each key's deposits in order.
ALTER TABLE outbox ALTER created_at SET DEFAULT clock_timestamp();

CREATE FUNCTION deposit(account text, amount bigint) RETURNS uuid LANGUAGE sql AS $$
    INSERT INTO accounts VALUES (account, amount)
    ON CONFLICT (key) DO UPDATE SET balance = (accounts.balance * 31 + amount) % 1000000007;
    WITH event AS (INSERT INTO sent (id, key, amount) VALUES (gen_random_uuid(), account, amount) RETURNING id)
    INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    SELECT id, 'account', account, 'Deposit', to_jsonb(amount) FROM event RETURNING id;
$$;

CREATE FUNCTION schedule(timer uuid, account text, delay interval) RETURNS void LANGUAGE sql AS $$
    INSERT INTO sent (id, key, amount, due) VALUES (timer, account, 0, now() + delay);
    INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
    VALUES (timer, 'account', account, 'Timer', '0', now() + delay);
$$;

CREATE FUNCTION cancel(timer uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM scheduled_events WHERE id = timer;
    UPDATE sent SET cancelled = FOUND, too_late = NOT FOUND WHERE id = timer;
END $$;

CREATE FUNCTION reschedule(timer uuid, delay interval) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE scheduled_events SET deliver_at = now() + delay, payload = to_jsonb(payload::bigint + 1) WHERE id = timer;
    IF FOUND THEN
        UPDATE sent SET due = now() + delay, amount = amount + 1 WHERE id = timer;
    ELSE
        UPDATE sent SET too_late = true WHERE id = timer;
    END IF;
END $$;
