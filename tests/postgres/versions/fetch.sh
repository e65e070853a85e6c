#!/usr/bin/env bash
# Prints the bin directory of a major version of PostgreSQL: the installed one in Debian's layout, or else a build that is
# fetched once from Maven Central (needs mvn, python3 and xz). Nothing is written to the source tree.
#
#   tests/postgres/versions/fetch.sh 18
#   tests/postgres/versions/fetch.sh --check 18        does not fetch; exits with 1 if the version is missing
#
# A fetched build has initdb, pg_ctl and postgres, and no client programs.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# The account that runs PostgreSQL must be able to read this, which rules out a home directory. src/programs.rs looks here too.
cache=${POSTGRES_VERSIONS:-/var/tmp/pillion-postgres-versions}

check=false
[[ ${1:-} == --check ]] && { check=true; shift; }
version=${1:?usage: fetch.sh [--check] MAJOR_VERSION}

for binaries in "/usr/lib/postgresql/$version/bin" "$cache/$version/bin"; do
  [[ -x $binaries/initdb ]] && { echo "$binaries"; exit 0; }
done
$check && exit 1

case $(uname -sm) in
  "Linux x86_64") system=linux-amd64 ;;
  "Linux aarch64") system=linux-arm64v8 ;;
  "Darwin arm64") system=darwin-arm64v8 ;;
  *) echo "no builds of PostgreSQL are known for $(uname -sm)" >&2; exit 2 ;;
esac

# `make test` uses these versions, so a new minor release must not change its result. Other versions get the newest.
case $version in
  15) versions=15.20.0 ;;
  18) versions=18.7.0 ;;
  19) versions=19.0.0 ;;
  *) versions="[$version,$((version + 1)))" ;;
esac

echo "fetching PostgreSQL $version into $cache" >&2
umask 022
mkdir -p "$cache"
work=$(mktemp -d "$cache/fetching.XXXXXX")
trap 'rm -rf "$work"' EXIT
# Maven writes beside the POM, and the source tree may be read-only.
cp "$here/pom.xml" "$work"
cd "$work"
mvn --batch-mode --quiet "-Dsystem=$system" "-Dversions=$versions" "-DoutputDirectory=$work" \
  dependency:copy-dependencies >&2
python3 -m zipfile -e ./*.jar .
mkdir "$version"
tar --no-same-owner -xJf ./*.txz -C "$version"
chmod -R a+rX "$version"
"$version/bin/postgres" --version >&2
# Another run may have finished first.
[[ -x $cache/$version/bin/initdb ]] || mv "$version" "$cache/"
echo "$cache/$version/bin"
