#!/usr/bin/env bash
# Runs Python, after installing requirements.txt under the build directory if it is not there yet.
# With OTEL_EXPORTER_OTLP_ENDPOINT, it runs under OpenTelemetry's instrumentation.
#
#   ./run.sh orders.py
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
venv=${CARGO_TARGET_DIR:-$here/../../target}/sql-saga-example

if ! cmp --silent "$here/requirements.txt" "$venv/requirements.txt"; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt" >&2
  cp "$here/requirements.txt" "$venv"
fi
exec ${OTEL_EXPORTER_OTLP_ENDPOINT:+"$venv/bin/opentelemetry-instrument"} "$venv/bin/python" -B "$@"
