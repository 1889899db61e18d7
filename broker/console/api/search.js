// Searches the payloads of a stream for a text, a page at a time.

/** @import { Page, Stored } from './messages.js' */
import { toText } from '../nats/bytes.js';
import { describe } from '../nats/failure.js';
import { PAGE_MESSAGES_MAX } from './messages.js';

const SEARCH_MESSAGES_MAX = 10_000;
const SEARCH_BYTES_MAX = 64 << 20;

/** @type {(message: Stored, text: string) => boolean} */
const contains = ({ data }, text) => toText(data).includes(text);

/** A page of matches, which grows while the search runs. */
export class Search {
  /** @type {Stored[]} */
  messages = [];
  /** @type {number | undefined} */
  next;
  searched = 0;
  /** The first and the last sequence that it has read. @type {[number, number] | undefined} */
  covered;
  error = '';
  /** Clearing it ends the search. */
  isRunning = true;

  /**
   * @param {string} text
   * @param {Page} first
   * @param {(from: number) => Promise<Page>} readPage
   * @param {() => void} onProgress
   */
  async run(text, first, readPage, onProgress) {
    try {
      for (let page = first, bytes = 0; this.isRunning; page = await readPage(page.next)) {
        this.messages.push(...page.messages.filter((message) => contains(message, text)));
        this.searched += page.messages.length;
        for (const { seq } of page.messages) this.covered = [this.covered?.[0] ?? seq, seq];
        this.next = page.next;
        bytes = page.messages.reduce((total, { size }) => total + size, bytes);
        const isAtLimit = this.searched >= SEARCH_MESSAGES_MAX || bytes >= SEARCH_BYTES_MAX;
        if (page.next === undefined || isAtLimit || this.messages.length >= PAGE_MESSAGES_MAX) break;
        onProgress();
      }
    } catch (error) {
      this.error = describe(error);
    }
    this.isRunning = false;
    onProgress();
  }
}
