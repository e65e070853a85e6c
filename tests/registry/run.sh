#!/usr/bin/env bash
# Runs run.py, after fetching the registry and installing Confluent's Python client into the peers' cache.
#
#   tests/registry/run.sh PILLION
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
"$here/../peers/fetch.sh" registry >/dev/null
venv=$("$here/../peers/fetch.sh" --cache)/python-registry

if ! cmp --silent "$here/requirements.txt" "$venv/requirements.txt"; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt"
  cp "$here/requirements.txt" "$venv"
fi
exec "$venv/bin/python" -B "$here/run.py" "$@"
