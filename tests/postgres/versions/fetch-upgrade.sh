#!/usr/bin/env bash
# Installs PostgreSQL 18 with pg_upgrade, which the builds of fetch.sh lack, from conda-forge. src/programs.rs finds it.
set -euo pipefail
prefix=${POSTGRES_VERSIONS:-/var/tmp/pillion-postgres-versions}/upgrade
[[ -x /usr/lib/postgresql/18/bin/pg_upgrade || -x $prefix/bin/pg_upgrade ]] && exit 0
if ! command -v micromamba >/dev/null; then
  echo "micromamba is missing, so the tests run pg_upgrade between two clusters of the installed version" >&2
  exit 0
fi
umask 022
micromamba create --quiet --yes --always-copy --prefix "$prefix" --channel conda-forge postgresql=18
