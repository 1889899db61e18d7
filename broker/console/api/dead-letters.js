// The server's requests for dead letters: see docs/reference/replay.md. The server decides what happens to each letter.

/** @import { Session } from '../nats/session.js' */
/** @import { Stored } from './messages.js' */
import { describe } from '../nats/failure.js';
import { header } from '../nats/protocol.js';
import { apiSubject, checked } from './jetstream.js';

const HEADER = 'Myelin-Dead-Letters';
/** The pause before a page that had to wait is requested again. */
const PAUSE_MS = 500;

/**
 * @typedef {'replay' | 'republish' | 'discard'} Change
 * @typedef {'subject' | 'original_subject' | 'stream' | 'consumer' | 'key' | 'reason' | 'exact_reason' | 'contains'} TextField
 * @typedef {Partial<Record<TextField | 'since' | 'until', string> & Record<'start_seq' | 'end_seq' | 'limit', number> & {by_key: true}>} Filter
 * @typedef {{stream: string, consumer: string, reason: string, key?: string}} Origin
 * @typedef {Origin & {count: number}} Group
 * @typedef {Origin & {seq: number, time: string, original_subject: string, size: number}} Letter
 *
 * @typedef {object} LetterPage
 * @property {number} count
 * @property {number} next_seq
 * @property {number} end_seq
 * @property {Letter[]} [letters]
 * @property {Group[]} [groups]
 * @property {Group[]} [kept]
 * @property {string} [waiting]
 */

/**
 * The origin that a dead letter's headers claim, or `undefined` for another message.
 * @param {Stored} message
 */
export function deadLetter(message) {
  const part = (/** @type {string} */ name) => header(message, `Nats-Dead-Letter-${name}`) ?? '';
  if (!part('Subject')) return undefined;
  return {
    subject: part('Subject'),
    stream: part('Stream'),
    consumer: part('Consumer'),
    key: part('Key'),
    seq: part('Sequence'),
    deliveries: part('Deliveries'),
    // As the server words it in its groups, and matches it in a search.
    reason: [part('Reason'), part('Term-Reason')].filter(Boolean).join(' '),
  };
}

/**
 * Repeats a request until the filter's end or limit, or until the signal is aborted.
 * @param {Session} session
 * @param {string} stream
 * @param {'list' | 'count' | Change} action
 * @param {Filter} filter
 * @param {AbortSignal} signal
 */
export async function* letterPages(session, stream, action, filter, signal) {
  for (let rest = filter; !signal.aborted && rest.limit !== 0;) {
    /** @type {LetterPage} */
    const page = checked(
      await (action === 'list' || action === 'count'
        ? session.read(apiSubject('STREAM.MSG.GET', stream), rest, [[HEADER, action]])
        : session.write(apiSubject('STREAM.MSG.DELETE', stream), rest, [[HEADER, action]])),
    );
    yield page;
    if (page.next_seq > page.end_seq) return;
    if (page.waiting) await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    rest = { ...rest, start_seq: page.next_seq, end_seq: page.end_seq, limit: rest.limit && rest.limit - page.count };
  }
}

/** A list or count that continues while its view shows the first results. */
export class Scan {
  /** The first sequence that was not examined, unless the scan has reached the end. @type {number | undefined} */
  next = 1;
  error = '';
  isRunning = true;
  #stopped = new AbortController();

  /**
   * @param {(signal: AbortSignal) => AsyncIterable<LetterPage>} pages
   * @param {(page: LetterPage) => void} collect
   * @param {() => void} onProgress
   */
  async run(pages, collect, onProgress) {
    try {
      for await (const page of pages(this.#stopped.signal)) {
        collect(page);
        this.next = page.next_seq > page.end_seq ? undefined : page.next_seq;
        onProgress();
      }
    } catch (error) {
      this.error = describe(error);
    }
    this.isRunning = false;
    onProgress();
  }

  stop() {
    this.#stopped.abort();
  }
}
