// A service whose handler inserts one row with the library in LIBRARY.
import { serve } from "./worker.mjs";

const INSERT = "INSERT INTO effects DEFAULT VALUES";

const libraries = {
  pg: async () => ({ insert: (db) => db.query(INSERT) }),
  async drizzle() {
    const { drizzle } = await import("drizzle-orm/node-postgres");
    return { orm: (pool) => drizzle({ client: pool }), insert: (db) => db.execute(INSERT) };
  },
  "drizzle-1": () => libraries.drizzle(),
  async prisma() {
    const [{ PrismaPg }, { PrismaClient }] = await Promise.all([import("@prisma/adapter-pg"), import("@prisma/client")]);
    return { orm: (pool) => new PrismaClient({ adapter: new PrismaPg(pool) }), insert: (db) => db.$executeRawUnsafe(INSERT) };
  },
  async "prisma-8"() {
    const [builder, runtime] = await Promise.all([import("@prisma/orm-postgres/contract-builder"), import("@prisma/orm-postgres/runtime")]);
    const contract = builder.defineContract({ requiredCapabilities: [...builder.postgres15, ...builder.postgresDriver] }, () => ({ models: {} }));
    return {
      orm: (pool) => runtime.default({ contract, pg: pool }),
      insert: (db) => db.execute(db.raw.sql`INSERT INTO effects DEFAULT VALUES`.affectedCount().build()),
    };
  },
};

const { orm, insert } = await libraries[process.env.LIBRARY]();
await serve({ Run: insert }, { orm });
