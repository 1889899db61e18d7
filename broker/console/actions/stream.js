// Actions on a stream and its messages.

/** @import { Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
import { apiSubject, checkSameStream, checked, streamInfo } from '../api/jetstream.js';
import { reader } from '../api/messages.js';
import { natsCommand } from '../model/command.js';
import { count, plural } from '../model/format.js';
import { Failure } from '../nats/failure.js';
import { checkFilter } from '../nats/subjects.js';
import { h } from '../ui/dom.js';
import { download } from '../ui/toast.js';
import { button, field, input, mono } from '../ui/widgets.js';
import { actionButton } from './button.js';

/**
 * The stream's state, and how many of its messages match the filter.
 * @type {(context: Context, name: string, filter: string, signal: AbortSignal) => Promise<[Stream, number]>}
 */
async function countMatches({ session }, name, filter, signal) {
  if (filter) checkFilter(filter);
  const stream = await streamInfo(session, name, filter ? { subjects_filter: filter } : undefined);
  if (!filter) return [stream, stream.state.messages];
  let [page, offset, messages] = [stream, 0, 0];
  for (;;) {
    const counts = Object.values(page.state.subjects ?? {});
    messages = counts.reduce((sum, own) => sum + own, messages);
    offset += counts.length;
    if (counts.length === 0 || offset >= (page.total ?? 0)) return [stream, messages];
    signal.throwIfAborted();
    page = await streamInfo(session, name, { subjects_filter: filter, offset });
  }
}

/**
 * @param {Context} context
 * @param {Stream} stream
 */
export function purgeButton(context, { config: { name, deny_purge } }) {
  const subject = apiSubject('STREAM.PURGE', name);
  return actionButton(
    context,
    { icon: 'remove', label: 'Purge', subject, obstacle: deny_purge && 'The stream has deny_purge.' },
    {
      title: `Purge ${name}`,
      verb: 'Purge',
      name,
      body: [
        h(
          'p',
          {},
          'Purged messages are gone for good, whether or not they were consumed. Their replayed jobs go too, unless the purge keeps newer messages.',
        ),
        field('Only this subject', input('filter', { placeholder: 'All subjects' })),
      ],
      async plan(value, { signal }) {
        const filter = value('filter').trim();
        const [stream, messages] = await countMatches(context, name, filter, signal);
        // Messages that arrive after the count stay.
        const seq = stream.state.last_seq + 1;
        const run = async () => {
          await checkSameStream(context.session, stream);
          const { purged } = checked(await context.session.write(subject, { filter: filter || undefined, seq }));
          return `Purged ${plural(purged, 'message')} from ${name}.`;
        };
        return {
          summary: `Purges ${plural(messages, 'message')}. Those after sequence ${count(seq - 1)} stay.`,
          command: natsCommand('stream purge', [name], [filter !== '' && `--subject=${filter}`, `--seq=${seq}`]),
          run: messages > 0 && run,
        };
      },
    },
  );
}

/**
 * @param {Context} context
 * @param {Stream} stream
 * @param {Stored} message
 */
export function deleteMessageButton(context, { config: { name, deny_delete } }, { seq, time, subject: stored }) {
  const subject = apiSubject('STREAM.MSG.DELETE', name);
  return actionButton(
    context,
    { icon: 'remove', label: 'Delete', subject, obstacle: deny_delete && 'The stream has deny_delete.' },
    {
      title: `Delete message ${seq} of ${name}`,
      verb: 'Delete',
      name,
      body: h('p', {}, 'The message on ', mono(stored), ' is erased for good. No consumer will receive it again.'),
      command: () => natsCommand('stream rmm', [name, String(seq)]),
      run: async () => {
        // A stream that was created again reuses sequences, but not times.
        if ((await reader(context.session, name)({ seq }))?.time !== time)
          throw new Failure('missing', `${name} no longer has this message, so nothing was deleted.`);
        checked(await context.session.write(subject, { seq }));
        return `Deleted message ${seq}.`;
      },
    },
  );
}

/** A name that needs no quotes in a shell. @type {(origin: string, number: number) => string} */
const payloadFile = (origin, number) => `${origin.replace(/[^\w-]/g, '_')}-${number}.bin`;

/** @type {(origin: string, number: number, data: Uint8Array) => import('../ui/dom.js').Child} */
export const downloadButton = (origin, number, data) =>
  button('download', 'Download', { onclick: () => download(payloadFile(origin, number), data) });
