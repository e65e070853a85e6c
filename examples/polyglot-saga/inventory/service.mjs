// The inventory service reserves a book for each order, and releases it if the order is cancelled.
import pg from "pg";
import { emit, serve } from "./worker.mjs";

const migration = new pg.Pool({ connectionString: process.env.DATABASE_URL });
await migration.query(`
  CREATE TABLE IF NOT EXISTS stock (item text PRIMARY KEY, available integer NOT NULL);
  CREATE TABLE IF NOT EXISTS reservations (order_id text PRIMARY KEY);
  INSERT INTO stock VALUES ('book', 100) ON CONFLICT DO NOTHING`);
await migration.end();

await serve({
  async OrderPlaced(db, event) {
    const reserved = await db.query("UPDATE stock SET available = available - 1 WHERE item = 'book' AND available > 0");
    if (!reserved.rowCount) {
      await emit(db, "stock", event.key, "OutOfStock", {});
      return;
    }
    await db.query("INSERT INTO reservations VALUES ($1)", [event.key]);
    await emit(db, "stock", event.key, "StockReserved", event.data);
  },

  async OrderCancelled(db, event) {
    const released = await db.query("DELETE FROM reservations WHERE order_id = $1", [event.key]);
    if (released.rowCount) {
      await db.query("UPDATE stock SET available = available + 1 WHERE item = 'book'");
      await emit(db, "stock", event.key, "StockReleased", {});
    }
  },
});
