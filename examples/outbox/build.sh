#!/usr/bin/env bash
# Builds the programs of one kind, if they have changed, and prints the command that starts them, a word a line.
#
#   examples/outbox/build.sh rust-tokio-postgres|rust-sqlx|python|go|node|java-jdbc|java-spring|sqlalchemy|django|prisma
#
# For the last three, the command runs its arguments, such as ./migrate.sh, in a fresh copy of the example.
# Fetches from the package registries what a program needs; that, and what is built, goes to target/outbox.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=${CARGO_TARGET_DIR:-$here/../../target}
mkdir -p "$target/outbox"
built=$(cd "$target/outbox" && pwd)

rust() { # rust NAME OPTIONS...
  cargo build --quiet --manifest-path "$here/rust/Cargo.toml" --bin "$@" >&2
  words=("$(cd "$target" && pwd)/debug/$1")
}

python_packages() { # python_packages KIND
  local home=$built/$1
  if ! cmp --silent "$here/$1/requirements.txt" "$home/requirements.txt"; then
    python3 -m venv --clear "$home"
    "$home/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/$1/requirements.txt" >&2
    cp "$here/$1/requirements.txt" "$home"
  fi
}

node_modules() { # node_modules KIND
  local home=$built/$1
  mkdir -p "$home"
  if ! cmp --silent "$here/$1/package.json" "$home/installed.json"; then
    cp "$here/$1/package.json" "$home"
    npm --prefix "$home" install --ignore-scripts --no-audit --no-fund --loglevel=error >&2
    cp "$here/$1/package.json" "$home/installed.json"
  fi
}

project() { # project KIND VARIABLE=VALUE...
  local copy=$built/$1/project
  rm -rf "$copy"
  cp -R "$here/$1" "$copy"
  words=(env -C "$copy" "${@:2}")
}

java_classes() { # java_classes MAIN
  local stamp=$built/java/stamp
  if [[ ! -f $stamp || -n $(find "$here/java" -type f -newer "$stamp") ]]; then
    # Maven says what failed on standard output, and resets the terminal's colours when nothing did.
    mvn --batch-mode --quiet --file "$here/java/pom.xml" "-Dbuilt=$built/java" compile dependency:copy-dependencies \
      >"$built/maven.log" 2>&1 || { cat "$built/maven.log" >&2; return 1; }
    touch "$stamp"
  fi
  words=(java -Xmx256M -cp "$built/java/classes:$built/java/libraries/*" "$1")
}

case ${1:-} in
  rust-tokio-postgres) rust outbox-tokio-postgres ;;
  rust-sqlx) rust outbox-sqlx --features sqlx ;;
  python) python_packages python; words=("$built/python/bin/python" -B "$here/python/outbox.py") ;;
  go) go -C "$here/go" build -o "$built/go" .; words=("$built/go") ;;
  node) node_modules node; cp "$here"/node/*.mjs "$built/node"; words=(node "$built/node/outbox.mjs") ;;
  java-jdbc) java_classes shop.jdbc.Outbox ;;
  java-spring) java_classes shop.spring.Application ;;
  sqlalchemy | django)
    python_packages "$1"
    project "$1" "PATH=$built/$1/bin:$PATH"
    cp "$here/python/trace_context.py" "$built/$1/project"
    ;;
  prisma)
    node_modules prisma
    # CHECKPOINT_DISABLE turns off Prisma's telemetry.
    project prisma "PATH=$built/prisma/node_modules/.bin:$PATH" CHECKPOINT_DISABLE=1
    ;;
  *) sed -n '4p' "${BASH_SOURCE[0]}" >&2; exit 2 ;;
esac
printf '%s\n' "${words[@]}"
