#!/usr/bin/env bash
# Installs Patroni, etcd and PostgreSQL 18 where the user postgres can read them, and passes its arguments to run.py.
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}")
export POSTGRES_VERSIONS=${POSTGRES_VERSIONS:-/var/tmp/pillion-postgres-versions}
tools=$POSTGRES_VERSIONS/patroni
export PATH=$tools/python/bin:$tools/etcd/bin:$PATH
umask 022
bash "$here/../postgres/versions/fetch-upgrade.sh"
command -v etcd >/dev/null || micromamba create --quiet --yes --prefix "$tools/etcd" --channel conda-forge etcd
if [[ ! -x $tools/python/bin/patroni ]]; then
  /usr/bin/python3 -m venv "$tools/python"
  pip install --quiet 'patroni[etcd3,psycopg3]==4.1.5'
fi
exec python3 -B "$here/run.py" "$@"
