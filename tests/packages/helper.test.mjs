// A user's tests with the npm package's helper. run.py runs them where the package is installed.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { executable, start } from 'pillion';

const run = (program, ...args) => execFileSync(program, args, { encoding: 'utf8', timeout: 120_000 });
const cli = (broker, ...args) => run(executable(), ...args, '--bootstrap', broker.bootstrapServers);

test('an outbox row reaches a consumer', async (t) => {
  const broker = await start({ postgres: true });
  t.after(broker.stop);
  assert.match(run('./outbox.sh', executable(), broker.bootstrapServers, broker.postgresUrl), /1999/);
});

test('parallel brokers have their own settings and topics', async () => {
  const brokers = await Promise.all([2, 3, 4].map((count) => start({ settings: { 'num.partitions': count } })));
  for (const [index, broker] of brokers.entries()) {
    cli(broker, 'topic', 'create', 'orders');
    assert.match(cli(broker, 'topic', 'describe', 'orders'), new RegExp(`\\n +${index + 1} .*\\n$`));
    await broker.stop();
    await broker.stop();
    assert.match(broker.log(), /shutting down/);
  }
});

test("the service's variables do not configure the broker", async (t) => {
  process.env.PILLION_CONFIG = 'missing.toml';
  t.after(() => delete process.env.PILLION_CONFIG);
  await (await start()).stop();
});

test('a failed start shows the log', async () => {
  await assert.rejects(start({ settings: { 'num.partitions': 'many' } }), /exited before.*num\.partitions/s);
});

test('a start is bounded', async (t) => {
  run('mkfifo', 'never-written.toml');
  t.after(() => run('rm', 'never-written.toml'));
  await assert.rejects(start({ args: ['--config', 'never-written.toml'], timeout: 500 }), /did not start within/);
});

test('a broker that is not stopped lets the process exit', () => {
  assert.match(run('node', '-e', "require('pillion').start().then((it) => console.log(it.bootstrapServers))"), /^127/);
});
