#!/usr/bin/env bash
# The connector's tests and its crash tests against other versions of PostgreSQL than the machine's.
#
#   tests/postgres/versions/run.sh 14 17 18        with CARGO=cargo, ONLY="part of a test's name"
#
# fetch.sh finds or fetches each version. For a version older than the oldest supported, only the refusal is tested.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$here/../../..
oldest=14

failed=()
for version in "$@"; do
  binaries=$(bash "$here/fetch.sh" "$version")
  echo "== $("$binaries/postgres" --version)"
  if ((version < oldest)); then
    tests=("$root/.ci/cargo-debug" test --test connector -- --ignored a_server_that_is_too_old)
  else
    filter='(package(pillion-cdc) | package(pillion-tests)) & (kind(lib) | binary(=connector) | binary(=crashes))'
    tests=("$root/.ci/test" named --filterset "$filter" ${ONLY:+"$ONLY"})
  fi
  PILLION_POSTGRES_BINARIES=$binaries "${tests[@]}" || failed+=("$version")
done
((${#failed[@]} == 0)) || { echo "failed: ${failed[*]}" >&2; exit 1; }
