// Moves dead letters back into their streams, with the ids and rules of `myelin dead-letters`.
// Any publisher can write their headers, so none of them is trusted.

/** @import { Headers } from '../nats/protocol.js' */
/** @import { Session } from '../nats/session.js' */
/** @import { Stored } from './messages.js' */
/** @import { Consumer, Stream } from './types.js' */
import { Failure, isFailure } from '../nats/failure.js';
import { header } from '../nats/protocol.js';
import { isPublishAck } from '../nats/session.js';
import { hasWildcard, matches } from '../nats/subjects.js';
import { apiSubject, checked, consumerInfo, streamInfo } from './jetstream.js';
import { reader } from './messages.js';
import { filtersOf } from './ordering.js';

/** Dead letters in flight. */
export const LANES = 16;
/** The least that a finished message frees when a limit removes it. */
const MESSAGE_BYTES_MIN = 16;
const LANE_HEADER = 'Myelin-Replay-Lane';

/** @typedef {[Stream, Consumer]} Target */

/**
 * The origin of a dead letter, or `undefined` for another message.
 * @param {Stored} message
 */
export function deadLetter(message) {
  const part = (/** @type {string} */ name) => header(message, `Nats-Dead-Letter-${name}`) ?? '';
  if (!part('Subject')) return undefined;
  const reason =
    part('Reason') === 'max_deliver' ? `Not acknowledged after ${part('Deliveries')} deliveries` : 'Terminated';
  const remark = part('Term-Reason');
  return {
    subject: part('Subject'),
    stream: part('Stream'),
    consumer: part('Consumer'),
    seq: part('Sequence'),
    reason: remark ? `${reason}: ${remark}` : reason,
  };
}

/** A stream remembers the last id of each lane, so a lane is reused only once its dead letter is deleted. */
export const newLane = () => Math.floor(Math.random() * 2 ** 32);

/**
 * Leaves out `Nats-` headers, which instruct the server, for example to purge a subject.
 * @type {(stream: string, message: Stored, lane: number) => Headers}
 */
export const replayHeaders = (stream, { headers, seq, time }, lane) => [
  ...headers.filter(([name]) => !/^nats-/i.test(name) && name !== LANE_HEADER),
  ['Nats-Msg-Id', `replay:${stream}:${seq}:${time}`],
  [LANE_HEADER, String(lane)],
];

/** @type {(session: Session, stream: string, message: Stored) => Promise<void>} */
export async function discard(session, stream, { seq }) {
  const response = await session.write(apiSubject('STREAM.MSG.DELETE', stream), { seq, no_erase: true });
  // Another replay may have deleted it.
  if (response.error && (await reader(session, stream)({ seq }))) checked(response);
}

/** @type {(session: Session, stream: string, consumer: string) => Promise<Target | undefined>} */
async function findTarget(session, stream, consumer) {
  try {
    return await Promise.all([streamInfo(session, stream), consumerInfo(session, stream, consumer)]);
  } catch (error) {
    if (isFailure(error, 'missing', 'invalid')) return undefined;
    throw error;
  }
}

/** Why a dead letter has to stay. @type {(target: Target, subject: string) => string | undefined} */
function obstacle([{ config }, consumer], subject) {
  const covers = (/** @type {string} */ filter) => matches(filter, subject);
  if (/^\$|\s/.test(subject) || hasWildcard(subject)) return 'the subject is reserved or invalid';
  if (!config.subjects?.some(covers) || config.subject_transform)
    return 'the stream would not store it under its subject';
  if (!filtersOf(consumer).some(covers)) return "the consumer's filter no longer matches";
  if (config.allow_msg_counter || (config.max_msgs_per_subject > 0 && !config.discard_new_per_subject))
    return 'it could overwrite a newer value of its subject';
  return config.no_ack ? 'the stream sends no acks' : undefined;
}

/** Whether the stream can take these and remove no unfinished message. @type {(target: Target, added: Stored[]) => boolean} */
function hasRoom([{ config, state }, { num_pending, num_ack_pending, ack_floor }], added) {
  const behind = num_pending + num_ack_pending > 0 ? state.last_seq - ack_floor.stream_seq : 0;
  const kept = config.retention === 'limits' ? Math.min(behind, state.messages) : state.messages;
  const bytes = added.reduce(
    (total, { size }) => total + size,
    kept && state.bytes - (state.messages - kept) * MESSAGE_BYTES_MIN,
  );
  const fits = (/** @type {number} */ used, /** @type {number} */ limit) => limit <= 0 || used <= limit;
  return config.discard === 'new' || (fits(kept + added.length, config.max_msgs) && fits(bytes, config.max_bytes));
}

/**
 * Replays and deletes up to `LANES` dead letters. Resolves with the reason for each one that stays.
 * @type {(session: Session, from: string, letters: Stored[], firstLane: number) => Promise<string[]>}
 */
export async function replay(session, from, letters, firstLane) {
  /** @type {Map<string, Target | undefined>} */
  const targets = new Map();
  /** @type {(Stored & {stream: string})[]} */
  const admitted = [];
  /** @type {string[]} */
  const kept = [];
  let full = '';
  for (const letter of letters) {
    const { stream = '', consumer = '', subject = '' } = deadLetter(letter) ?? {};
    const key = `${stream} ${consumer}`;
    if (!targets.has(key)) targets.set(key, await findTarget(session, stream, consumer));
    const target = targets.get(key);
    const reason = target && obstacle(target, subject);
    if (!target || reason) kept.push(reason ?? 'the consumer no longer exists');
    else if (hasRoom(target, [...admitted.filter((own) => own.stream === stream), letter]))
      admitted.push({ ...letter, stream, subject });
    else full = stream;
    if (full) break;
  }
  await Promise.all(
    admitted.map(async (letter, index) => {
      const headers = replayHeaders(from, letter, firstLane + index);
      const ack = await session.write(letter.subject, letter.data, headers, isPublishAck).catch((error) => {
        if (!isFailure(error, 'invalid')) throw error;
        return { error: { code: 400, description: 'it exceeds max_payload, or has an invalid header' } };
      });
      // Such a refusal concerns only this message.
      if (ack.error?.code === 400 || ack.error?.description?.includes('per subject'))
        return void kept.push(ack.error.description);
      checked(ack);
      await discard(session, from, letter);
    }),
  );
  if (full)
    throw new Failure(
      'api',
      `The limits of ${full} would remove unfinished messages. Let its workers catch up, and replay again.`,
    );
  return kept;
}
