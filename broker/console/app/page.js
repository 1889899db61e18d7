// Loads and polls the data of the view that is open. After a failure it keeps the data, and tries again.

/** @import { History } from '../model/history.js' */
/** @import { Session } from '../nats/session.js' */
/** @import { Child } from '../ui/dom.js' */
import { isFailure } from '../nats/failure.js';
import { param } from '../ui/location.js';

const POLL_MS = 5000;
/** The second sample comes early, because a rate needs two. */
const FIRST_POLL_MS = 1000;
const RETRY_MS = 2000;

/**
 * @typedef {object} Context
 * @property {Session} session
 * @property {History} history
 * @property {string[]} names The variable segments of the view's path.
 * @property {() => void} redraw
 * @property {() => void} refresh Loads the data again.
 * @property {<P>(part: P | false | undefined) => P | undefined} reuse Returns a part of the previous data if only the URL's
 *   parameters have changed. The page then keeps showing the time at which that part was read.
 *
 * @typedef {[label: string, path: string[]][]} Links
 * @typedef {{title: string, parents?: Links, tabs?: Links}} Heading
 */

/**
 * @template T
 * @typedef {object} View
 * @property {(names: string[], data?: T) => Heading} heading
 * @property {(context: Context, previous: T | undefined) => Promise<T>} load
 * @property {(data: T, context: Context) => Child} render
 * @property {(data: T, context: Context) => Child} [actions] Buttons beside the title.
 * @property {(data: T) => boolean} [isComplete] False if a server or a permission has left a gap in the data.
 * @property {string[]} [inputs] The URL parameters that `load` reads.
 * @property {'poll' | 'manual' | 'none'} [updates] The default is `poll`.
 * @property {(data: T) => void} [close]
 */

/** @template T */
export class Page {
  /** @type {T | undefined} */
  data;
  /** Why the last load failed. @type {unknown} */
  error;
  /** When the oldest part of the data was requested. */
  loadedAt = 0;
  /** The URL has changed since the data was requested. */
  isOutdated = false;

  #inputs;
  #isLoading = false;
  #isWanted = false;
  /** The next load must read everything. */
  #isFreshWanted = false;
  #isClosed = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {View<T>} view
   * @param {Omit<Context, 'refresh' | 'reuse'>} context
   */
  constructor(view, context) {
    this.view = view;
    this.context = { ...context, refresh: () => this.refresh(), reuse: () => undefined };
    this.#inputs = this.#currentInputs();
    this.refresh();
  }

  get isPolled() {
    return (this.view.updates ?? 'poll') === 'poll';
  }

  /** Call when the URL's parameters have changed. */
  follow() {
    if (this.#inputs === this.#currentInputs()) return;
    this.#inputs = this.#currentInputs();
    this.isOutdated = true;
    this.#request();
  }

  /** Call when the tab becomes visible or the connection is restored. */
  resume() {
    if (this.isPolled || this.error || this.#isWanted) this.refresh();
  }

  refresh() {
    this.#isFreshWanted = true;
    this.#request();
  }

  /** Loads now, or after the load in progress: a slow server never gets two at once. */
  #request() {
    clearTimeout(this.#timer);
    this.#isWanted = true;
    if (!this.#isLoading && !this.#isClosed && !document.hidden && this.context.session.isConnected) void this.#load();
  }

  close() {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    if (this.data !== undefined) this.view.close?.(this.data);
  }

  #currentInputs() {
    return JSON.stringify(this.view.inputs?.map(param) ?? []);
  }

  async #load() {
    const [inputs, mayReuse] = [this.#inputs, !this.#isFreshWanted && !this.error];
    [this.#isLoading, this.#isWanted, this.#isFreshWanted] = [true, false, false];
    let readAt = Date.now();
    /** @type {Context['reuse']} */
    const reuse = (part) => {
      if (!mayReuse || !part) return undefined;
      readAt = this.loadedAt;
      return part;
    };
    let delay = this.isPolled ? (this.loadedAt ? POLL_MS : FIRST_POLL_MS) : undefined;
    try {
      this.data = await this.view.load({ ...this.context, reuse }, this.data);
      [this.error, this.loadedAt] = [undefined, readAt];
    } catch (error) {
      this.error = error;
      const isFinal = isFailure(error, 'denied', 'invalid');
      // Old data would pass for the answer to the new question, or for something that still exists.
      if (this.isOutdated || isFailure(error, 'missing')) this.data = undefined;
      delay = isFinal ? undefined : isFailure(error, 'missing', 'no-responders') ? POLL_MS : RETRY_MS;
    }
    this.#isLoading = false;
    if (this.#isClosed) return this.close();
    this.isOutdated = inputs !== this.#inputs;
    if (this.#isWanted) this.#request();
    else if (delay !== undefined) this.#timer = setTimeout(() => this.refresh(), delay);
    this.context.redraw();
  }
}
