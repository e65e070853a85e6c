"""The servers that a deployment needs, as pods in its namespace: PostgreSQL, and S3 for the backups."""

import secrets
from contextlib import contextmanager

from cluster import POSTGRES_IMAGE, RCLONE_IMAGE, eventually

# The user `postgres` of the Alpine image.
POSTGRES_USER = 70


class Postgres:
    def __init__(self, namespace):
        self.password = secrets.token_hex(12)
        script = f"""
            echo {self.password} >/data/password
            initdb -D /data/postgres -U postgres -E UTF8 --no-sync --auth=scram-sha-256 --pwfile=/data/password
            echo 'host all all all scram-sha-256' >>/data/postgres/pg_hba.conf
            postgres -D /data/postgres -h '*' -k '' --wal_level=logical --track_commit_timestamp=on --max_slot_wal_keep_size=1GB &
            wait
        """
        self.container = namespace.start_pod("postgres", POSTGRES_IMAGE, ["sh", "-ec", script], POSTGRES_USER)
        namespace.kubectl("expose", "pod/postgres", "--port=5432")
        eventually("PostgreSQL", lambda: self.query("postgres", "SELECT"))

    def url(self, database, host="postgres"):
        return f"postgresql://postgres:{self.password}@{host}:5432/{database}"

    def query(self, database, sql):
        return self.container.run("psql", "-XAtq", "-d", self.url(database, "127.0.0.1"), "-c", sql).strip()

    def create(self, database):
        """Creates a database, and returns its URL."""
        self.query("postgres", f"CREATE DATABASE {database}")
        return self.url(database)


class Bucket:
    url = "s3://backups/shop?endpoint=http://s3:9000&region=test"

    def __init__(self, namespace):
        key = secrets.token_hex(12)
        self.credentials = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": key}
        script = f"""
            mkdir -p /data/s3/backups
            while true; do
              if [ ! -e /data/down ]; then
                rclone serve s3 --config= --addr=:9000 --auth-key=test,{key} /data/s3 &
                echo $! >/data/pid
                wait
              fi
              sleep 1
            done
        """
        self.container = namespace.start_pod("s3", RCLONE_IMAGE, ["sh", "-c", script])
        namespace.kubectl("expose", "pod/s3", "--port=9000")

    @contextmanager
    def down(self):
        self.container.run("sh", "-c", "touch /data/down && kill $(cat /data/pid)")
        yield
        self.container.run("rm", "/data/down")
