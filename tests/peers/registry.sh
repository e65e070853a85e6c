#!/usr/bin/env bash
# Runs Apicurio Registry in memory until SIGTERM, and fetches it first if necessary.
#
#   tests/peers/registry.sh PORT
#
# Confluent's API is at http://127.0.0.1:PORT/apis/ccompat/v6.
set -euo pipefail
port=${1:?usage: registry.sh PORT}
home=$("$(dirname "${BASH_SOURCE[0]}")/fetch.sh" registry)
exec "${JAVA_HOME:+$JAVA_HOME/bin/}java" -XX:TieredStopAtLevel=1 -Dquarkus.http.host=127.0.0.1 -Dquarkus.http.port="$port" \
  -jar "$home"/*-runner.jar
