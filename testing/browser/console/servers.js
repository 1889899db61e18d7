// Starts brokers on ports that they choose, and talks to them with the official client.

/** @import { NatsConnection } from '@nats-io/transport-node' */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, openSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { connect } from '@nats-io/transport-node';

/** The limit of every wait. It is reached only if a test fails, however busy the machine is. */
export const PATIENCE_MS = 180_000;
export const BROKER = process.env.MYELIN_BROKER ?? join(import.meta.dirname, '../../../target/debug/myelin');

/** The publish permissions of the read-only user in the guide, so that the guide is tested. */
function readOnlySubjects() {
  const guide = readFileSync(join(import.meta.dirname, '../../../docs/guides/console.md'), 'utf8');
  return [...guide.matchAll(/^ +- "(\$[A-Z.*>]+)"/gm)].map(([, subject]) => subject);
}

export const ACCOUNTS = `
  accounts {
    SHOP {
      jetstream { max_file: 2GB, max_mem: 256MB, max_streams: -1 }
      users: [
        { user: ops, password: ops }
        { user: viewer, password: viewer,
          permissions { publish: ${JSON.stringify(readOnlySubjects())}, subscribe: "_INBOX_viewer.>" } }
      ]
    }
    EMPTY { jetstream: enabled, users: [{ user: newcomer, password: newcomer }] }
    SYS { users: [{ user: admin, password: admin }] }
  }
  system_account: SYS
  authorization { timeout: 180 }`;

/**
 * Polls until a probe returns something truthy.
 * @template T
 * @param {string} what
 * @param {() => T | false | undefined | Promise<T | false | undefined>} probe
 * @returns {Promise<T>}
 */
export async function until(what, probe) {
  for (const deadline = Date.now() + PATIENCE_MS; Date.now() < deadline; await delay(50)) {
    const result = await probe();
    if (result) return result;
  }
  throw new Error(`gave up waiting until ${what}`);
}

export class Server {
  directory = mkdtempSync(join(tmpdir(), 'myelin-console-'));
  /** @type {Record<string, string[] | undefined>} */
  #urls = {};
  /** @type {NatsConnection[]} */
  #clients = [];
  #process;

  /**
   * @param {string} name
   * @param {string} config `%DIR%` stands for the server's directory.
   * @param {string} [websocket] More options of the listener.
   */
  static async start(name, config, websocket = '') {
    const server = new Server(name, config, websocket);
    server.#urls = await until(`${name} listens`, () => server.#readPorts());
    return server;
  }

  /**
   * @param {string} name
   * @param {string} config
   * @param {string} websocket
   */
  constructor(name, config, websocket) {
    this.name = name;
    this.websocket = websocket;
    const log = openSync(join(this.directory, 'log'), 'w');
    this.#process = spawn(BROKER, ['--config', this.#write(config)], { stdio: ['ignore', log, log] });
    process.once('exit', () => {
      this.#process.kill('SIGKILL');
      rmSync(this.directory, { recursive: true, force: true, maxRetries: 3 });
    });
  }

  /** @param {'nats' | 'websocket' | 'cluster'} listener */
  port(listener) {
    return Number(this.#urls[listener]?.[0]?.split(':').at(-1));
  }

  get log() {
    return readFileSync(join(this.directory, 'log'), 'utf8');
  }

  get consoleUrl() {
    return `http://127.0.0.1:${this.port('websocket')}/console/`;
  }

  /** Connects as a user whose password is its name. */
  async connect(user = 'ops', name = 'test') {
    const client = await connect({
      port: this.port('nats'),
      user,
      pass: user,
      name,
      timeout: PATIENCE_MS,
      reconnect: false,
    });
    this.#clients.push(client);
    return client;
  }

  /** @param {string} config */
  reload(config) {
    this.#write(config);
    this.#process.kill('SIGHUP');
  }

  async kill() {
    await Promise.all(this.#clients.map((client) => client.close()));
    if (this.#process.kill('SIGKILL')) await once(this.#process, 'exit');
  }

  /** @param {string} config */
  #write(config) {
    const path = join(this.directory, 'server.conf');
    const common = `server_name: ${this.name}, listen: "127.0.0.1:-1", ports_file_dir: "%DIR%"
      websocket { listen: "127.0.0.1:-1", no_tls: ${!this.websocket.includes('tls')}, same_origin: true, handshake_timeout: 180, console: true
        ${this.websocket} }`;
    writeFileSync(path, `${common}\n${config}\n`.replaceAll('%DIR%', this.directory));
    return path;
  }

  #readPorts() {
    if (this.#process.exitCode !== null) throw new Error(`${this.name} exited: ${this.log}`);
    const file = readdirSync(this.directory).find((name) => name.endsWith('.ports'));
    const text = file ? readFileSync(join(this.directory, file), 'utf8').trim() : '';
    return text.endsWith('}') && JSON.parse(text);
  }
}

/** One server with JetStream, on which no election can disturb a test. */
export const startSingle = () => Server.start('solo', `jetstream { store_dir: "%DIR%" }\n${ACCOUNTS}`);

/** Three servers, once they have formed a meta group. */
export async function startCluster(more = '') {
  /** @type {(index: number, routes: string) => Promise<Server>} */
  const member = (index, routes) =>
    Server.start(
      `demo-${index}`,
      `jetstream { store_dir: "%DIR%", max_file: 10GB, rebalance: true }
      cluster { name: demo, listen: "127.0.0.1:-1", routes: [${routes}], authorization { timeout: 180 } }
      ${ACCOUNTS}
      ${more}`,
    );
  const first = await member(0, '');
  const route = `"nats://127.0.0.1:${first.port('cluster')}"`;
  const servers = /** @type {const} */ ([first, await member(1, route), await member(2, route)]);
  const admin = await first.connect('admin');
  await until('the meta group has three members', async () => {
    // Only the meta leader answers, and there may be none yet.
    const request = admin.request('$SYS.REQ.SERVER.PING.JSZ', '{"leader_only": true}', { timeout: 5000 });
    const response = /** @type {any} */ ((await request.catch(() => undefined))?.json());
    const { replicas = [] } = response?.data?.meta_cluster ?? {};
    return replicas.filter((/** @type {{current: boolean}} */ peer) => peer.current).length === 2;
  });
  await admin.close();
  return servers;
}

/**
 * Sends a request to JetStream, and throws the error of its response.
 * @param {NatsConnection} client
 * @param {string} subject Without `$JS.API.`.
 * @param {object} [body]
 * @returns {Promise<any>}
 */
export async function api(client, subject, body) {
  const message = await client.request(`$JS.API.${subject}`, body ? JSON.stringify(body) : '', {
    timeout: PATIENCE_MS,
  });
  const response = /** @type {any} */ (message.json());
  if (response.error) throw new Error(`${subject}: ${response.error.description}`);
  return response;
}
