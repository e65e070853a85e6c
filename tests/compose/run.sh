#!/usr/bin/env bash
# Removes the images pillion:demo and pillion-saga:demo, and checks that a plain `docker compose up` builds them and runs a
# saga. It then writes a bad outbox row, places orders of both styles, some of which must be compensated, registers
# customers, one while that service's database is paused, and reads the traces from Jaeger. The orders must survive `down`
# and `up`, and the loss of the broker's volume. replicas.sh then checks the profile `replicas`.
#
#   tests/compose/run.sh                       needs docker with compose v2, python3 and curl
#   KEEP=1 tests/compose/run.sh                leaves it running, for a look around
#   PREBUILT=1 tests/compose/run.sh            takes the images pillion:demo and pillion-saga:demo as they are
#   BROKER=kafka:9092 COMPOSE_PROFILES=kafka tests/compose/run.sh      with Apache Kafka in place of pillion's broker
#   COMPOSE_PROFILES=metrics tests/compose/run.sh                      and Prometheus
set -euo pipefail
cd "$(dirname "$0")/../.."

# A project and ports of its own: the test runs beside whatever else is up.
export COMPOSE_PROJECT_NAME=pillion-test-$$
free_port() {
    python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'
}
for name in KAFKA_PORT SHOP_PORT PILLION_PORT PROMETHEUS_PORT JAEGER_PORT POSTGRES_PORT OTLP_GRPC_PORT OTLP_HTTP_PORT; do
    port=$(free_port)
    export "$name=$port"
done

finish() {
    local status=$?
    trap - EXIT
    if [ "$status" != 0 ]; then
        docker compose ps --all || true
        docker compose logs --no-color --tail 60 || true
    fi
    if [ -n "${KEEP:-}" ]; then
        echo "left running: docker compose -p $COMPOSE_PROJECT_NAME down -v"
    else
        docker compose down --volumes --remove-orphans || status=1
    fi
    exit "$status"
}
trap finish EXIT
trap 'exit 130' INT TERM

fail() {
    echo "$*" >&2
    exit 1
}
completed_sagas() {
    curl --silent --fail "http://127.0.0.1:$SHOP_PORT/sagas?state=completed" |
        python3 -c 'import json, sys; print(len(json.load(sys.stdin)["sagas"]))'
}

# Somebody else could publish our images' names, so no service of any profile may pull them.
docker compose --profile '*' config --format json | python3 -c '
import json, sys
for name, service in json.load(sys.stdin)["services"].items():
    if "pillion" in service["image"] and service.get("pull_policy") != "never":
        sys.exit(f"the service {name} needs pull_policy: never")'

tag=${PILLION_BUILD_PROFILE:-demo}
if [ -z "${PREBUILT:-}" ]; then
    docker image rm --force --no-prune "pillion:$tag" "pillion-saga:$tag" 2>/dev/null || true
    [ -z "$(docker image ls --quiet "pillion:$tag")$(docker image ls --quiet "pillion-saga:$tag")" ] ||
        fail "cannot remove the images pillion:$tag and pillion-saga:$tag"
fi
docker compose up --wait --wait-timeout 600
[ "$(completed_sagas)" = 1 ] || fail "up has completed $(completed_sagas) sagas instead of one"
docker image inspect --format 'image pillion: {{.Size}} bytes' "pillion:$tag"

# No topic can have this row's name. The sagas that follow use the same connector.
docker compose exec -T order-db psql -U shop order -c "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    VALUES (gen_random_uuid(), 'order line', '1', 'Added', '{}')"
docker compose run --rm orders
docker compose exec -T pillion pillion consume outbox.dead-letter --bootstrap "${BROKER:-pillion:9092}" --read-committed --exit-at-end |
    grep 'order line' || fail "the bad row is not a dead letter"
python3 tests/compose/saga.py

placed=$(completed_sagas)
docker compose down
docker compose up --wait --wait-timeout 600
kept=$(completed_sagas)
[ "$placed" = "$kept" ] || fail "$placed sagas were completed before down, and $kept after up"
docker compose run --rm orders
[ -n "${BROKER:-}" ] || python3 tests/compose/lost_volume.py

PREBUILT=1 tests/compose/replicas.sh
