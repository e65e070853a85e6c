#!/usr/bin/env bash
# Produces a record and reads it in a consumer group, which works only if the broker advertises its published port.
#
#   check.sh LABEL BOOTSTRAP_SERVERS
set -euo pipefail
echo hello | timeout 60 kcat -b "$2" -P -t greetings
[[ $(timeout 60 kcat -b "$2" -q -c 1 -X auto.offset.reset=earliest -G readers greetings) == hello ]]
echo "passed: $1 at $2"
