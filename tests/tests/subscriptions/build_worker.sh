#!/usr/bin/env bash
# Usage: build_worker.sh PILLION LANGUAGE FILE FOLDER [traced|libraries|newest]. Copies a service's file into the folder, generates its
# worker there, builds both, and prints the command, one word per line. `traced` adds OpenTelemetry's instrumentation, and
# `libraries` adds the language's usual pools and ORMs. For Node.js, `newest` adds the ORMs' newest major releases instead.
set -euo pipefail
examples=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../../examples" && pwd)
built=$(realpath -m "${CARGO_TARGET_DIR:-$examples/../target}/workers")
mkdir -p "$built"
pillion=$(realpath "$1") language=$2 file=$4/$(basename "$3") extra=${5:-} traced='' libraries=''
[[ $extra != traced ]] || traced=1
[[ $extra != libraries && $extra != newest ]] || libraries=1
lists=$examples/../tests/workers/libraries
cp "$3" "$file"
cd "$4"
"$pillion" generate worker "$language" "$([[ $language == django ]] && echo shop || echo .)"

# Prints the path of a Maven artifact's jar, after downloading it if necessary.
jar() {
  local name=${1#*:}
  local path=$built/${name/:/-}.jar
  [[ -f $path ]] || mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
    "-Dartifact=$1" "-DoutputDirectory=$built" >&2 || return
  echo "$path"
}

case $language in
python | django)
  venv=$built/python${extra:+-$extra}
  (
    flock 9
    [[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check ${traced:+--requirement "$examples/sql-saga/requirements.txt"} \
      ${libraries:+--requirement "$lists/python.txt"} \
      --constraint <(sed 's/\[binary]//' "$examples/outbox/django/requirements.txt") Django dj-database-url 'psycopg[binary,pool]' >&2
  ) 9>"$venv.lock"
  words=(${traced:+"$venv/bin/opentelemetry-instrument"} "$venv/bin/python" -B "$file")
  ;;
node)
  install=(npm --prefix . install --ignore-scripts --no-audit --no-fund --loglevel=error)
  if [[ -n $traced ]]; then
    cp "$examples"/polyglot-saga/inventory/package.json .
    cp "$examples"/polyglot-saga/inventory/service.mjs inventory.mjs
    "${install[@]}" @types/pg@8 @types/node@26 typescript@7 >&2
    node_modules/.bin/tsc --noEmit --strict --allowJs --checkJs --skipLibCheck --module nodenext --target esnext worker.mjs worker.d.mts inventory.mjs "$file" >&2
    words=(env "NODE_PATH=$PWD/node_modules" OTEL_NODE_RESOURCE_DETECTORS=env node --require @opentelemetry/auto-instrumentations-node/register "$file")
  elif [[ -n $libraries ]]; then
    set=node$([[ $extra != newest ]] || echo -newest)
    mkdir -p "$built/$set"
    (
      flock 9
      cd "$built/$set"
      ! cmp -s "$lists/$set.json" installed.json || exit 0
      cp "$lists/$set.json" package.json
      "${install[@]}" >&2
      if [[ $set == node ]]; then
        cp "$lists/../sending/schema.prisma" .
        # Generating a client does not need the schema engine, which Prisma would download.
        PRISMA_SCHEMA_ENGINE_BINARY=$(type -P false) CHECKPOINT_DISABLE=1 node_modules/.bin/prisma generate >&2
      fi
      cp "$lists/$set.json" installed.json
    ) 9>"$built/$set.lock"
    ln -s "$built/$set/node_modules" .
    words=(node "$file")
  else
    "${install[@]}" pg@8.23.1 >&2
    words=(node "$file")
  fi
  ;;
go)
  cp "$examples"/workers/go.{mod,sum} .
  [[ -z $libraries ]] || go get gorm.io/gorm@v1.31.2 gorm.io/driver/postgres@v1.6.3 >&2
  go vet ./... && go build -o worker . || exit
  words=("$PWD/worker")
  ;;
java)
  classpath=$PWD
  for artifact in io.opentelemetry:opentelemetry-{api,context,common}:1.69.1; do
    classpath+=:$(jar "$artifact")
  done
  # The worker must compile without the driver, Spring and a pool.
  javac -Xlint:all -Werror -cp "$classpath" pillion/Events.java
  artifacts=(org.postgresql:postgresql:42.7.15)
  [[ -z $libraries ]] || artifacts+=(org.springframework:spring-{jdbc,tx,context,aop,beans,core}:7.1.0 commons-logging:commons-logging:1.4.0
    org.jspecify:jspecify:1.0.1 com.zaxxer:HikariCP:7.1.0 org.slf4j:slf4j-{api,nop}:2.0.20
    tools.jackson.core:jackson-{core,databind}:3.3.0 com.fasterxml.jackson.core:jackson-annotations:2.23
    io.opentelemetry:opentelemetry-sdk{,-common,-logs,-metrics,-trace,-testing}:1.69.1)
  for artifact in "${artifacts[@]}"; do
    classpath+=:$(jar "$artifact")
  done
  javac -Xlint:all -Werror -cp "$classpath" "$file"
  words=(java -Xmx128M ${traced:+"-javaagent:$(jar io.opentelemetry.javaagent:opentelemetry-javaagent:2.34.0)"} -cp "$classpath" "$(basename "$file" .java)")
  ;;
esac
printf '%s\n' "${words[@]}"
