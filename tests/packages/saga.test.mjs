// A user's test of a saga with the npm package's helper. run.py runs it in a project whose services share a database.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';
import { start } from 'pillion';
import { emit, schedule, start as startWorker } from './worker.mjs';

test('a saga runs to its end without sleeping', async (t) => {
  const shop = await start({ postgres: true });
  const of = (service) => ({ url: shop.url(service), schema: shop.schema(service) });
  const pool = new pg.Pool({ connectionString: shop.url('orders') });
  const workers = [];
  t.after(() => Promise.all([pool.end(), ...workers.map((worker) => worker.stop())]).finally(shop.stop));
  const handled = [];
  const inTransaction = async (work) => {
    const client = await pool.connect();
    try {
      await client.query('BEGIN');
      await work(client);
      await client.query('COMMIT');
    } finally {
      client.release(true); // This rolls back after an error.
    }
  };
  const reply = (type) => async (db, event) => {
    handled.push(`${event.type} ${event.key}`);
    if (event.key === 'bad') throw new Error('no such order');
    if (type) await emit(db, 'order', event.key, type, {});
  };

  workers.push(await startWorker({ TimedOut: reply('Cancelled'), Refunded: reply() }, of('orders')));
  await inTransaction(async (db) => {
    await schedule(db, 'order', '1', 'TimedOut', {}, '1 day', of('orders'));
    await schedule(db, 'order', '2', 'TimedOut', {}, '1 day', of('orders'));
  });
  assert.equal(await shop.makeDue('TimedOut', '1'), 1);
  await shop.waitUntilHandled('orders');
  assert.deepEqual(handled, ['TimedOut 1']);
  // The first wait gives payments the time to receive its events.
  for (const timeout of [3000, 0]) {
    await assert.rejects(shop.waitUntilHandled([], { timeout }), /payments has not handled TimedOut.*Start its worker/);
  }

  workers.push(await startWorker({ Cancelled: reply('Refunded') }, of('payments')));
  await shop.waitUntilHandled();
  assert.deepEqual(handled, ['TimedOut 1', 'Cancelled 1', 'Refunded 1']);

  await assert.rejects(inTransaction((db) => emit(db, 'order', '3', 'Cancelled', 'x'.repeat(2_000_000), of('orders'))), /max\.event\.bytes/);
  await shop.waitUntilHandled();
  await assert.rejects(shop.waitUntilHandled('shipping'), /unknown service; the project has orders, payments/);
  assert.throws(() => shop.url('shipping'), /only orders, payments/);

  await inTransaction((db) => emit(db, 'order', 'bad', 'Cancelled', {}, of('orders')));
  while (!handled.includes('Cancelled bad')) await assert.rejects(shop.waitUntilHandled([], { timeout: 200 }));
  await assert.rejects(shop.waitUntilHandled([], { timeout: 3000 }), /payments fails to handle Cancelled.*no such order/);
});
