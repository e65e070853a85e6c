-- Pruning deletes the outbox's rows, and the oracle needs their times.
CREATE TABLE released (id uuid, created_at timestamptz);
CREATE FUNCTION note_release() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.released VALUES (NEW.id, NEW.created_at);
    RETURN NULL;
END $$;
CREATE TRIGGER note_release AFTER INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION note_release();

-- A subscription keeps one checkpoint per hour, from which it reads a restored topic again. Here an hour takes a second.
CREATE FUNCTION shorten_hour() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.hour := date_trunc('second', now());
    RETURN NEW;
END $$;
CREATE TRIGGER shorten_hour BEFORE INSERT ON received_events_checkpoints
FOR EACH ROW WHEN (isfinite(NEW.hour)) EXECUTE FUNCTION shorten_hour();

-- A row that was written during an outage does not expire until the outage ends; see retention.rs. A row that pillion
-- deletes before its retention has passed is not protected. The rules that keep expired rows are tested in
-- end_to_end/pruning.rs, because this trigger would hide their faults.
CREATE TABLE outage (began_at timestamptz, retention interval);
CREATE FUNCTION keep_during_outage() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM public.outage WHERE OLD.created_at BETWEEN began_at AND now() - retention) THEN
        RETURN NULL;
    END IF;
    RETURN OLD;
END $$;
CREATE TRIGGER keep_during_outage BEFORE DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION keep_during_outage();
