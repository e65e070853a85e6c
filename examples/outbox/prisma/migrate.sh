#!/bin/sh
# Generates the first migration from the models, and applies it to the database DATABASE_URL.
set -e
# With Prisma's native schema engine, `prisma migrate dev` replaces these commands.
mkdir -p migrations/0_outbox
prisma migrate diff --from-empty --to-schema-datamodel schema.prisma --script --output migrations/0_outbox/migration.sql
# Prisma's schema cannot declare an identity column.
sed -i.generated 's/"seq" BIGSERIAL/"seq" BIGINT GENERATED ALWAYS AS IDENTITY/' migrations/0_outbox/migration.sql
prisma migrate deploy
prisma generate
