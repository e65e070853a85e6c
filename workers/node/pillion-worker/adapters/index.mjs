// Finds the adapter of a driver's or an ORM's object.
import { drizzle } from "./drizzle.mjs";
import { nodePostgres } from "./pg.mjs";
import { prisma7 } from "./prisma7.mjs";
import { prisma8 } from "./prisma8.mjs";
import { typeorm } from "./typeorm.mjs";

/** @import { Adapter } from "./shared.mjs" */

const ORMS = [prisma7, prisma8, drizzle, typeorm];

/** @param {unknown} db */
export function isOrm(db) {
  return ORMS.some((adapter) => adapter.accepts(Object(db)));
}

/**
 * @param {unknown} db
 * @returns {Adapter}
 */
export function adapterFor(db) {
  const adapter = [...ORMS, nodePostgres].find((candidate) => candidate.accepts(Object(db)));
  if (adapter) return adapter;
  throw new TypeError(
    "expected a transaction of pg 8, Drizzle 0.45 or 1, Prisma 7 or 8, or TypeORM 1. With another library, call pillion's SQL functions",
  );
}
