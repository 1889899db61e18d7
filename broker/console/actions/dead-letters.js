// Replays or discards all dead letters that match a filter.

/** @import { Range, Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Plan, Progress } from '../ui/dialog.js' */
import { LANES, deadLetter, discard, newLane, replay } from '../api/dead-letters.js';
import { apiSubject } from '../api/jetstream.js';
import { readAll, reader } from '../api/messages.js';
import { contains } from '../api/search.js';
import { quote } from '../model/command.js';
import { count, plural } from '../model/format.js';
import { Failure } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { facts, mono, notice } from '../ui/widgets.js';
import { actionButton } from './button.js';

/** The dead letters of one confirmation. */
const LETTERS_MAX = 100_000;

/**
 * @typedef {Range & {text: string}} Selection The list's filters: subject, sequences, and a text in the payload.
 * @typedef {Pick<Stored, 'seq' | 'time'>} Identity A stream that was created again reuses sequences, but not times.
 *
 * @typedef {object} Job
 * @property {string} verb
 * @property {string | false} command
 * @property {(letters: Stored[]) => Promise<string[]>} handle Resolves with the reason for each one that stays.
 */

/**
 * Finds the selected dead letters. The plan handles these and no others.
 * @type {(context: Context, name: string, selection: Selection, job: Job, progress: Progress) => Promise<Plan>}
 */
async function planFor(context, name, selection, job, { signal, report }) {
  /** @type {Identity[]} */
  const found = [];
  for await (const message of readAll(reader(context.session, name), selection, signal)) {
    if (deadLetter(message) && contains(message, selection.text)) found.push({ seq: message.seq, time: message.time });
    if (found.length === LETTERS_MAX) break;
    report(`Counting: ${count(found.length)} so far, at sequence ${count(message.seq)} of ${count(selection.last)}.`);
  }
  const isCut = found.length === LETTERS_MAX;
  return {
    summary: `${job.verb}s ${plural(found.length, 'dead letter')}.${isCut ? ' Repeat this for any later ones.' : ''}`,
    command: !isCut && job.command,
    run: found.length > 0 && ((progress) => forAll(context, name, found, job, progress)),
  };
}

/** @type {(context: Context, name: string, found: Identity[], job: Job, progress: Progress) => Promise<string>} */
async function forAll({ session }, name, found, { verb, handle }, { signal, report }) {
  const get = reader(session, name);
  const reread = async (/** @type {Identity} */ { seq, time }) => {
    const message = await get({ seq });
    return message?.time === time ? [message] : [];
  };
  let [done, kept, reason] = [0, 0, ''];
  const summary = () => `${verb}ed ${plural(done, 'dead letter')}`;
  for (let at = 0; at < found.length && !signal.aborted; at += LANES) {
    report(`${summary()} of ${count(found.length)}.`);
    const letters = (await Promise.all(found.slice(at, at + LANES).map(reread))).flat();
    const reasons = await handle(letters);
    done += letters.length - reasons.length;
    kept += reasons.length;
    reason ||= reasons[0] ?? '';
  }
  if (kept > 0) throw new Failure('api', `${summary()}, and kept ${count(kept)}: ${reason}.`);
  return `${summary()}${signal.aborted ? ', and stopped' : ''}.`;
}

/**
 * @param {Context} context
 * @param {Stream} stream
 * @param {Selection} selection
 */
export function deadLetterButtons(context, stream, selection) {
  const { name, deny_delete } = stream.config;
  const { filter, text, first, last } = selection;
  const offer = {
    subject: apiSubject('STREAM.MSG.DELETE', name),
    obstacle: deny_delete && 'The stream has deny_delete.',
  };
  const scope = facts([
    ['Subject', mono(filter)],
    ['Payload contains', text && mono(text)],
    ['Sequences', `${count(first)} to ${count(last)}`],
  ]);
  const operands = [name, `--subject=${filter}`, ...(text ? [`--contains=${text}`] : [])].map(quote).join(' ');
  // The command has no flag for sequences, so it would cover more than a part of the stream.
  const isWhole = first <= stream.state.first_seq && last >= stream.state.last_seq;
  return [
    actionButton(
      context,
      { ...offer, icon: 'replay', label: 'Replay all' },
      {
        title: `Replay the dead letters of ${name}`,
        verb: 'Replay',
        body: [
          h(
            'p',
            {},
            `Publishes each one to its original subject, and then deletes it from ${name}. You can cancel and repeat this: none is stored twice.`,
          ),
          scope,
          notice('warn', 'Every consumer and subscriber of those subjects receives the messages.'),
        ],
        plan(_, progress) {
          const lane = newLane();
          const handle = (/** @type {Stored[]} */ letters) => replay(context.session, name, letters, lane);
          const command = isWhole && `myelin dead-letters replay ${operands}`;
          return planFor(context, name, selection, { verb: 'Replay', command, handle }, progress);
        },
      },
    ),
    actionButton(
      context,
      { ...offer, icon: 'remove', label: 'Discard all' },
      {
        title: `Discard the dead letters of ${name}`,
        verb: 'Discard',
        name,
        body: [h('p', {}, 'These dead letters are deleted for good. A work queue has no other copy of them.'), scope],
        plan(_, progress) {
          const handle = async (/** @type {Stored[]} */ letters) => {
            await Promise.all(letters.map((letter) => discard(context.session, name, letter)));
            return [];
          };
          const command = isWhole && `myelin dead-letters discard ${operands} --force`;
          return planFor(context, name, selection, { verb: 'Discard', command, handle }, progress);
        },
      },
    ),
  ];
}
