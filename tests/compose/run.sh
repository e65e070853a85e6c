#!/usr/bin/env bash
# Removes the images pillion:demo and pillion-saga:demo, and checks that a plain `docker compose up` builds them and runs a
# saga. It then writes a bad outbox row, places orders of both styles, some of which must be compensated, registers
# customers, one while that service's database is paused, and reads the traces from Jaeger. The orders must survive `down`
# and `up`, a full disk, and the loss of the broker's volume. replicas.sh and commands.sh then check the other pillion
# containers. After a failure, the last line names the step.
#
#   tests/compose/run.sh                       needs docker with compose v2, python3, curl and timeout
#   KEEP=1 tests/compose/run.sh                leaves it running, for a look around
#   PREBUILT=1 tests/compose/run.sh            takes the images pillion:demo and pillion-saga:demo as they are
#   BROKER=kafka:9092 COMPOSE_PROFILES=kafka tests/compose/run.sh      with Apache Kafka in place of pillion's broker
#   COMPOSE_PROFILES=metrics tests/compose/run.sh                      and Prometheus
set -euo pipefail
cd "$(dirname "$0")/../.."

# A project and ports of its own: the test runs beside whatever else is up.
export COMPOSE_PROJECT_NAME=pillion-test-$$
show_logs() {
    compose ps --all
    compose logs --no-color --tail 60
}
clean_up() {
    if [ -n "${KEEP:-}" ]; then
        echo "left running: docker compose -p $COMPOSE_PROJECT_NAME down -v"
    else
        compose down --volumes --remove-orphans
    fi
}
# shellcheck source=common.sh
source tests/compose/common.sh

completed_sagas() {
    curl --silent --show-error --fail --max-time 30 "http://127.0.0.1:$SHOP_PORT/sagas?state=completed" |
        python3 -c 'import json, sys; print(len(json.load(sys.stdin)["sagas"]))'
}
has_completed_sagas() { [ "$(completed_sagas)" = "$1" ]; }
has_full_disk() { grep -qiE 'disk|space' <<<"$(pillion_in pillion health --part=broker 2>&1)"; }

step "check the Compose file"
export_ports KAFKA_PORT SHOP_PORT PILLION_PORT PROMETHEUS_PORT JAEGER_PORT POSTGRES_PORT OTLP_GRPC_PORT OTLP_HTTP_PORT
# Somebody else could publish our images' names, so no service of any profile may pull them.
compose --profile '*' config --format json | python3 -c '
import json, sys
for name, service in json.load(sys.stdin)["services"].items():
    if "pillion" in service["image"] and service.get("pull_policy") != "never":
        sys.exit(f"the service {name} needs pull_policy: never")'

step "build and start the shop"
tag=${PILLION_BUILD_PROFILE:-demo}
if [ -z "${PREBUILT:-}" ]; then
    docker image rm --force --no-prune "pillion:$tag" "pillion-saga:$tag" 2>/dev/null || true
    [ -z "$(docker image ls --quiet "pillion:$tag")$(docker image ls --quiet "pillion-saga:$tag")" ] ||
        fail "cannot remove the images pillion:$tag and pillion-saga:$tag"
fi
TIMEOUT=7200 compose up --wait --wait-timeout 600
[ "$(completed_sagas)" = 1 ] || fail "up has completed $(completed_sagas) sagas instead of one"
docker image inspect --format 'image pillion: {{.Size}} bytes' "pillion:$tag"

step "wait until the broker and all connectors are ready"
wait_for pillion_in pillion health
check_command pillion 'topic list' outbox.event
check_command pillion status inventory
check_command pillion doctor pillion_inventory
check_command pillion 'outbox audit' inventory
check_command pillion 'backup now' '[Bb]ackup'

step "place orders after a bad outbox row"
# No topic can have this row's name. The sagas that follow use the same connector, which waits until the row is given up.
bad_row=00000000-0000-4000-8000-000000000001
compose exec -T order-db psql -U shop order -c "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    VALUES ('$bad_row', 'order line', '1', 'Added', '{}')"
pillion_in pillion outbox give-up "$bad_row"
compose run --rm orders

step "follow sagas and their traces"
python3 tests/compose/saga.py

step "keep the orders through down and up"
placed=$(completed_sagas)
compose down
compose up --wait --wait-timeout 600
kept=$(completed_sagas)
[ "$placed" = "$kept" ] || fail "$placed sagas were completed before down, and $kept after up"
compose run --rm orders

if [ -z "${BROKER:-}" ]; then
    step "start a service and place an order while the broker's disk is full"
    placed=$(completed_sagas)
    compose stop order
    compose --file docker-compose.yml --file tests/compose/full-disk.yaml up --wait order
    wait_for has_full_disk
    curl --silent --show-error --fail --max-time 30 "http://127.0.0.1:$SHOP_PORT/orders" --header 'Content-Type: application/json' \
        --data '{"customer": "ada", "sku": "bicycle", "quantity": 1, "amountCents": 100, "style": "orchestrated"}' --write-out '\n'
    check_command pillion 'topic list' outbox.event

    step "complete that order once the disk has space"
    compose up --no-deps --wait pillion
    wait_for has_completed_sagas $((placed + 1))

    step "lose the broker's volume"
    python3 tests/compose/lost_volume.py
fi

# The shop keeps running, so that these start on a busy machine.
PREBUILT=1 tests/compose/replicas.sh
tests/compose/commands.sh secure
[ "$tag" != demo ] || tests/compose/commands.sh polyglot
