#!/usr/bin/env bash
# Runs Debezium's embedded engine until SIGTERM, and fetches it first if necessary. JAVA_OPTS has options for the JVM.
#
#   tests/peers/debezium.sh run --pg URL --bootstrap HOST:PORT --slot NAME --offsets FILE
#       [--publication NAME] [--router outbox|none] [--sink kafka|connect|file] [--output FILE]
#       [--key-converter string|json|avro] [--value-converter string|json|avro] [--set KEY=VALUE]... [--and OPTIONS]
#
# debezium/Runner.java describes the options. The publication must exist. With OTEL_TRACES_EXPORTER=otlp, it gets the
# OpenTelemetry SDK, which turns its tracing on.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[[ ${1:-} == run ]] || { sed -n '4,6s/^# *//p' "${BASH_SOURCE[0]}" >&2; exit 2; }

home=$("$here/fetch.sh" debezium)
read -ra options <<<"${JAVA_OPTS:-}"
jars="$home/classes:$home/libs/*"
if [[ ${OTEL_TRACES_EXPORTER:-} == otlp ]]; then
  jars+=":$("$here/fetch.sh" opentelemetry)/libs/*"
  options+=(-Dotel.java.global-autoconfigure.enabled=true)
fi
exec "${JAVA_HOME:+$JAVA_HOME/bin/}java" "${options[@]}" -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
  -cp "$jars" Runner "${@:2}"
