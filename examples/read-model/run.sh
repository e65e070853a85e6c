#!/usr/bin/env bash
# Runs read_model.py, after installing confluent-kafka under the build directory if it is not there yet.
#
#   examples/read-model/run.sh BROKER TOPIC DATABASE
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
venv=${CARGO_TARGET_DIR:-$here/../../target}/read-model-example

if ! cmp --silent "$here/requirements.txt" "$venv/requirements.txt"; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt" >&2
  cp "$here/requirements.txt" "$venv"
fi
exec "$venv/bin/python" -B "$here/read_model.py" "$@"
