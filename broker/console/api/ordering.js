// Finds the messages that hold up an ordered consumer.
//
// Consumer info names only the oldest message that waits for each busy key. The message in flight is the one
// before it with the same key.

/** @import { Range, Reader, Stored } from './messages.js' */
/** @import { BusyKey, Consumer } from './types.js' */
import { header } from '../nats/protocol.js';
import { matches } from '../nats/subjects.js';
import { readBackward, readForward } from './messages.js';

/** A header key cannot be found by subject, so its search reads up to this many pages. */
const SEARCH_PAGES_MAX = 8;
const SEARCH_PAGE_MESSAGES = 25;

/** @typedef {BusyKey & {key?: string, blocker?: Stored}} BlockedKey */

/** @param {Consumer} consumer */
export function filtersOf({ config }) {
  return config.filter_subjects ?? [config.filter_subject ?? '>'];
}

/**
 * A message's key, and the subject filters that cover the messages with that key.
 * @param {string} rule The consumer's `ordering_key`.
 * @param {Pick<Stored, 'subject' | 'headers'>} message
 */
export function keyOf(rule, message) {
  const { subject } = message;
  if (rule.startsWith('header:')) {
    const value = header(message, rule.slice('header:'.length));
    if (value !== undefined) return { key: value, filters: ['>'] };
  } else if (rule.startsWith('tokens:')) {
    const positions = rule.slice('tokens:'.length).split(',').map(Number);
    const [tokens, length] = [subject.split('.'), Math.max(...positions)];
    if (length <= tokens.length) {
      const filter = tokens
        .slice(0, length)
        .map((token, index) => (positions.includes(index + 1) ? token : '*'))
        .join('.');
      const key = positions.map((position) => tokens[position - 1]).join('.');
      return { key, filters: [filter, `${filter}.>`] };
    }
  }
  return { key: subject, filters: [subject] };
}

/**
 * @param {Reader} get
 * @param {Consumer} consumer
 * @param {BlockedKey[]} known Earlier results. They hold while the same message is the first to wait.
 * @returns {Promise<BlockedKey[]>}
 */
export function blockedKeys(get, consumer, known) {
  const busiest = consumer.subjects_ack_pending?.busiest ?? [];
  return Promise.all(
    busiest.map(async (busy) => {
      const earlier = known.find(({ first_seq }) => first_seq === busy.first_seq);
      return { ...(earlier ?? (await findBlocker(get, consumer, busy.first_seq))), ...busy };
    }),
  );
}

/**
 * @param {Reader} get
 * @param {Consumer} consumer
 * @param {number} waitingSeq
 */
async function findBlocker(get, consumer, waitingSeq) {
  const waiting = await get({ seq: waitingSeq });
  if (!waiting) return {};
  const rule = consumer.config.ordering_key ?? 'subject';
  const { key, filters } = keyOf(rule, waiting);
  // A header's messages keep their order only within a fairness key, so the one in flight can be anywhere.
  if (consumer.config.fairness_key && rule.startsWith('header:')) return { key };
  /** @param {Stored} message */
  const hasKey = (message) =>
    keyOf(rule, message).key === key && filtersOf(consumer).some((own) => matches(own, message.subject));
  const range = { first: consumer.ack_floor.stream_seq + 1, last: waitingSeq - 1 };
  const found = await Promise.all(filters.map((filter) => findLast(get, { ...range, filter }, hasKey)));
  return { key, blocker: found.filter((message) => message !== undefined).toSorted((a, b) => b.seq - a.seq)[0] };
}

/**
 * @param {Reader} get
 * @param {Range} range
 * @param {(message: Stored) => boolean} isWanted
 */
async function findLast(get, range, isWanted) {
  const count = range.filter === '>' ? SEARCH_PAGE_MESSAGES : 1;
  for (let page = 0, last = range.last; page < SEARCH_PAGES_MAX; page++) {
    const { messages, next } = await readBackward(get, { ...range, last }, count);
    const found = messages.find(isWanted);
    if (found || next === undefined) return found;
    last = next;
  }
  return undefined;
}

/**
 * The first of the consumer's messages above its ack floor.
 * @param {Reader} get
 * @param {Consumer} consumer
 */
export async function oldestUnfinished(get, consumer) {
  if (consumer.num_ack_pending + consumer.num_pending === 0) return undefined;
  // Before its first delivery, a consumer that starts late in the stream has a floor of 0.
  // Held-back messages, and those that wait for their turn, lie below `delivered`.
  const isReadAhead = consumer.config.fairness_key || consumer.subjects_ack_pending?.held_back;
  const floor = consumer.num_ack_pending > 0 || isReadAhead ? consumer.ack_floor : consumer.delivered;
  const range = { first: floor.stream_seq + 1, last: Number.MAX_SAFE_INTEGER };
  const pages = await Promise.all(filtersOf(consumer).map((filter) => readForward(get, { ...range, filter }, 1)));
  return pages.flatMap(({ messages }) => messages).toSorted((a, b) => a.seq - b.seq)[0];
}
