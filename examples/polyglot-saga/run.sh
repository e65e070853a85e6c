#!/usr/bin/env bash
# Builds the three services, starts them on `pillion dev`, and places three orders. Ctrl-C stops everything.
#
# Arguments go to `pillion dev`. PILLION names the program, and ORDERS_PORT the order service's port (8080).
# TRACING=starter uses Spring Boot's own tracing instead of the Java agent.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
built=${CARGO_TARGET_DIR:-$here/../../target}/polyglot-saga
tracing=${TRACING:-agent}
port=${ORDERS_PORT:-8080}
names=()
pids=()

fail() {
  echo "$*" >&2
  exit 1
}

is_listening() {
  (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null
}

# Builds a copy of the services in the current directory.
build() {
  rm -rf orders
  cp -RL "$here"/{orders,inventory,payments,pillion.toml} .
  if [[ $tracing == starter ]]; then
    cp "$here/../workers/OutboxTracing.java" orders/src/main/java/shop/
  fi
  mvn --batch-mode --quiet --file orders --activate-profiles "$tracing" package
  npm --prefix inventory install --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null
  [[ -x venv/bin/pip ]] || python3 -m venv venv
  venv/bin/pip install --quiet --disable-pip-version-check --requirement payments/requirements.txt
}

# Usage: start NAME [VARIABLE=VALUE...] COMMAND...
start() {
  : >"$1.log"
  env OTEL_SERVICE_NAME="$1" "${@:2}" >>"$1.log" 2>&1 &
  names=("$1" ${names[@]+"${names[@]}"})
  pids=($! ${pids[@]+"${pids[@]}"})
}

# Waits for a second, and fails if a process has stopped.
watch() {
  sleep 1
  for index in "${!pids[@]}"; do
    if ! kill -0 "${pids[index]}" 2>/dev/null; then
      tail -n 20 "${names[index]}.log" >&2
      fail "${names[index]} has stopped. Its log is $PWD/${names[index]}.log."
    fi
  done
}

stop() {
  trap '' INT TERM
  echo "Stopping the services."
  for pid in "${pids[@]}"; do
    kill "$pid" 2>/dev/null || true
    wait "$pid" || true
  done
}

for program in "${PILLION:-pillion}" java mvn node npm python3; do
  command -v "$program" >/dev/null || fail "$program was not found. The README lists what this example needs."
done
[[ $tracing == agent || $tracing == starter ]] || fail "TRACING must be agent or starter."
if [[ -f $built/pid ]] && ps -o args= -p "$(<"$built/pid")" | grep -q run.sh; then
  fail "The example is running already, as process $(<"$built/pid")."
fi
! is_listening || fail "Port $port is in use. Set ORDERS_PORT to a free one."
pillion=$(realpath "$(command -v "${PILLION:-pillion}")")
mkdir -p "$built"
cd "$built"
echo $$ >pid
echo "Building the services in $PWD, which also gets their logs."
build

start pillion "$pillion" dev "$@"
trap stop EXIT
trap 'exit 0' INT TERM
until grep -q 'Press Ctrl-C' pillion.log; do watch; done
# shellcheck source=/dev/null
. "$(grep -o -m 1 '[^ ]*\.pillion-dev/env' pillion.log)" # --data-dir moves this file.

java=(java)
if [[ $tracing == agent ]]; then
  java+=(-javaagent:orders/target/opentelemetry-javaagent.jar)
fi
start orders OTEL_INSTRUMENTATION_JDBC_EXPERIMENTAL_SQLCOMMENTER_ENABLED=true \
  "${java[@]}" -XX:TieredStopAtLevel=1 -jar orders/target/orders.jar "--server.port=$port"
# By default, Node.js's instrumentation also asks the metadata services of several clouds where it runs.
start inventory DATABASE_URL="$INVENTORY_DATABASE_URL" OTEL_NODE_RESOURCE_DETECTORS=env,host NODE_PATH="$PWD/inventory/node_modules" \
  node --require @opentelemetry/auto-instrumentations-node/register inventory/service.mjs
start payments DATABASE_URL="$PAYMENTS_DATABASE_URL" venv/bin/opentelemetry-instrument venv/bin/python payments/service.py
echo "Starting the services."
until is_listening; do watch; done

python3 "$here/place_orders.py" "http://127.0.0.1:$port"
echo
grep -E '^(Console|Traces) ' pillion.log || true
echo "Place another order with: curl -d customer=alice http://127.0.0.1:$port/orders"
echo "Press Ctrl-C to stop."
while true; do watch; done
