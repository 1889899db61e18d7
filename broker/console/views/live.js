// A subscription to one subject filter. A link can fill in the filter, but only the user subscribes.

/** @import { Exchange } from '../actions/publish.js' */
/** @import { Context, View } from '../app/page.js' */
/** @import { Captured } from '../model/capture.js' */
import { publishButton, requestButton } from '../actions/publish.js';
import { downloadButton } from '../actions/stream.js';
import { CAPTURE_MESSAGES_MAX, Capture } from '../model/capture.js';
import { natsCommand } from '../model/command.js';
import { bytes, clock, compact, count, plural, timestamp } from '../model/format.js';
import { preview } from '../model/payload.js';
import { toText } from '../nats/bytes.js';
import { describe } from '../nats/failure.js';
import { statusOf } from '../nats/protocol.js';
import { h, submitting } from '../ui/dom.js';
import { numberParam, param, setParams } from '../ui/location.js';
import { messageBody } from '../ui/message.js';
import { table } from '../ui/table.js';
import {
  card,
  commandLine,
  empty,
  facts,
  field,
  iconButton,
  input,
  isFound,
  mono,
  muted,
  notice,
  padded,
  searchBox,
} from '../ui/widgets.js';
import { opener, split } from './parts.js';

/** Redrawing for every message of a busy subject would freeze the tab. */
const REDRAW_MS = 200;

/** @typedef {{capture?: Capture, exchange?: Exchange, error?: string}} State */

/** @type {View<State>} */
export const live = {
  heading: () => ({ title: 'Live' }),
  updates: 'none',
  load: async (_, previous) => previous ?? {},
  close: ({ capture }) => capture?.stop(),

  actions: (state, context) => [
    publishButton(context),
    requestButton(context, (exchange) => (state.exchange = exchange)),
  ],

  render(state, context) {
    const { capture, exchange, error } = state;
    const selected = capture?.messages[numberParam('message') - 1];
    const onsubmit = submitting((value) =>
      capture?.isRunning ? capture.stop() : subscribe(state, value('subject').trim(), context),
    );
    const dismiss = () => {
      state.exchange = undefined;
      context.redraw();
    };
    return [
      h(
        'section.card',
        { 'aria-label': 'Subscription' },
        h(
          'form.toolbar',
          { onsubmit },
          field(
            'Subject filter',
            input('subject', {
              value: param('subject'),
              required: true,
              readonly: capture?.isRunning,
              placeholder: 'orders.>',
            }),
          ),
          h(
            'button.button',
            { class: !capture?.isRunning && 'primary' },
            capture?.isRunning ? 'Unsubscribe' : 'Subscribe',
          ),
        ),
        padded(
          error
            ? notice('bad', error)
            : notice(
                'info',
                'While you are subscribed, a request to these subjects that no service answers times out, ',
                'instead of failing at once with "no responders". ',
                `The subscription joins no queue group, and ends after ${count(CAPTURE_MESSAGES_MAX)} messages or 16 MiB.`,
              ),
        ),
      ),
      exchange && responseCard(exchange, dismiss),
      capture
        ? split(
            list(capture),
            selected && { title: `Message ${selected.number}`, closes: ['message'], body: detail(selected) },
          )
        : h(
            'div.card',
            {},
            empty(
              'live',
              'Watch messages as they are published',
              'Enter a subject. * matches one token, and > matches the rest.',
            ),
          ),
    ];
  },
};

/**
 * @param {State} state
 * @param {string} filter
 * @param {Context} context
 */
async function subscribe(state, filter, { session, redraw }) {
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  const flush = () => {
    timer = undefined;
    redraw();
  };
  const capture = new Capture(filter, () => (timer ??= setTimeout(flush, REDRAW_MS)));
  setParams({ subject: filter, message: undefined, offset: undefined });
  Object.assign(state, { capture, error: undefined });
  try {
    await capture.start(session.connection);
  } catch (error) {
    Object.assign(state, { capture: undefined, error: describe(error) });
  }
  redraw();
}

/** @type {(exchange: Exchange, dismiss: () => void) => import('../ui/dom.js').Child} */
const responseCard = ({ subject, response, milliseconds }, dismiss) =>
  card(
    'Response',
    [muted(`${compact(milliseconds)} ms`), iconButton('close', 'Close the response', dismiss)],
    padded(
      facts([
        ['Request', mono(subject)],
        ['Status', statusOf(response)],
      ]),
      messageBody(response),
    ),
  );

/** @param {Capture} capture */
function list({ messages, filter, isRunning, isAccepted, reason }) {
  const state = isRunning ? (isAccepted ? 'Subscribed' : 'Subscribing…') : reason || 'Unsubscribed';
  return card(
    plural(messages.length, 'message'),
    [h('span.state', { class: isRunning ? 'good' : 'plain' }, state), searchBox('Search')],
    table({
      label: 'messages',
      rows: messages.filter(({ subject, data }) => !param('q') || isFound(subject, toText(data))),
      order: 'Number',
      isSelected: ({ number }) => number === numberParam('message'),
      empty: empty(
        'live',
        isRunning ? 'Waiting for messages' : 'No messages arrived',
        commandLine(natsCommand('subscribe', [filter])),
      ),
      columns: [
        { title: 'Number', sort: ({ number }) => number, cell: ({ number }) => opener({ message: number }, number) },
        {
          title: 'Subject and payload',
          class: 'fill',
          sort: ({ subject }) => subject,
          cell: ({ subject, data }) => [mono(subject), h('small.mono', {}, preview(data))],
        },
        { title: 'Received', class: 'number minor', cell: ({ time }) => muted(clock(time)) },
        { title: 'Size', class: 'number minor', sort: ({ size }) => size, cell: ({ size }) => muted(bytes(size)) },
      ],
    }),
  );
}

/** @param {Captured} message */
function detail(message) {
  return [
    facts([
      ['Subject', mono(message.subject)],
      ['Status', statusOf(message)],
      ['Reply to', message.reply && mono(message.reply)],
      ['Received', timestamp(message.time)],
    ]),
    h('div.actions', {}, downloadButton('live', message.number, message.data)),
    messageBody(message),
  ];
}
