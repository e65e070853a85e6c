#!/usr/bin/env bash
# Runs the Compose file of docs/debezium.md as it is printed, beside a PostgreSQL without a volume. An outbox and a table
# must reach a consumer on the host, also after their tables are recreated, and after `down` and `up`.
#
# It needs kcat, the image that the page names, and a free port 29092.
set -euo pipefail
cd "$(dirname "$0")/../.."

folder=$(mktemp -d)
export COMPOSE_PROJECT_NAME=pillion-debezium-$$ COMPOSE_FILE=$folder/compose.yaml:$folder/database.yaml
show_logs() { compose logs --no-color --tail 60; }
clean_up() { compose down --volumes && rm -r "$folder"; }
# shellcheck source=common.sh
source tests/compose/common.sh

# write_connector NAME MEMBERS
write_connector() {
  cat >"$folder/connectors/$1.json" <<JSON
{"name": "$1", "config": {
  "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
  "database.hostname": "postgres", "database.user": "postgres", "database.password": "test", "database.dbname": "postgres",
  "topic.creation.default.replication.factor": 3, "topic.creation.default.partitions": 3,
  "slot.name": "$1", "topic.prefix": "$1", "table.include.list": "public.$1", $2}}
JSON
}
sql() { compose exec -T postgres psql -Xq -v ON_ERROR_STOP=1 -h 127.0.0.1 -U postgres -c "$1"; }
has_record() { grep -q "$2" <<<"$(timeout 20 kcat -b localhost:29092 -C -q -e -t "$1" 2>&1)"; }

# start_service TEXT: recreates the tables as an ORM does, and waits for the records of their first rows.
start_service() {
  step "recreate the tables and publish $1"
  sql "DROP TABLE IF EXISTS outbox, products"
  sql "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload text)"
  sql "CREATE TABLE products (name text PRIMARY KEY)"
  sql "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'k', '$1'); INSERT INTO products VALUES ('$1')"
  wait_for has_record outbox.event.order "$1"
  wait_for has_record products.public.products "$1"
}

awk '/^```yaml/ { found = 1; next } found && /^```/ { exit } found' docs/debezium.md >"$folder/compose.yaml"
cat >"$folder/database.yaml" <<YAML
services:
  postgres:
    image: postgres:17.10
    command: postgres -c wal_level=logical -c track_commit_timestamp=on
    environment: {POSTGRES_PASSWORD: test}
YAML
umask 022
mkdir "$folder/connectors"
write_connector outbox '"transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter"'
write_connector products '"snapshot.mode": "initial"'

for round in first second; do
  step "start the stack for the $round time"
  compose up --detach --wait
  wait_for sql "SELECT"
  start_service "$round-start"
  start_service "$round-restart"
  wait_for pillion_in kafka status
  check_command kafka 'topic list' outbox.event.order
  step "stop the stack"
  compose down
done
