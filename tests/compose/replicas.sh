#!/usr/bin/env bash
# Follows the instructions for the `replicas` profile of docker-compose.yml: kills the leader, restarts the whole set,
# and checks that a consumer gets every event once and in order. run.sh calls it; it also runs on its own.
#
#   tests/compose/replicas.sh                  needs docker with compose v2, python3 and curl
#   PREBUILT=1 tests/compose/replicas.sh       takes the image pillion:demo as it is
set -euo pipefail
cd "$(dirname "$0")/../.."

export COMPOSE_PROJECT_NAME=pillion-replicas-test-$$ COMPOSE_PROFILES=
consumer=$COMPOSE_PROJECT_NAME-consumer
for name in {KAFKA,PILLION}_PORT_{1,2,3}; do
  port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
  export "$name=$port"
done

finish() {
  local status=$?
  [[ $status == 0 ]] || docker compose --profile replicas logs --no-color --tail 60 || true
  docker rm --force "$consumer" >/dev/null || true
  docker compose --profile replicas down --volumes || status=1
  exit "$status"
}
trap finish EXIT
trap 'exit 130' INT TERM

# wait_for COMMAND…
wait_for() {
  local deadline=$((SECONDS + 120))
  until "$@"; do
    ((SECONDS < deadline)) || { echo "timed out waiting for: $*" >&2 && exit 1; }
    sleep 0.5
  done
}

# Sets `leader` to the leader's number, if it has $1 members in sync.
has_leader_with() {
  local port metrics
  for leader in 1 2 3; do
    port=PILLION_PORT_$leader
    metrics=$(curl --silent --max-time 5 "http://127.0.0.1:${!port}/metrics") || continue
    grep -q 'role="leader"} 1$' <<<"$metrics" && grep -q "^pillion_replica_set_in_sync_members.* $1$" <<<"$metrics" && return
  done
  return 1
}

ticks() { docker logs "$consumer" 2>/dev/null; }
has_ticks() { (($(ticks | wc -l) >= $1)); }

# Waits for events that are written from now on, then checks that the consumer has printed 1, 2, 3 and so on.
events_continue() {
  local written
  written=$(docker compose exec -T ticker-db psql -U shop ticker -Atc 'SELECT count(*) FROM outbox')
  wait_for has_ticks $((written + 3))
  ticks | awk '$0 != NR { print "event " NR " is " $0; exit 1 }'
}

[[ -n ${PREBUILT:-} ]] || docker compose build member-1
docker compose up --wait --wait-timeout 600 ticker
docker compose run --detach --no-TTY --name "$consumer" ticks
wait_for has_leader_with 3
events_continue

status=$(docker compose exec -T member-1 pillion cluster status)
echo "$status"
for member in 1 2 3; do
  port=KAFKA_PORT_$member
  grep -q "EXTERNAL://127.0.0.1:${!port}" <<<"$status"
  [[ $(docker compose port "member-$member" 19092) == "127.0.0.1:${!port}" ]]
done

killed=member-$leader
docker compose kill "$killed"
wait_for has_leader_with 2
events_continue
docker compose start "$killed"
wait_for has_leader_with 3

docker compose stop member-1 member-2 member-3
docker compose up --wait --wait-timeout 600 ticker
events_continue
echo "the consumer got $(ticks | wc -l) events, each once and in order"
