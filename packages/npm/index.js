// Starts a temporary pillion for tests. index.d.ts describes the interface.
'use strict';

const { execFile, spawn } = require('node:child_process');
const { randomUUID } = require('node:crypto');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { promisify } = require('node:util');
const { name, version } = require('./package.json');

const DEFAULTS = { 'log.durability': 'async', 'log.min.free.bytes': 0, 'ui.listen': 'none' };
// Other PILLION_* variables could point a test's broker at a real database, replica set or backup.
const INHERITED = ['PILLION_LOG', 'PILLION_LOG_FORMAT', 'PILLION_POSTGRES_BINARIES'];
const BROKER_READY = /^(\S+)\n/;
const POSTGRES_READY = /^(\S+)\n.*?(postgresql:\/\/\S+)\s.*?\nTest control ([^\n]+)\n/s;
const LOG_BYTES = 16 * 1024;

function executable() {
  const platform = `${name}-${process.platform}-${process.arch}`;
  try {
    return require.resolve(`${platform}/bin/pillion`);
  } catch (cause) {
    const file = `${platform.replace('@', '').replace('/', '-')}-${version}.tgz`;
    throw new Error(`the pillion program for this platform is not installed. Install ./${file} from the same release.`, { cause });
  }
}

async function start({ postgres = false, project, settings = {}, args = [], timeout = 120_000 } = {}) {
  const flags = Object.entries({ ...DEFAULTS, ...settings }).map(([key, value]) => `--set=${key}=${value}`);
  if (postgres) flags.push('--test-control');
  const file = project === undefined ? undefined : projectFile(project, postgres);
  if (file) flags.push(`--config=${path.basename(file)}`);
  const command = [executable(), postgres ? 'dev' : 'broker', '--listen=127.0.0.1:0', ...args, ...flags];
  const log = temporaryLog();
  const supervisor = spawn('/bin/sh', [path.join(__dirname, 'supervise.sh'), ...command], {
    stdio: ['pipe', 'pipe', log.descriptor],
    // The file's relative paths begin in its folder.
    cwd: file && path.dirname(file),
    env: environment(),
    detached: true,
  });
  const exited = new Promise((resolve) => {
    supervisor.on('exit', (code, signal) => resolve(code ?? signal));
    supervisor.on('error', (error) => resolve(error.code));
  }).finally(log.close);
  // The supervisor's exit code reports why it could not be written to.
  supervisor.stdin.on('error', () => {});
  const shutDown = () => {
    supervisor.ref();
    supervisor.stdin.end();
    return exited;
  };

  const ready = await readUntil(supervisor.stdout, postgres ? POSTGRES_READY : BROKER_READY, timeout).catch(async (error) => {
    await shutDown();
    throw new Error(`${error.message}. Its log:\n${log.read()}`);
  });
  // A broker that is never stopped must not keep the test runner alive.
  [supervisor, supervisor.stdin, supervisor.stdout].forEach((handle) => handle.unref());

  const stop = async () => {
    const code = await shutDown();
    if (code !== 0) throw new Error(`pillion exited with code ${code}. Its log:\n${log.read()}`);
  };
  const disposal = Symbol.asyncDispose ?? Symbol.for('Symbol.asyncDispose');
  const services = servicesOf(postgres ? JSON.parse(ready[3]) : undefined);
  return { bootstrapServers: ready[1], postgresUrl: ready[2] ?? '', ...services, log: log.read, stop, [disposal]: stop };
}

function environment() {
  return Object.fromEntries(Object.entries(process.env).filter(([key]) => INHERITED.includes(key) || !key.startsWith('PILLION_')));
}

function projectFile(project, postgres) {
  const isFolder = fs.statSync(project, { throwIfNoEntry: false })?.isDirectory();
  const file = path.resolve(project, isFolder ? 'pillion.toml' : '');
  if (!postgres) throw new Error('a project needs a database. Start it with { postgres: true }');
  if (!fs.existsSync(file)) throw new Error(`the project's file ${file} does not exist`);
  return file;
}

// The functions that reach the services of `pillion dev`.
function servicesOf(control) {
  const requireControl = () => {
    if (!control) throw new Error('this broker has no database. Start it with { postgres: true }');
    return control;
  };
  const address = (service) => {
    const { services } = requireControl();
    if (Object.hasOwn(services, service)) return services[service];
    throw new Error(`there is no service ${service}, only ${Object.keys(services).join(', ')}. Check which project the test runs`);
  };
  // Returns the output of `pillion test`, which limits its own time.
  const runTestCommand = async (...args) => {
    const env = { ...environment(), PILLION_TEST_CONTROL: requireControl().address };
    const { stdout } = await promisify(execFile)(executable(), ['test', ...args], { env }).catch((error) => {
      throw error.stderr ? new Error(error.stderr.trim().replace(/^error: /, '')) : error;
    });
    return stdout;
  };
  return {
    url: (service) => address(service).url,
    schema: (service) => address(service).schema,
    async waitUntilHandled(services = [], { timeout = 30_000 } = {}) {
      await runTestCommand('wait', `--timeout=${timeout / 1000}`, '--', ...[services].flat());
    },
    async makeDue(type, key) {
      const flags = Object.entries({ type, key }).filter(([, value]) => value !== undefined && value !== null);
      return Number(await runTestCommand('make-due', ...flags.map(([flag, value]) => `--${flag}=${value}`)));
    },
  };
}

function readUntil(stream, pattern, timeout) {
  let timer;
  let output = '';
  return new Promise((resolve, reject) => {
    timer = setTimeout(() => reject(new Error(`pillion did not start within ${timeout} ms`)), timeout);
    stream.on('close', () => reject(new Error('pillion exited before it was ready')));
    stream.on('data', (chunk) => {
      output += chunk;
      const match = pattern.exec(output);
      if (match) resolve(match);
    });
  }).finally(() => clearTimeout(timer));
}

// The log is an unlinked file, because a pipe would block the broker while a test blocks the event loop.
function temporaryLog() {
  const file = path.join(os.tmpdir(), `pillion-test-${randomUUID()}.log`);
  const descriptor = fs.openSync(file, 'ax+', 0o600);
  fs.unlinkSync(file);
  let final;
  const read = () => {
    if (final !== undefined) return final;
    const buffer = Buffer.alloc(LOG_BYTES);
    const start = Math.max(0, fs.fstatSync(descriptor).size - LOG_BYTES);
    return buffer.toString('utf8', 0, fs.readSync(descriptor, buffer, 0, LOG_BYTES, start));
  };
  const close = () => {
    final = read();
    fs.closeSync(descriptor);
  };
  return { descriptor, read, close };
}

module.exports = { executable, start };
