#!/bin/bash
# The state in which docs/project.md leaves its reader, before pillion starts. A page asks for it with `<!-- project -->`.

pillion init orders payments
sed -i.old 's/^# backup/backup/' pillion.toml
psql -q postgres -v ON_ERROR_STOP=1 \
  -c "CREATE ROLE relay LOGIN REPLICATION PASSWORD 'change-me'" \
  -c "CREATE ROLE orders LOGIN PASSWORD 'change-me'" \
  -c "CREATE ROLE payments LOGIN PASSWORD 'change-me'" \
  -c "CREATE DATABASE orders OWNER orders" \
  -c "CREATE DATABASE payments OWNER payments" \
  -c "REVOKE CONNECT ON DATABASE orders, payments FROM PUBLIC"
cat >production.env <<'ENV'
ORDERS_DATABASE_URL=postgresql://orders:change-me@localhost/orders
PAYMENTS_DATABASE_URL=postgresql://payments:change-me@localhost/payments
PILLION_POSTGRES_REPLICATION_URL=postgresql://relay:change-me@localhost/
BACKUP_URL=backups
ENV
echo 'set -a; . ./production.env; set +a' >"$BASH_ENV"
# shellcheck source=/dev/null
. "$BASH_ENV"
pillion setup --apply
