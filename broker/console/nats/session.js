// A login: its connection, which is replaced when it is lost, and the user's identity.
// The credentials exist only in this object.

/** @import { Credentials } from './credentials.js' */
/** @import { Headers, Message } from './protocol.js' */
/** @import { Permissions } from './subjects.js' */
import { toBytes, toText } from './bytes.js';
import { Connection } from './connection.js';
import { Failure, isFailure } from './failure.js';
import { parseJson, toJson } from './json.js';
import { permits } from './subjects.js';

/** Longer than the 4 s for which a server gathers a list. */
const READ_TIMEOUT_MS = 8000;
const WRITE_TIMEOUT_MS = 30_000;
/** How long to wait for a server that answered the last time, and for one that may have joined. */
const KNOWN_SERVER_WAIT_MS = 2000;
const NEW_SERVER_WAIT_MS = 150;
const RECONNECT_DELAY_MS_MAX = 5000;

/** @typedef {{user?: string, user_name?: string, account_name?: string, permissions?: Permissions}} User */

export class Session {
  /** Empty if the user may not ask for it. @type {User} */
  user = {};
  isConnected = true;
  /** Called when the connection is lost or restored. */
  onChange = () => {};
  /** Called when the server no longer accepts the credentials. @type {(reason: Failure) => void} */
  onExpired = () => {};

  #isClosed = false;
  #serverCount = 1;
  #connect;

  /**
   * @param {string} url
   * @param {Credentials} credentials
   * @param {string} inboxPrefix
   */
  static async open(url, credentials, inboxPrefix) {
    const connect = () => Connection.open(url, credentials, inboxPrefix);
    const session = new Session(await connect(), connect);
    await session.#identify().catch((error) => {
      session.close();
      throw error;
    });
    void session.#keepConnected();
    return session;
  }

  /**
   * @param {Connection} connection
   * @param {() => Promise<Connection>} connect
   */
  constructor(connection, connect) {
    this.connection = connection;
    this.#connect = connect;
    this.#serverCount = connection.info.connect_urls?.length ?? 1;
  }

  get isSystem() {
    return this.connection.info.acc_is_sys === true;
  }

  /**
   * Whether the server is expected to accept a message. Only the server enforces permissions.
   * @param {string} subject
   */
  mayPublish(subject) {
    return permits(this.user.permissions?.publish, subject);
  }

  /**
   * Sends a request that changes nothing, and parses the response.
   * @param {string} subject
   * @param {object} [body]
   * @param {Headers} [headers]
   * @returns {Promise<any>}
   */
  async read(subject, body, headers = []) {
    const [response] = await this.connection.request(subject, encode(body), headers, one(READ_TIMEOUT_MS));
    return parse(response);
  }

  /**
   * Sends a request that changes something, once, and parses the response.
   * @param {string} subject
   * @param {object | Uint8Array} [body]
   * @param {Headers} [headers]
   * @returns {Promise<any>}
   */
  async write(subject, body, headers = []) {
    if (!this.isConnected) throw new Failure('disconnected', 'No connection to the server. Nothing was sent.');
    try {
      const [response] = await this.connection.request(subject, encode(body), headers, one(WRITE_TIMEOUT_MS));
      // The confirmation of an ack is empty.
      return subject.startsWith('$JS.ACK.') ? undefined : parse(response);
    } catch (error) {
      if (!(error instanceof Failure) || !isFailure(error, 'timeout', 'disconnected')) throw error;
      throw new Failure(error.kind, `${error.message} The change may have been made: check before you repeat it.`);
    }
  }

  /**
   * Sends a request that every server answers.
   * @param {string} subject
   * @param {object} [body]
   * @returns {Promise<any[]>}
   */
  async gather(subject, body) {
    const responses = await this.connection.request(subject, encode(body), [], ({ length }) => {
      if (length === 0) return READ_TIMEOUT_MS;
      return length < this.#serverCount ? KNOWN_SERVER_WAIT_MS : NEW_SERVER_WAIT_MS;
    });
    this.#serverCount = responses.length;
    return responses.map(parse);
  }

  close() {
    this.#isClosed = true;
    this.connection.close();
  }

  /** Without an answer, the page offers every action. */
  async #identify() {
    try {
      const [response] = await this.connection.request('$SYS.REQ.USER.INFO', encode(), [], one(WRITE_TIMEOUT_MS));
      this.user = parse(response).data ?? {};
    } catch (error) {
      if (isFailure(error, 'disconnected', 'login')) throw error;
      this.user = {};
    }
  }

  async #keepConnected() {
    for (let delay = 250; ; delay = Math.min(delay * 2, RECONNECT_DELAY_MS_MAX)) {
      let reason = await this.connection.closed;
      if (this.#isClosed) return;
      if (this.isConnected) delay = 250;
      this.#setConnected(false);
      if (reason.kind !== 'login') {
        await new Promise((resolve) => setTimeout(resolve, delay));
        reason = (await this.#reconnect()) ?? reason;
      }
      if (reason.kind === 'login' && !this.#isClosed) return this.onExpired(reason);
    }
  }

  /** Returns the failure, if any. */
  async #reconnect() {
    if (this.#isClosed) return undefined;
    try {
      this.connection = await this.#connect();
      if (this.#isClosed) this.connection.close();
      await this.#identify();
      this.#setConnected(true);
      return undefined;
    } catch (error) {
      this.connection.close();
      return error instanceof Failure ? error : new Failure('disconnected', String(error));
    }
  }

  /** @param {boolean} isConnected */
  #setConnected(isConnected) {
    this.isConnected = isConnected;
    this.onChange();
  }
}

/** @type {(timeout: number) => (responses: Message[]) => number} */
const one = (timeout) => (responses) => (responses.length === 0 ? timeout : 0);

/** @param {object | Uint8Array} [body] */
function encode(body) {
  return body instanceof Uint8Array ? body : toBytes(body ? toJson(body) : '');
}

/** @param {Message} response */
function parse(response) {
  try {
    return parseJson(toText(response.data));
  } catch {
    throw new Failure('api', 'The response is not JSON. A client of this account may have answered the request.');
  }
}
