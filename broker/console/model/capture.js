// The subscription of the live view, with its limits.

/** @import { Connection } from '../nats/connection.js' */
/** @import { Message } from '../nats/protocol.js' */

export const CAPTURE_MESSAGES_MAX = 1000;
const CAPTURE_BYTES_MAX = 16 << 20;

/** @typedef {Message & {number: number, time: string}} Captured */

export class Capture {
  /** @type {Captured[]} */
  messages = [];
  bytes = 0;
  isRunning = true;
  isAccepted = false;
  /** Why it ended, unless the user ended it. */
  reason = '';
  #unsubscribe = () => {};
  #onChange;

  /**
   * @param {string} filter
   * @param {() => void} onChange
   */
  constructor(filter, onChange) {
    this.filter = filter;
    this.#onChange = onChange;
  }

  /** @param {Connection} connection */
  async start(connection) {
    this.#unsubscribe = await connection.subscribe(this.filter, (message) => this.#add(message), CAPTURE_MESSAGES_MAX);
    this.isAccepted = true;
    if (!this.isRunning) this.#unsubscribe();
    // The connection outlives many captures, and must not keep their messages.
    const capture = new WeakRef(this);
    void connection.closed.then(() => capture.deref()?.stop('The connection was lost.'));
  }

  stop(reason = '') {
    if (!this.isRunning) return;
    this.isRunning = false;
    this.reason = reason;
    this.#unsubscribe();
    this.#onChange();
  }

  /** @param {Message} message */
  #add(message) {
    if (!this.isRunning) return;
    this.messages.push({ ...message, number: this.messages.length + 1, time: new Date().toISOString() });
    this.bytes += message.size;
    if (this.messages.length >= CAPTURE_MESSAGES_MAX) this.stop('Unsubscribed at the limit of 1,000 messages.');
    if (this.bytes >= CAPTURE_BYTES_MAX) this.stop('Unsubscribed at the limit of 16 MiB.');
    this.#onChange();
  }
}
