#!/usr/bin/env bash
# Usage: build_worker.sh FILE. Builds a copy of a worker in its directory, and prints its command, one word per line.
set -euo pipefail
examples=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../../examples" && pwd)
built=$(realpath -m "${CARGO_TARGET_DIR:-$examples/../target}/workers")
mkdir -p "$built"
cd "$(dirname "$1")"

case $1 in
*.py)
  (
    flock 9
    [[ -x $built/python/bin/pip ]] || python3 -m venv "$built/python"
    "$built/python/bin/pip" install --quiet --disable-pip-version-check --no-compile \
      --constraint <(sed 's/\[binary]//' "$examples/outbox/django/requirements.txt") Django dj-database-url 'psycopg[binary]' >&2
  ) 9>"$built/lock"
  words=("$built/python/bin/python" -B "$1")
  ;;
*.mjs)
  npm --prefix . install --ignore-scripts --no-audit --no-fund --loglevel=error pg@8.23.1 @types/pg@8 @types/node@20 typescript@5 >&2
  node_modules/.bin/tsc --noEmit --strict --allowJs --checkJs --skipLibCheck --module nodenext "$1" >&2
  words=(node "$1")
  ;;
*.go)
  cp "$examples"/outbox/go/go.{mod,sum} .
  go vet . && go build -o worker . || exit
  words=("$PWD/worker")
  ;;
*.java)
  driver=$built/postgresql-42.7.7.jar
  [[ -f $driver ]] || mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
    -Dartifact=org.postgresql:postgresql:42.7.7 "-DoutputDirectory=$built" >&2
  javac -Xlint:all -Werror "$1"
  words=(java -Xmx64M -cp "$PWD:$driver" Worker)
  ;;
esac
printf '%s\n' "${words[@]}"
