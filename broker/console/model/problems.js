// Problems as the views show them. The servers decide their own, and those of accounts, streams and consumers.

/** @import { Account, Health, Report, Reported, Unavailable } from '../api/types.js' */
import { bytes, count, exactBytes, plural, sentence } from './format.js';

/** The share of a limit from which it is reported. */
export const NEARLY_FULL = 0.8;
const TONE_OF_SEVERITY = /** @type {const} */ ({ critical: 'bad', warning: 'warn', info: 'info' });
const TONES = ['bad', 'warn', 'info'];

/**
 * @typedef {object} Problem
 * @property {'bad' | 'warn' | 'info'} tone `info` is worth knowing, but needs no repair.
 * @property {string} label A few words, for a badge.
 * @property {string} [kind] The server's name for it.
 * @property {string} where
 * @property {string} detail
 * @property {string[]} [path] The view that shows more.
 *
 * @typedef {[isPresent: unknown, tone: Problem['tone'], label: string, detail: string]} Rule
 */

/** @param {Problem[]} problems */
export const worstFirst = (problems) => problems.toSorted((a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone));

/** Higher for a worse state, for sorting. @param {Problem[]} problems */
export const severity = ([worst]) => (worst ? TONES.length - TONES.indexOf(worst.tone) : 0);

/**
 * @param {string} where
 * @param {string[] | undefined} path
 * @param {Rule[]} rules
 * @returns {Problem[]}
 */
export function evaluate(where, path, rules) {
  return worstFirst(
    rules.filter(([isPresent]) => isPresent).map(([, tone, label, detail]) => ({ tone, label, where, detail, path })),
  );
}

/**
 * @param {Reported} problem
 * @returns {Problem}
 */
export function reported({ severity: level, kind, stream, consumer, mqtt_client, detail }) {
  if (stream && kind === 'Unavailable') return unavailableStream({ name: stream, reason: detail });
  const view = consumer ? ['consumers', consumer] : kind === 'DeadLettersWaiting' ? ['dead-letters'] : [];
  return {
    kind,
    tone: TONE_OF_SEVERITY[level],
    label: kind.replace(/(?<=.)[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`),
    where: mqtt_client
      ? `MQTT client ${mqtt_client}`
      : [stream, consumer].filter(Boolean).join(' › ') || 'This account',
    detail,
    path: stream ? ['streams', stream, ...view] : undefined,
  };
}

/**
 * A problem in the report of all accounts. It has no link, because the system user cannot open their streams.
 * @param {Reported} problem
 * @returns {Problem}
 */
export function reportedOfAccount(problem) {
  const { account, stream, consumer } = problem;
  const where = [account && `Account ${account}`, stream, consumer].filter(Boolean).join(' › ') || 'All accounts';
  return { ...reported(problem), where, path: undefined };
}

/** What a report has covered. @param {Report} report */
export function scopeOf({ totals, complete }) {
  const scope = `Checked ${complete ? '' : 'only '}${plural(totals.streams, 'stream')} and ${plural(totals.consumers, 'consumer')}.`;
  return totals.omitted ? `${scope} ${count(totals.omitted)} more problems are not listed.` : scope;
}

/** @type {Reported} */
const UNCHECKED = { severity: 'info', kind: 'Unchecked', detail: 'It has no leader.' };

/** @param {{health?: Health}} info Of a stream or consumer. */
export const problemsOf = ({ health }) => (health?.problems ?? [UNCHECKED]).map(reported);

/**
 * @param {Unavailable} stream
 * @returns {Problem}
 */
export function unavailableStream({ name, reason }) {
  const label = reason.includes('quarantined') ? 'Quarantined' : 'Unavailable';
  return { tone: 'bad', label, where: name, detail: sentence(reason), path: ['streams', name] };
}

/**
 * @param {Unavailable & {stream: string}} consumer
 * @returns {Problem}
 */
export function unavailableConsumer({ stream, name, reason }) {
  const where = name ? `${stream} › ${name}` : `Consumers of ${stream}`;
  return { tone: 'warn', label: 'Unavailable', where, detail: sentence(reason), path: ['streams', stream] };
}

/**
 * The account's usage of each resource, per tier if its limits have tiers. A negative limit means none.
 * @param {Account} account
 */
export function quotas(account) {
  const tiers = Object.entries(account.tiers ?? {});
  return (tiers.length > 0 ? tiers : [/** @type {const} */ (['', account])]).flatMap(([tier, { limits, ...used }]) => [
    {
      name: `${tier} File storage`.trim(),
      used: used.storage,
      limit: limits.max_storage,
      format: bytes,
      exact: exactBytes,
    },
    {
      name: `${tier} Memory storage`.trim(),
      used: used.memory,
      limit: limits.max_memory,
      format: bytes,
      exact: exactBytes,
    },
    { name: `${tier} Streams`.trim(), used: used.streams, limit: limits.max_streams, format: count, exact: count },
  ]);
}
