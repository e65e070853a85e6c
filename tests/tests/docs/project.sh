#!/bin/bash
# The state in which docs/project.md leaves its reader, before pillion starts. A page asks for it with `<!-- project -->`.

pillion init orders payments
sed -i.old 's/^# backup/backup/' pillion.toml
createdb orders
createdb payments
ORDERS_DATABASE_URL=postgresql://postgres@localhost/orders \
  PAYMENTS_DATABASE_URL=postgresql://postgres@localhost/payments \
  pillion setup --role relay --apply
cat >production.env <<'ENV'
ORDERS_DATABASE_URL=postgresql://relay@localhost/orders
PAYMENTS_DATABASE_URL=postgresql://relay@localhost/payments
BACKUP_URL=backups
ENV
echo 'set -a; . ./production.env; set +a' >"$BASH_ENV"
