// Selects the WebAssembly schema engine in Prisma's npm package. The native one is a separate download.
// It needs Prisma 6, with the adapter of Prisma 7: the older adapter cannot read PostgreSQL's catalog.

import { PrismaPg } from "@prisma/adapter-pg";
import { defineConfig } from "prisma/config";

export default defineConfig({
  experimental: { adapter: true },
  engine: "js",
  adapter: async () => new PrismaPg({ connectionString: process.env.DATABASE_URL }),
});
