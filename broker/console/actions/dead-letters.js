// Replays or discards all dead letters that match a filter.

/** @import { Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Progress } from '../ui/dialog.js' */
import { LANES, deadLetter, discard, newLane, replay } from '../api/dead-letters.js';
import { apiSubject } from '../api/jetstream.js';
import { readForward, reader } from '../api/messages.js';
import { contains } from '../api/search.js';
import { quote } from '../model/command.js';
import { count, plural } from '../model/format.js';
import { Failure } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { facts, mono, notice } from '../ui/widgets.js';
import { actionButton } from './button.js';

/** @typedef {{filter: string, text: string}} Selection A subject filter, and a text in the payload. */

/**
 * Dead letters that were stored after the view loaded are left alone.
 * @param {Context} context
 * @param {Stream} stream
 * @param {Selection & Progress & {verb: string}} job
 * @param {(letters: Stored[]) => Promise<string[]>} handle Resolves with the reason for each one that stays.
 */
async function forAll({ session }, { config, state }, { filter, text, verb, signal, report }, handle) {
  let [done, kept, reason] = [0, 0, ''];
  const summary = () => `${verb}ed ${plural(done, 'dead letter')}`;
  for (let first = 1; first <= state.last_seq && !signal.aborted;) {
    report(`${summary()}, at sequence ${count(first)} of ${count(state.last_seq)}.`);
    const page = await readForward(reader(session, config.name), { filter, first, last: state.last_seq }, LANES);
    const letters = page.messages.filter((message) => deadLetter(message) && contains(message, text));
    const reasons = await handle(letters);
    done += letters.length - reasons.length;
    kept += reasons.length;
    reason ||= reasons[0] ?? '';
    first = page.next ?? Infinity;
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
  const { filter, text } = selection;
  const offer = {
    subject: apiSubject('STREAM.MSG.DELETE', name),
    obstacle: deny_delete && 'The stream has deny_delete.',
  };
  const scope = facts([
    ['Subject', mono(filter)],
    ['Payload contains', text && mono(text)],
    ['Sequences', `All up to ${count(stream.state.last_seq)}`],
  ]);
  const operands = [name, `--subject=${filter}`, ...(text ? [`--contains=${text}`] : [])].map(quote).join(' ');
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
        command: () => `myelin dead-letters replay ${operands}`,
        run(_, progress) {
          const lane = newLane();
          return forAll(context, stream, { ...selection, ...progress, verb: 'Replay' }, (letters) =>
            replay(context.session, name, letters, lane),
          );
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
        command: () => `myelin dead-letters discard ${operands} --force`,
        run: (_, progress) =>
          forAll(context, stream, { ...selection, ...progress, verb: 'Discard' }, async (letters) => {
            await Promise.all(letters.map((letter) => discard(context.session, name, letter)));
            return [];
          }),
      },
    ),
  ];
}
