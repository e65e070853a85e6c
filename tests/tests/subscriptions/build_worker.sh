#!/usr/bin/env bash
# Usage: build_worker.sh FILE [traced]. Builds a copy of a worker in its directory, and prints its command, one word per line.
# Only a traced worker gets OpenTelemetry's instrumentation.
set -euo pipefail
examples=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../../examples" && pwd)
built=$(realpath -m "${CARGO_TARGET_DIR:-$examples/../target}/workers")
mkdir -p "$built"
cd "$(dirname "$1")"
traced=${2:-}

# Prints the path of a Maven artifact's jar, after downloading it if necessary.
jar() {
  local name=${1#*:}
  local path=$built/${name/:/-}.jar
  [[ -f $path ]] || mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
    "-Dartifact=$1" "-DoutputDirectory=$built" >&2 || return
  echo "$path"
}

case $1 in
*.py)
  venv=$built/python${traced:+-traced}
  (
    flock 9
    [[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile ${traced:+--requirement "$examples/sql-saga/requirements.txt"} \
      --constraint <(sed 's/\[binary]//' "$examples/outbox/django/requirements.txt") Django dj-database-url 'psycopg[binary]' >&2
  ) 9>"$built/lock"
  words=(${traced:+"$venv/bin/opentelemetry-instrument"} "$venv/bin/python" -B "$1")
  ;;
*.mjs)
  install=(npm --prefix . install --ignore-scripts --no-audit --no-fund --loglevel=error)
  if [[ -n $traced ]]; then
    cp "$examples"/polyglot-saga/inventory/{package.json,service.mjs} .
    "${install[@]}" @types/pg@8 @types/node@20 typescript@5 >&2
    node_modules/.bin/tsc --noEmit --strict --allowJs --checkJs --skipLibCheck --module nodenext "$1" service.mjs >&2
    words=(env "NODE_PATH=$PWD/node_modules" OTEL_NODE_RESOURCE_DETECTORS=env node --require @opentelemetry/auto-instrumentations-node/register "$1")
  else
    "${install[@]}" pg@8.23.1 >&2
    words=(node "$1")
  fi
  ;;
*.go)
  cp "$examples"/workers/go.{mod,sum} .
  go vet . && go build -o worker . || exit
  words=("$PWD/worker")
  ;;
*.java)
  classpath=$PWD
  for artifact in org.postgresql:postgresql:42.7.7 io.opentelemetry:opentelemetry-{api,context,common}:1.68.0; do
    classpath+=:$(jar "$artifact")
  done
  javac -Xlint:all -Werror -cp "$classpath" "$1"
  words=(java -Xmx128M ${traced:+"-javaagent:$(jar io.opentelemetry.javaagent:opentelemetry-javaagent:2.34.0)"} -cp "$classpath" Worker)
  ;;
esac
printf '%s\n' "${words[@]}"
