// Reads stored messages with STREAM.MSG.GET, which creates no consumer and removes nothing from a work queue.

/** @import { Headers } from '../nats/protocol.js' */
/** @import { Session } from '../nats/session.js' */
import { fromBase64 } from '../nats/bytes.js';
import { Failure } from '../nats/failure.js';
import { parseHeaders } from '../nats/protocol.js';
import { apiSubject, read } from './jetstream.js';

export const PAGE_MESSAGES_MAX = 50;
export const PAGE_BYTES_MAX = 8 << 20;
const PIPELINE_MAX = 8;
const NO_MESSAGE_FOUND = 10_037;

/**
 * @typedef {{subject: string, seq: number, time: string, headers: Headers, data: Uint8Array, size: number}} Stored
 * @typedef {{filter: string, first: number, last: number}} Range Sequences, including both ends.
 * @typedef {(request: object) => Promise<Stored | undefined>} Reader
 * @typedef {{messages: Stored[], next?: number}} Page `next` is where the following page starts.
 */

/**
 * @param {Session} session
 * @param {string} stream
 * @returns {Reader}
 */
export function reader(session, stream) {
  return async (request) => {
    try {
      const { message } = await read(session, apiSubject('STREAM.MSG.GET', stream), request);
      const [block, data] = [fromBase64(message.hdrs ?? ''), fromBase64(message.data ?? '')];
      const { subject, seq, time } = message;
      return { subject, seq, time, headers: parseHeaders(block).headers, data, size: block.length + data.length };
    } catch (error) {
      if (error instanceof Failure && error.code === NO_MESSAGE_FOUND) return undefined;
      throw error;
    }
  };
}

/** @param {Stored[]} messages */
const sizeOf = (messages) => messages.reduce((size, message) => size + message.size, 0);

/**
 * The oldest messages of a range. Requests are pipelined while the matches are consecutive.
 * @param {Reader} get
 * @param {Range} range
 * @returns {Promise<Page>}
 */
export async function readForward(get, { filter, first, last }, count = PAGE_MESSAGES_MAX, bytes = PAGE_BYTES_MAX) {
  /** @type {Stored[]} */
  const messages = [];
  for (let next = Math.max(first, 1), width = 1; next <= last;) {
    const start = next;
    const length = Math.min(width, last - start + 1, count - messages.length + 1);
    const found = await Promise.all(
      Array.from({ length }, (_, index) => get({ seq: start + index, next_by_subj: filter })),
    );
    for (const message of found) {
      if (!message || message.seq > last) return { messages };
      if (message.seq < next) continue;
      const isFull = messages.length === count || (messages.length > 0 && sizeOf(messages) + message.size > bytes);
      if (isFull) return { messages, next: message.seq };
      messages.push(message);
      next = message.seq + 1;
    }
    width = next === start + length ? Math.min(width * 2, PIPELINE_MAX) : 1;
  }
  return { messages };
}

/**
 * Every message of a range, oldest first. Throws once the signal is aborted.
 * @param {Reader} get
 * @param {Range} range
 * @param {AbortSignal} signal
 */
export async function* readAll(get, range, signal) {
  for (let { first } = range; first <= range.last;) {
    signal.throwIfAborted();
    const { messages, next = Infinity } = await readForward(get, { ...range, first });
    yield* messages;
    first = next;
  }
}

/**
 * Repeats no search whose result is known. All must have the same filter.
 * @param {Reader} get
 * @returns {Reader}
 */
function remembering(get) {
  /** @type {[from: number, found: Stored][]} */
  const known = [];
  return async (request) => {
    const { seq } = /** @type {{seq: number}} */ (request);
    const found = known.find(([from, message]) => from <= seq && seq <= message.seq)?.[1] ?? (await get(request));
    if (found) known.push([seq, found]);
    return found;
  };
}

/**
 * The newest messages of a range, newest first. The API only searches forward, so this reads windows that grow while
 * they are sparse, and shrink when they hold more than the page has room for.
 * @param {Reader} source
 * @param {Range} range
 * @returns {Promise<Page>}
 */
export async function readBackward(source, { filter, first, last }, count = PAGE_MESSAGES_MAX) {
  const get = remembering(source);
  /** @type {Stored[]} */
  const messages = [];
  const oldest = (await get({ seq: Math.max(first, 1), next_by_subj: filter }))?.seq ?? Infinity;
  for (let end = last, width = Math.min(count, PIPELINE_MAX); end >= oldest;) {
    const [room, bytes] = [count - messages.length, PAGE_BYTES_MAX - sizeOf(messages)];
    if (room === 0) return { messages, next: end };
    const start = Math.max(oldest, end - width + 1);
    const window = await readForward(get, { filter, first: start, last: end }, room, bytes);
    if (window.next !== undefined) {
      width = Math.ceil((end - start + 1) / 2);
      continue;
    }
    if (messages.length > 0 && sizeOf(window.messages) > bytes) return { messages, next: end };
    messages.push(...window.messages.toReversed());
    end = start - 1;
    const density = window.messages.length / width;
    const expected = Math.min(count, (PAGE_BYTES_MAX * messages.length) / sizeOf(messages) || count);
    width = Math.max(1, Math.min(width * 2, Math.floor((expected - messages.length) / density) || 1));
  }
  return { messages };
}
