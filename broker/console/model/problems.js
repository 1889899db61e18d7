// Decides what is wrong with an account's streams and consumers.

/** @import { ConsumerList, StreamList } from '../api/jetstream.js' */
/** @import { Account, Consumer, Source, Stream, Unavailable } from '../api/types.js' */
/** @import { History } from './history.js' */
import { bytes, count, duration, plural, sentence, some } from './format.js';
import { consumerSeries } from './history.js';

/** The share of a limit from which it is reported. */
export const NEARLY_FULL = 0.9;
/** How long a consumer may make no progress, or a source be silent, before it is reported. */
const STALL_MS = 30_000;
/** A backlog is growing if it rose at each of this many polls, to at least this size. */
const GROWTH_POLLS = 4;
const GROWTH_BACKLOG_MIN = 100;
const TONES = ['bad', 'warn', 'info'];

/**
 * @typedef {object} Problem
 * @property {'bad' | 'warn' | 'info'} tone `info` is worth knowing, but needs no repair.
 * @property {string} label A few words, for a badge.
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

/** The signs that a consumer's clients have stopped working. @param {Consumer} consumer */
function inactivity(consumer) {
  const { config, num_ack_pending: unacked } = consumer;
  /** Measured on the server's clock. @param {string | undefined} time */
  const isLongAgo = (time, graceMs = 0) =>
    Date.parse(consumer.ts) - Date.parse(time ?? consumer.created) > STALL_MS + graceMs;
  const hasNoReader = config.deliver_subject
    ? !consumer.push_bound
    : consumer.num_waiting + unacked === 0 &&
      (!consumer.delivered.last_active || isLongAgo(consumer.delivered.last_active));
  const isAtLimit = unacked > 0 && unacked === config.max_ack_pending && isLongAgo(consumer.ack_floor.last_active);
  // The messages of a worker that has died stay unacknowledged until another worker pulls.
  const isAbandoned =
    !config.deliver_subject &&
    unacked > 0 &&
    consumer.num_waiting === 0 &&
    [consumer.delivered, consumer.ack_floor].every(({ last_active }) =>
      isLongAgo(last_active, (config.ack_wait ?? 0) / 1e6),
    );
  return { hasNoReader, isAtLimit, isAbandoned };
}

/**
 * @param {Consumer} consumer
 * @param {History} history
 */
export function consumerProblems(consumer, history) {
  const { config, num_pending: backlog, num_ack_pending: unacked, dead_letters: dead, paused } = consumer;
  const keys = consumer.subjects_ack_pending;
  const busiest = keys?.busiest?.[0]?.held_back ?? 0;
  // A redelivery is a sign at first sight, but not once the key has been seen to advance.
  const head = consumerSeries(consumer, 'waiting');
  const isAdvancing = history.unchangedFor(head) === 0 && history.values(head).length > 1;
  const isKeyStuck = (consumer.num_redelivered > 0 && !isAdvancing) || history.unchangedFor(head) > STALL_MS;
  const { hasNoReader, isAtLimit, isAbandoned } = inactivity(consumer);
  const isMqtt = consumer.stream_name.startsWith('$MQTT_');
  const recent = history.values(consumerSeries(consumer, 'backlog')).slice(-GROWTH_POLLS - 1);
  const isGrowing =
    recent.length > GROWTH_POLLS && recent.every(({ value }, at) => value > (recent[at - 1]?.value ?? -1));
  const waiting = `${plural(backlog, 'message')} waiting`;
  const path = ['streams', consumer.stream_name, 'consumers', consumer.name];
  return evaluate(`${consumer.stream_name} › ${consumer.name}`, path, [
    [
      keys?.is_blocked,
      'bad',
      'Blocked',
      `${plural(keys?.held_back ?? 0, 'message')} are held back, which is the limit. New keys wait too.`,
    ],
    [
      dead?.pending,
      'bad',
      'Dead letters pending',
      `${plural(dead?.pending ?? 0, 'dead letter')} not stored yet. ` +
        sentence(dead?.last_error ?? `a stream must store ${config.dead_letter_subject}`),
    ],
    [
      busiest > 0 && isKeyStuck && !keys?.is_blocked && !paused,
      'warn',
      'Key blocked',
      `${plural(busiest, 'message')} of one key waiting behind an unacknowledged one.`,
    ],
    [
      backlog > 0 && hasNoReader && !isMqtt && !paused,
      'warn',
      'No readers',
      `${waiting}, and no client is asking for them.`,
    ],
    [backlog > 0 && hasNoReader && isMqtt, 'info', 'Client offline', `${waiting} for an MQTT client to reconnect.`],
    [
      backlog > 0 && isAbandoned && !isAtLimit && !paused,
      'warn',
      'Stalled',
      `${waiting} and ${count(unacked)} unacknowledged, with no pull or ack for longer than ack_wait. ` +
        'Its workers have stopped, or are still busy with those messages.',
    ],
    [
      backlog > 0 && isAtLimit,
      'warn',
      'Ack limit reached',
      `${waiting}, because ${count(unacked)} ${unacked === 1 ? 'is' : 'are'} unacknowledged (max_ack_pending).`,
    ],
    [
      backlog >= GROWTH_BACKLOG_MIN && isGrowing && !paused,
      'warn',
      'Backlog growing',
      `${waiting}, up from ${count(recent[0]?.value ?? 0)}.`,
    ],
    [paused, 'info', 'Paused', `Resumes in ${duration((consumer.pause_remaining ?? 0) / 1e6)}, with ${waiting}.`],
    [
      dead?.stored,
      'info',
      'Dead letters',
      `${plural(dead?.stored ?? 0, 'message')} sent to ${config.dead_letter_subject}.`,
    ],
  ]);
}

/**
 * An unreachable origin causes no error; only its heartbeats are missing. `active` is negative before the first one.
 * @param {Stream} stream
 * @param {Source} source
 */
export function isSilent({ created, ts }, { error, active }) {
  const silenceMs = active < 0 ? Date.parse(ts) - Date.parse(created) : active / 1e6;
  return !error && silenceMs > STALL_MS;
}

/** @param {Stream} stream */
export function streamProblems(stream) {
  const { config, state, cluster, mirror, sources = [] } = stream;
  const peers = cluster?.replicas ?? [];
  const offline = peers.filter((peer) => peer.offline).map((peer) => peer.name);
  const behind = peers.filter((peer) => !peer.offline && !peer.current && peer.lag);
  const origins = [...(mirror ? [mirror] : []), ...sources];
  const failed = origins.find((source) => source.error);
  const silent = origins.filter((source) => isSilent(stream, source)).map((source) => source.name);
  const fill = Math.max(state.bytes / config.max_bytes || 0, state.messages / config.max_msgs || 0);
  return evaluate(
    config.name,
    ['streams', config.name],
    [
      [
        cluster && !cluster.leader,
        'bad',
        'No leader',
        'The stream accepts no messages until a majority of its replicas is back.',
      ],
      [state.lost, 'bad', 'Messages lost', `${bytes(state.lost?.bytes ?? 0)} could not be read from disk.`],
      [failed, 'bad', 'Source failing', `Cannot read from ${failed?.name}: ${failed?.error?.description}.`],
      [
        config.discard === 'new' && !config.sealed && fill >= NEARLY_FULL,
        fill >= 1 ? 'bad' : 'warn',
        fill >= 1 ? 'Full' : 'Nearly full',
        `At ${Math.floor(fill * 100)}% of its limit. A full stream rejects new messages.`,
      ],
      [silent.length, 'warn', 'No contact', `No messages or heartbeats arrive from ${some(silent)}.`],
      [offline.length, 'warn', 'Replica offline', `No contact with ${some(offline)}.`],
      [
        behind.length,
        'warn',
        'Replica behind',
        `${some(behind.map(({ name, lag = 0 }) => `${name} lacks ${count(lag)} entries`))}.`,
      ],
      [
        cluster?.desired,
        'info',
        'Moving',
        sentence(cluster?.desired?.status?.description || 'its replicas are being changed'),
      ],
    ],
  );
}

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
    { name: `${tier} File storage`.trim(), used: used.storage, limit: limits.max_storage, format: bytes },
    { name: `${tier} Memory storage`.trim(), used: used.memory, limit: limits.max_memory, format: bytes },
    { name: `${tier} Streams`.trim(), used: used.streams, limit: limits.max_streams, format: count },
  ]);
}

/**
 * Everything that is wrong in an account. An offline server is reported once, not for each of its streams.
 * @param {Account} account
 * @param {StreamList} streams
 * @param {ConsumerList} consumers
 * @param {History} history
 */
export function accountProblems(account, streams, consumers, history) {
  /** @type {Map<string, string[]>} */
  const offline = new Map();
  for (const { config, cluster } of streams.streams) {
    for (const peer of cluster?.replicas ?? []) {
      if (peer.offline) offline.set(peer.name, [...(offline.get(peer.name) ?? []), config.name]);
    }
  }
  return worstFirst([
    ...streams.unavailable.map(unavailableStream),
    ...[...offline].flatMap(([server, names]) =>
      evaluate(server, ['streams'], [[true, 'warn', 'Server offline', `One replica fewer for ${some(names)}.`]]),
    ),
    ...streams.streams.flatMap(streamProblems).filter(({ label }) => label !== 'Replica offline'),
    ...consumers.unavailable.map(unavailableConsumer),
    ...consumers.consumers
      .toSorted((a, b) => b.num_pending - a.num_pending)
      .flatMap((one) => consumerProblems(one, history)),
    ...quotas(account).flatMap(({ name, used, limit, format }) =>
      evaluate(
        name,
        ['streams'],
        [
          [
            limit > 0 && used >= limit * NEARLY_FULL,
            used >= limit ? 'bad' : 'warn',
            'Account limit',
            `${format(used)} of ${format(limit)} used.`,
          ],
        ],
      ),
    ),
  ]);
}
