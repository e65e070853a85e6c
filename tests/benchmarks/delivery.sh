#!/usr/bin/env bash
# Runs delivery.py or the script in $BENCHMARK, after installing its drivers into the peers' cache.
#
#   tests/benchmarks/delivery.sh PILLION [--help]
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
venv=$("$here/../peers/fetch.sh" --cache)/python-benchmarks

if ! cmp --silent "$here/requirements.txt" "$venv/requirements.txt"; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt"
  cp "$here/requirements.txt" "$venv"
fi
exec "$venv/bin/python" -B "$here/${BENCHMARK:-delivery.py}" "$@"
