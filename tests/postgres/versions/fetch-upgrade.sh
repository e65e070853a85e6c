#!/usr/bin/env bash
# Installs both versions of the upgrade tests from conda-forge, where src/programs.rs finds them. The builds of fetch.sh lack
# pg_upgrade, and a distribution's patches can write a catalog that another source's build refuses.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${POSTGRES_VERSIONS:-/var/tmp/pillion-postgres-versions}
umask 022
for version in 15 18; do
  prefix=$cache/upgrade-$version
  [[ -x $prefix/bin/pg_upgrade ]] && continue
  if ! command -v micromamba >/dev/null; then
    echo "micromamba is missing, so the tests run pg_upgrade between two clusters of the installed version" >&2
    exit 0
  fi
  if [[ -e $cache && ! -w $cache ]]; then
    echo "$cache is not writable. Set POSTGRES_VERSIONS to another directory." >&2
    exit 1
  fi
  lock=$here/upgrade-$version-linux-64.txt
  if [[ $(uname -sm) == "Linux x86_64" ]]; then
    packages=(--file "$lock")
  else
    # Another platform has other builds and dependencies, so only the version of PostgreSQL is fixed there.
    packages=("$(grep -o '^postgresql=[^=]*' "$lock")")
  fi
  micromamba create --quiet --yes --always-copy --prefix "$prefix" --channel conda-forge "${packages[@]}"
done
