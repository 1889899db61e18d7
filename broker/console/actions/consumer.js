// Actions on a consumer.

/** @import { Consumer } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
import { apiSubject, checked } from '../api/jetstream.js';
import { natsCommand } from '../model/command.js';
import { count, timestamp } from '../model/format.js';
import { h } from '../ui/dom.js';
import { field, input, select } from '../ui/widgets.js';
import { actionButton } from './button.js';

/** @type {[minutes: string, label: string][]} */
const PAUSES = [
  ['5', '5 minutes'],
  ['60', '1 hour'],
  ['480', '8 hours'],
  ['1440', '1 day'],
  ['10080', '1 week'],
];

/**
 * Pause, or resume if the consumer is paused.
 * @param {Context} context
 * @param {Consumer} consumer
 */
export function pauseButton(context, { stream_name: stream, name, paused }) {
  const subject = apiSubject('CONSUMER.PAUSE', stream, name);
  if (paused) {
    return actionButton(
      context,
      { icon: 'play', label: 'Resume', subject, isPrimary: true },
      {
        title: `Resume ${name}`,
        verb: 'Resume',
        body: h('p', {}, 'The consumer delivers messages again at once.'),
        command: () => natsCommand('consumer resume', [stream, name]),
        run: async () => {
          checked(await context.session.write(subject, {}));
          return `Resumed ${name}.`;
        },
      },
    );
  }
  return actionButton(
    context,
    { icon: 'pause', label: 'Pause', subject },
    {
      title: `Pause ${name}`,
      verb: 'Pause',
      body: [
        h('p', {}, 'The consumer stops delivering. Its stream keeps accepting messages.'),
        field('Resume after', select('minutes', PAUSES, '60')),
      ],
      command: (value) => natsCommand('consumer pause', [stream, name, `${value('minutes')}m`]),
      run: async (value) => {
        const until = new Date(Date.now() + Number(value('minutes')) * 60_000).toISOString();
        checked(await context.session.write(subject, { pause_until: until }));
        return `Paused ${name} until ${timestamp(until)}.`;
      },
    },
  );
}

/**
 * @param {Context} context
 * @param {Consumer} consumer
 */
export function resetButton(context, { stream_name: stream, name, ack_floor: floor }) {
  const subject = apiSubject('CONSUMER.RESET', stream, name);
  return actionButton(
    context,
    { icon: 'replay', label: 'Reset', subject },
    {
      title: `Reset ${name}`,
      verb: 'Reset',
      name,
      body: [
        h(
          'p',
          {},
          'The consumer forgets its deliveries and starts again. ',
          'An earlier sequence repeats messages, and a later one skips them.',
        ),
        field(
          'Start at stream sequence',
          input('seq', { inputmode: 'numeric', pattern: '[1-9][0-9]{0,14}' }),
          `Leave it empty to start after the ack floor, which is ${count(floor.stream_seq)}.`,
        ),
      ],
      command: (value) =>
        natsCommand('consumer reset', [stream, name], [value('seq') !== '' && `--sequence=${value('seq')}`]),
      run: async (value) => {
        const { reset_seq: seq } = checked(
          await context.session.write(subject, value('seq') ? { seq: Number(value('seq')) } : undefined),
        );
        return `Reset ${name} to sequence ${count(seq)}.`;
      },
    },
  );
}
