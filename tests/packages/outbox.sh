#!/usr/bin/env bash
# Inserts an outbox row, and fails unless a consumer receives it.
#
#   outbox.sh PILLION BOOTSTRAP_SERVERS POSTGRES_URL
set -euo pipefail
psql --quiet --no-psqlrc "$3" --command "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
  VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{\"total\": 1999}')"
"$1" consume outbox.event.order --bootstrap "$2" --read-committed --wait --from start --count 1 | grep 1999
