// This test fails if a release of Prisma 7 changes something that internals.mjs uses. DATABASE_URL must name a database.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "@prisma/client";
import { delayPrismaCommits, prismaTransaction } from "../pillion-worker/internals.mjs";

test("the commit of a transaction can be delayed and refused", async (t) => {
  const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });
  t.after(() => prisma.$disconnect());
  assert.equal(prismaTransaction(prisma), undefined);
  let own;
  const committing = prisma.$transaction(async (tx) => {
    own = prismaTransaction(tx);
    delayPrismaCommits(own.engine, (id) => Promise.reject(new Error(id)));
  });
  await assert.rejects(committing, (error) => error.message === own.id);
});
