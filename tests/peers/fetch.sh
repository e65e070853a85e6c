#!/usr/bin/env bash
# Fetches and builds one peer unless it is cached, and prints its directory.
#
#   tests/peers/fetch.sh kafka|streams|connect|jdbc-sink|debezium|opentelemetry|registry|jaeger|collector
#   tests/peers/fetch.sh --cache          prints the cache directory: PEERS_CACHE, or ~/.cache/pillion/peers
#
# The folder of the same name pins the versions. A cache entry is named after that folder's checksum, so a changed
# version is fetched again. Nothing is written to the source tree.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
name=${1:?usage: fetch.sh kafka|streams|connect|jdbc-sink|debezium|opentelemetry|registry|jaeger|collector}

cache=${PEERS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pillion/peers}
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)

case $name in
  --cache) echo "$cache"; exit ;;
  kafka | streams | connect | jdbc-sink | opentelemetry | registry) needs=(mvn) ;;
  debezium) needs=(mvn javac) ;;
  jaeger | collector) needs=(go) ;;
  *) echo "unknown peer '$name'. Choose kafka, streams, connect, jdbc-sink, debezium, opentelemetry, registry, jaeger or collector." >&2; exit 2 ;;
esac

entry=$cache/$name-$(cat "$here/$name"/* | cksum | cut -d' ' -f1)
[[ ! -d $entry ]] || { echo "$entry"; exit; }

for program in "${needs[@]}"; do
  command -v "$program" >/dev/null ||
    { echo "$program is needed to fetch $name and is not on PATH. See tests/peers/README.md." >&2; exit 1; }
done

echo "fetching $name into $entry" >&2
work=$(mktemp -d "$cache/fetching.XXXXXX")
trap 'rm -rf "$work"' EXIT
cp "$here/$name"/* "$work"
cd "$work"
{
  [[ ! -f pom.xml ]] || mvn --batch-mode --quiet dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=libs
  # With -mod=mod, Go derives the indirect requirements and go.sum from the pinned ones.
  case $name in
    debezium) javac --release 25 -cp 'libs/*' -d classes ./*.java ;;
    registry) tar -xzf libs/*.tar.gz && rm -r libs ;;
    jaeger) CGO_ENABLED=0 go build -mod=mod -ldflags '-s -w' -o jaeger github.com/jaegertracing/jaeger/cmd/jaeger ;;
    collector) CGO_ENABLED=0 go build -mod=mod -ldflags '-s -w' -o collector . ;;
  esac
} >&2
cd "$cache"
# Another run may have finished first.
[[ -d $entry ]] || mv "$work" "$entry"
echo "$entry"
