#!/usr/bin/env bash
# Runs a class from Apache Kafka's jars, as Kafka's bin/kafka-run-class.sh does.
#
#   tests/peers/kafka.sh org.apache.kafka.tools.TopicCommand --bootstrap-server HOST:PORT --list
#
# It uses the jars in KAFKA_HOME or KAFKA_CLASSPATH, and fetches them if neither is set. KAFKA_HEAP_OPTS sets the heap.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

if [[ -n ${KAFKA_HOME:-} ]]; then
  jars="$KAFKA_HOME/libs/*"
else
  jars=${KAFKA_CLASSPATH:-$("$here/fetch.sh" kafka)/libs/*}
fi
read -ra options <<<"${KAFKA_HEAP_OPTS:--Xmx512M} ${KAFKA_OPTS:-}"
exec "${JAVA_HOME:+$JAVA_HOME/bin/}java" "${options[@]}" -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
  -Dlog4j2.configurationFile="$here/kafka/log4j2.properties" -cp "${CLASSPATH:+$CLASSPATH:}$jars" "$@"
