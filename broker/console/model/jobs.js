// The states of jobs, key rules and retries, in words.

/** @import { Hold, State } from '../api/jobs.js' */
/** @import { Consumer, ConsumerConfig } from '../api/types.js' */
import { count, exactDuration, plural } from './format.js';

/** @type {Record<State, string>} */
export const STATES = {
  waiting: 'Waiting',
  running: 'Running',
  retrying: 'Waiting for a retry',
  unknown: 'Unknown',
  given_up: 'Given up',
  exhausted: 'Out of attempts',
};

/** @type {Record<Hold, string>} */
export const HOLDS = {
  running: 'Its rule: running',
  rate: 'Its rule: rate',
  retries: 'Too many retries',
  order: 'An ordering key',
};

/** @param {{held_by?: Hold}} entry */
export const isHeldByRule = ({ held_by }) => held_by === 'running' || held_by === 'rate';

/** @param {string} [text] A value of `key_rules`. */
export const rulesOf = (text = '') =>
  text
    .split(/[;\n]/)
    .map((rule) => rule.trim())
    .filter(Boolean);

/** The waiting jobs that a free worker could not get. @param {Consumer} consumer */
export function heldBack({ config, health, subjects_ack_pending: keys }) {
  const jobs = health?.jobs;
  if (!config.key_rules || !jobs?.available) return keys?.held_back ?? 0;
  return Math.max(0, jobs.waiting.count - (jobs.available.count - (jobs.due ?? 0)));
}

/**
 * Only none is 0%, and only all is 100%.
 * @param {{recent_attempts: number, recent_failures: number}} recent
 * @returns {[rate: string, basis: string]}
 */
export function failureRate({ recent_attempts: all, recent_failures: part }) {
  if (all === 0) return ['–', 'No recent attempt has ended'];
  const rounded = Math.round((part / all) * 100);
  const percent = part > 0 && part < all ? Math.min(Math.max(rounded, 1), 99) : rounded;
  return [`${percent}%`, `${count(part)} of the last ${plural(all, 'attempt')}`];
}

/**
 * `backoff` delays the retries after a NAK under `nak_policy: backoff`. Otherwise it replaces `ack_wait`.
 * @param {ConsumerConfig} config
 */
export function retryTimes({ ack_policy, ack_wait = 0, backoff = [], nak_policy }) {
  if (ack_policy === 'none') return undefined;
  const steps = backoff.map((wait) => exactDuration(wait)).join(', then ');
  return steps && nak_policy === 'backoff'
    ? { ackWait: exactDuration(ack_wait), afterNak: `Waits ${steps}` }
    : { ackWait: steps || exactDuration(ack_wait), afterNak: 'Retries at once' };
}
