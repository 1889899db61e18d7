// Actions on a stream and its messages.

/** @import { Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
import { apiSubject, checked } from '../api/jetstream.js';
import { natsCommand } from '../model/command.js';
import { plural } from '../model/format.js';
import { checkFilter } from '../nats/subjects.js';
import { h } from '../ui/dom.js';
import { download } from '../ui/toast.js';
import { button, field, input, mono } from '../ui/widgets.js';
import { actionButton } from './button.js';

/**
 * @param {Context} context
 * @param {Stream} stream
 */
export function purgeButton(context, { config: { name, deny_purge }, state }) {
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
          `The stream holds ${plural(state.messages, 'message')}. `,
          'Purged messages are gone for good, whether or not they were consumed.',
        ),
        field('Only this subject', input('filter', { placeholder: 'All subjects' })),
      ],
      command: (value) =>
        natsCommand('stream purge', [name], [value('filter') !== '' && `--subject=${value('filter')}`]),
      run: async (value) => {
        if (value('filter')) checkFilter(value('filter'));
        const { purged } = checked(await context.session.write(subject, { filter: value('filter') || undefined }));
        return `Purged ${plural(purged, 'message')} from ${name}.`;
      },
    },
  );
}

/**
 * @param {Context} context
 * @param {Stream} stream
 * @param {Stored} message
 */
export function deleteMessageButton(context, { config: { name, deny_delete } }, { seq, subject: stored }) {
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
        checked(await context.session.write(subject, { seq }));
        return `Deleted message ${seq}.`;
      },
    },
  );
}

/** A name that needs no quotes in a shell. @type {(origin: string, number: number) => string} */
export const payloadFile = (origin, number) => `${origin.replace(/[^\w-]/g, '_')}-${number}.bin`;

/** @type {(origin: string, number: number, data: Uint8Array) => import('../ui/dom.js').Child} */
export const downloadButton = (origin, number, data) =>
  button('download', 'Download', { onclick: () => download(payloadFile(origin, number), data) });
