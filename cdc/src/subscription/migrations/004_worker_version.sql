-- The oldest version of a worker that is running, plus 1000 times the Unix time at which it was last seen.
CREATE SEQUENCE IF NOT EXISTS {table_worker_version} MINVALUE 0 START 0 OWNED BY {table_workers}.running_since;
