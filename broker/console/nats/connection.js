// One NATS connection over WebSocket. It never reconnects, repeats a message or follows advertised servers.

/** @import { Credentials } from './credentials.js' */
/** @import { Headers, Message, Operation } from './protocol.js' */
import { randomId, toBytes } from './bytes.js';
import { Failure } from './failure.js';
import { Parser, encodePublish } from './protocol.js';
import { checkFilter, checkLiteral } from './subjects.js';

const PING_INTERVAL_MS = 10_000;
/** Intervals without a byte from the server after which the connection counts as lost. */
const SILENT_INTERVALS_MAX = 3;
/** A request keeps waiting while so much arrives, because that may be its response or be ahead of it. */
const BUSY_BYTES = 64 << 10;
const EXTENSIONS_MAX = 20;
const NO_RESPONDERS = 503;
const LOGIN_ERROR = /authorization violation|authentication (expired|revoked)/i;
const VIOLATION = /^Permissions Violation for (Publish|Subscription) to ("(?:[^"\\]|\\.)*")/;

/**
 * @typedef {object} ServerInfo
 * @property {string} server_name
 * @property {string} version
 * @property {number} max_payload
 * @property {string} [remote_account]
 * @property {boolean} [acc_is_sys] Sent with the account after the first PONG.
 * @property {string} [cluster]
 * @property {string} [nonce]
 * @property {string[]} [connect_urls]
 *
 * @typedef {{subject: string, fail: (failure: Failure) => void}} Waiter An operation that the server may refuse.
 */

export class Connection {
  /** @type {ServerInfo} */
  info = { server_name: '', version: '', max_payload: 0 };
  /** Resolves with the reason once the connection has ended. @type {Promise<Failure>} */
  closed;

  #socket;
  #inbox;
  #lastId = 0;
  #receivedBytes = 0;
  #silentIntervals = 0;
  #lastError = '';
  /** @type {Failure | undefined} */
  #end;
  /** @type {(reason: Failure) => void} */
  #onEnd = () => {};
  #onInfo = () => {};
  /** Handlers by subscription id. @type {Map<string, (message: Message) => void>} */
  #subscriptions = new Map();
  /** Handlers by reply subject. @type {Map<string, (message: Message) => void>} */
  #replies = new Map();
  /** @type {Set<Waiter>} */
  #waiters = new Set();
  /** Each gets the error that the server has sent since the PONG before. @type {((error: string) => void)[]} */
  #pongs = [];

  /**
   * Connects and logs in.
   * @param {string} url
   * @param {Credentials} credentials
   * @param {string} inboxPrefix
   */
  static async open(url, credentials, inboxPrefix) {
    checkLiteral(inboxPrefix);
    const connection = new Connection(url, `${inboxPrefix}.${randomId()}`);
    try {
      await connection.#logIn(credentials);
    } catch (error) {
      connection.close();
      throw error;
    }
    return connection;
  }

  /**
   * @param {string} url
   * @param {string} inbox
   */
  constructor(url, inbox) {
    this.#inbox = inbox;
    this.closed = new Promise((resolve) => (this.#onEnd = resolve));
    const parser = new Parser();
    this.#socket = new WebSocket(url);
    this.#socket.binaryType = 'arraybuffer';
    this.#socket.addEventListener('message', ({ data }) => {
      this.#silentIntervals = 0;
      this.#receivedBytes += data.byteLength;
      for (const operation of parser.push(new Uint8Array(data))) this.#receive(operation);
    });
    this.#socket.addEventListener('close', () => this.close());
    const timer = setInterval(() => this.#probe(), PING_INTERVAL_MS);
    void this.closed.then(() => clearInterval(timer));
  }

  /** @param {Credentials} credentials */
  async #logIn(credentials) {
    await this.#wait('', (done) => (this.#onInfo = done));
    const options = { verbose: false, protocol: 1, headers: true, no_responders: true };
    const identity = { name: 'Myelin console', lang: 'javascript', ...(await credentials(this.info.nonce ?? '')) };
    // In one frame with its PING: writing to a connection that the server has refused could lose the reason.
    await this.#flush('', `CONNECT ${JSON.stringify({ ...options, ...identity })}\r\n`);
    await this.subscribe(`${this.#inbox}.*`, (message) => this.#replies.get(message.subject)?.(message));
  }

  /**
   * Resolves once the server has accepted the message.
   * @param {string} subject
   * @param {Uint8Array} data
   * @param {Headers} headers
   */
  async publish(subject, data, headers) {
    checkLiteral(subject);
    this.#send(encodePublish(subject, headers, data, this.info.max_payload));
    await this.#flush(subject);
  }

  /**
   * Sends a request, and collects responses until `patience` returns 0 or its time has passed.
   * @param {string} subject
   * @param {Uint8Array} data
   * @param {Headers} headers
   * @param {(responses: Message[]) => number} patience Milliseconds to wait for the next response.
   * @returns {Promise<[Message, ...Message[]]>}
   */
  async request(subject, data, headers, patience) {
    checkLiteral(subject);
    const reply = `${this.#inbox}.${++this.#lastId}`;
    /** @type {Message[]} */
    const responses = [];
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    try {
      this.#send(encodePublish(`${subject} ${reply}`, headers, data, this.info.max_payload));
      await this.#wait(subject, (done) => {
        const wait = (extensions = 0, before = this.#receivedBytes) => {
          const isBusy = () => this.#receivedBytes - before >= BUSY_BYTES && extensions < EXTENSIONS_MAX;
          timer = setTimeout(() => (isBusy() ? wait(extensions + 1) : done()), patience(responses));
        };
        wait();
        this.#replies.set(reply, (message) => {
          clearTimeout(timer);
          responses.push(message);
          const time = message.status === NO_RESPONDERS ? 0 : patience(responses);
          if (time > 0) timer = setTimeout(done, time);
          else done();
        });
      });
    } finally {
      clearTimeout(timer);
      this.#replies.delete(reply);
    }
    const [first, ...others] = responses;
    if (!first) throw new Failure('timeout', `No response on ${subject} within ${patience([]) / 1000} s.`);
    if (first.status === NO_RESPONDERS) throw new Failure('no-responders', `No responders on ${subject}.`);
    return [first, ...others];
  }

  /**
   * Resolves, once the server has accepted the subscription, with the function that ends it.
   * @param {string} filter
   * @param {(message: Message) => void} handler
   * @param {number} [messagesMax] The server ends the subscription after this many.
   */
  async subscribe(filter, handler, messagesMax) {
    checkFilter(filter);
    const sid = String(++this.#lastId);
    const unsubscribe = () => {
      if (this.#subscriptions.delete(sid) && !this.#end) this.#send(`UNSUB ${sid}\r\n`);
    };
    this.#send(`SUB ${filter} ${sid}\r\n${messagesMax ? `UNSUB ${sid} ${messagesMax}\r\n` : ''}`);
    this.#subscriptions.set(sid, handler);
    await this.#flush(filter).catch((error) => {
      unsubscribe();
      throw error;
    });
    return unsubscribe;
  }

  close() {
    if (this.#end) return;
    const reason = this.#lastError
      ? `The server closed the connection: ${this.#lastError}.`
      : 'No connection to the server.';
    this.#end = new Failure(LOGIN_ERROR.test(this.#lastError) ? 'login' : 'disconnected', reason);
    this.#socket.close();
    for (const waiter of this.#waiters) waiter.fail(this.#end);
    this.#onEnd(this.#end);
  }

  /** @param {Operation} operation */
  #receive({ verb, argument, sid = '', message }) {
    if (this.#end) return;
    if (message) {
      this.#subscriptions.get(sid)?.(message);
    } else if (verb === 'PING') {
      this.#send('PONG\r\n');
    } else if (verb === 'PONG') {
      this.#pongs.shift()?.(this.#lastError);
      this.#lastError = '';
    } else if (verb === 'INFO') {
      this.info = { ...this.info, ...JSON.parse(argument) };
      this.#onInfo();
    } else if (verb === '-ERR') {
      this.#refused(argument.replace(/^'|'$/g, ''));
    }
  }

  /** @param {string} text */
  #refused(text) {
    const [, operation, quoted] = VIOLATION.exec(text) ?? [];
    const refused = [...this.#waiters].filter(({ subject }) => quoted === JSON.stringify(subject));
    if (refused.length === 0) this.#lastError = text;
    for (const { subject, fail } of refused) {
      const verb = operation === 'Publish' ? 'publish' : 'subscribe';
      fail(new Failure('denied', `Permission denied: this user may not ${verb} to "${subject}".`));
    }
  }

  #probe() {
    if (++this.#silentIntervals > SILENT_INTERVALS_MAX) this.close();
    else if (this.#pongs.length === 0 && this.#subscriptions.size > 0) this.#ping(() => {});
  }

  /** @param {(error: string) => void} onPong */
  #ping(onPong, before = '') {
    this.#send(`${before}PING\r\n`);
    this.#pongs.push(onPong);
  }

  /**
   * Waits until the server has processed everything before, or has refused `subject`.
   * @param {string} subject
   */
  async #flush(subject, before = '') {
    const error = await this.#wait(subject, (done) => this.#ping(done, before));
    if (error) throw new Failure('api', `The server answered: ${error}.`);
  }

  /**
   * @param {string} subject
   * @param {(done: (error?: string) => void) => void} start
   * @returns {Promise<string | undefined>}
   */
  async #wait(subject, start) {
    /** @type {Waiter} */
    const waiter = { subject, fail: () => {} };
    this.#waiters.add(waiter);
    try {
      return await new Promise((resolve, reject) => {
        waiter.fail = reject;
        start(resolve);
      });
    } finally {
      this.#waiters.delete(waiter);
    }
  }

  /** @param {string | Uint8Array<ArrayBuffer>} data */
  #send(data) {
    if (this.#end) throw this.#end;
    this.#socket.send(typeof data === 'string' ? toBytes(data) : data);
  }
}
