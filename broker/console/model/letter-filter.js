// The filter for dead letters: as the user enters it, and as the flags of `myelin dead-letters`.

/** @import { Change, Filter, TextField } from '../api/dead-letters.js' */
import { myelinCommand } from './command.js';
import { parseEnd, parsePosition } from './position.js';

/** Each field is also a parameter of the view's URL. @type {[field: TextField, label: string][]} */
export const TEXT_FIELDS = [
  ['exact_reason', 'Reason'],
  ['reason', 'Reason contains'],
  ['original_subject', 'Original subject'],
  ['contains', 'Payload contains'],
  ['subject', 'Dead-letter subject'],
  ['stream', 'Original stream'],
  ['consumer', 'Consumer'],
  ['key', 'Fairness key'],
];

/**
 * @param {(name: string) => string} value The text fields, and `from` and `to`: a sequence or a time.
 * @param {number} lastSeq
 * @param {number} now
 */
export function parseFilter(value, lastSeq, now) {
  /** @type {Filter} */
  const filter = {};
  for (const [field] of TEXT_FIELDS) if (value(field)) filter[field] = value(field);
  const from = value('from') ? parsePosition(value('from'), lastSeq, now) : undefined;
  const to = value('to') ? parseEnd(value('to'), lastSeq, now) : undefined;
  return { ...filter, since: from?.time, until: to?.time, start_seq: from?.seq, end_seq: to?.seq };
}

/** @type {Record<string, string>} */
const FLAGS = { stream: 'original-stream', key: 'fairness-key' };

/** @type {(change: Change, stream: string, filter: Filter) => string} */
export function lettersCommand(change, stream, filter) {
  const flags = Object.entries(filter)
    .filter(([, value]) => value !== undefined)
    .map(([field, value]) => `--${FLAGS[field] ?? field.replace('_', '-')}=${value}`);
  if (change !== 'replay') flags.push(change === 'discard' ? '--force' : '--republish');
  return myelinCommand(`dead-letters ${change === 'discard' ? change : 'replay'}`, [stream], flags);
}
