#!/usr/bin/env bash
# Runs real migration tools against `pillion dev` with a generated project: run.sh PILLION [TOOL...].
# Each tool creates the service's own outbox, and runs again once all of pillion's tables exist. It needs psql, npm and Maven.
set -euo pipefail
pillion=$(realpath "$1")
root=$(realpath "$(dirname "$0")/../..")
shift
[ $# -gt 0 ] || set -- django alembic flyway drizzle sequelize prisma
work=$(mktemp -d)
dev=
trap '[ -z "$dev" ] || { kill "$dev"; wait "$dev"; }; rm -rf "$work"' EXIT

sql() { psql "$DATABASE_URL" -qAt -v ON_ERROR_STOP=1 -c "$1"; }
holds() { [ "$(sql "$1")" = t ]; }
eventually() {
  for _ in $(seq 300); do "$@" && return; sleep 0.2; done
  cat "$work/dev.log"
  echo "timed out: $*" >&2
  return 1
}
pip_install() { [ -d venv ] || { python3 -m venv venv && venv/bin/pip install --quiet 'psycopg[binary]' "$@"; }; }
npm_install() { [ -d node_modules ] || npm install --prefix . --silent --ignore-scripts "$@"; }

run_django() {
  pip_install django dj-database-url
  mkdir -p shop
  touch shop/__init__.py
  cat >settings.py <<'PY'
import dj_database_url
DATABASES = {"default": dj_database_url.config(test_options={"NAME": "django"})}
INSTALLED_APPS = ["shop"]
PY
  cat >shop/models.py <<'PY'
from django.db import models
class Outbox(models.Model):
    id = models.UUIDField(primary_key=True)
    aggregatetype, aggregateid, type = models.TextField(), models.TextField(), models.TextField()
    payload = models.JSONField(null=True)
    class Meta:
        db_table = "outbox"
PY
  cat >shop/tests.py <<'PY'
import time, uuid
from django.db import connection
from django.test import TransactionTestCase
from shop.models import Outbox
class Events(TransactionTestCase):
    def test_an_event_arrives(self):
        event = Outbox.objects.create(id=uuid.uuid4(), aggregatetype="test", aggregateid="1", type="Tested")
        while not connection.cursor().execute("SELECT 1 FROM pillion.received_events WHERE id = %s", [str(event.id)]).fetchone():
            time.sleep(0.1)
PY
  venv/bin/python -m django makemigrations shop --settings settings
  venv/bin/python -m django migrate --settings settings
  timeout 60 venv/bin/python -m django test shop --keepdb --settings settings
}

run_alembic() {
  pip_install alembic
  [ -d migrations ] || venv/bin/alembic init migrations
  cat >migrations/env.py <<'PY'
import os, sqlalchemy as sa
from alembic import context
metadata = sa.MetaData()
texts = [sa.Column(name, sa.Text) for name in ("aggregatetype", "aggregateid", "type", "payload")]
sa.Table("outbox", metadata, sa.Column("id", sa.Uuid, primary_key=True), *texts)
with sa.create_engine(os.environ["DATABASE_URL"].replace(":", "+psycopg:", 1)).begin() as connection:
    context.configure(connection=connection, target_metadata=metadata)
    context.run_migrations()
PY
  venv/bin/alembic revision --autogenerate
  venv/bin/alembic upgrade head
}

run_flyway() {
  cat >pom.xml <<'XML'
<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>test</artifactId><version>1</version>
<build><plugins><plugin><groupId>org.flywaydb</groupId><artifactId>flyway-maven-plugin</artifactId><version>13.15.0</version><dependencies>
<dependency><groupId>org.flywaydb</groupId><artifactId>flyway-database-postgresql</artifactId><version>13.15.0</version></dependency>
<dependency><groupId>org.postgresql</groupId><artifactId>postgresql</artifactId><version>42.7.15</version></dependency>
</dependencies></plugin></plugins></build></project>
XML
  echo 'CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb);' >V1__outbox.sql
  "$pillion" setup flyway --config ../pillion.toml --only migration >V2__pillion.sql
  local login=${DATABASE_URL%@*}
  mvn --batch-mode --quiet flyway:migrate -Dflyway.locations=filesystem:. \
    "-Dflyway.url=jdbc:postgresql://${DATABASE_URL#*@}?user=postgres&password=${login##*:}"
}

run_drizzle() {
  npm_install drizzle-kit drizzle-orm pg
  cat >schema.ts <<'TS'
import { jsonb, pgTable, text, uuid } from "drizzle-orm/pg-core";
export const outbox = pgTable("outbox", { id: uuid().primaryKey(), aggregatetype: text(), aggregateid: text(), type: text(), payload: jsonb() });
TS
  npx drizzle-kit push --force --dialect postgresql --schema schema.ts --url "$DATABASE_URL"
}

run_sequelize() {
  npm_install sequelize pg
  node - <<'JS'
const { Sequelize, DataTypes: { JSONB, TEXT, UUID } } = require("sequelize");
const database = new Sequelize(process.env.DATABASE_URL, { logging: false });
const columns = { id: { type: UUID, primaryKey: true }, aggregatetype: TEXT, aggregateid: TEXT, type: TEXT, payload: JSONB };
database.define("outbox", columns, { freezeTableName: true, timestamps: false });
database.sync({ alter: true }).then(() => database.close());
JS
}

run_prisma() {
  cp "$root"/examples/outbox/prisma/{package.json,prisma.config.mjs,schema.prisma,migrate.sh} .
  npm_install
  CHECKPOINT_DISABLE=1 PATH=$PWD/node_modules/.bin:$PATH sh migrate.sh
}

cd "$work"
"$pillion" init "$@"
sed -i.old 's/"pillion.outbox"/"public.outbox"/' pillion.toml
"$pillion" dev --config pillion.toml --listen 127.0.0.1:0 --set ui.listen=none --set log.min.free.bytes=0 >dev.log 2>&1 &
dev=$!
eventually grep -q Ctrl-C dev.log
tables="SELECT array_agg(relid ORDER BY relid) FROM pg_stat_user_tables WHERE schemaname = 'pillion'"
for tool; do
  DATABASE_URL=$(grep -m1 -o "postgresql://.*/$tool$" "$work/dev.log")
  export DATABASE_URL
  mkdir "$work/$tool"
  cd "$work/$tool"
  for count in 1 2; do
    before=$(sql "$tables")
    "run_$tool"
    sql "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (gen_random_uuid(), 'order', '$tool', 'Placed', '1')"
    eventually holds "SELECT count(*) = $count FROM pillion.received_events WHERE key = '$tool'"
    holds "SELECT ($tables) @> '$before'"
  done
  echo "$tool: passed"
done
