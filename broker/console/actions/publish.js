// Publishes a message, or sends a request.

/** @import { Context } from '../app/page.js' */
/** @import { Message } from '../nats/protocol.js' */
/** @import { Values } from '../ui/dialog.js' */
import { headerFlags, natsCommand } from '../model/command.js';
import { toBytes } from '../nats/bytes.js';
import { parseHeader, statusOf } from '../nats/protocol.js';
import { h } from '../ui/dom.js';
import { field, input } from '../ui/widgets.js';
import { actionButton } from './button.js';

const REQUEST_TIMEOUT_MS = 10_000;

/** @typedef {{subject: string, response: Message, milliseconds: number}} Exchange */

/** @param {Values} value */
const headersOf = (value) =>
  value('headers')
    .split(/\r?\n/)
    .filter((line) => line.trim())
    .map(parseHeader);

/** @type {(name: string, value: Values) => string} */
const command = (name, value) =>
  natsCommand(name, [value('subject'), value('payload')], [...headerFlags(headersOf(value)), '--no-templates']);

const fields = () => [
  field('Subject', input('subject', { required: true })),
  field('Payload', h('textarea', { name: 'payload', rows: 5, spellcheck: 'false' })),
  field('Headers', h('textarea', { name: 'headers', rows: 2, spellcheck: 'false', placeholder: 'Name: value' })),
];

/** @param {Context} context */
export function publishButton(context) {
  return actionButton(
    context,
    { icon: 'send', label: 'Publish' },
    {
      title: 'Publish a message',
      verb: 'Publish',
      body: fields(),
      command: (value) => command('publish', value),
      run: async (value) => {
        await context.session.connection.publish(value('subject'), toBytes(value('payload')), headersOf(value));
        return `Published to ${value('subject')}.`;
      },
    },
  );
}

/**
 * @param {Context} context
 * @param {(exchange?: Exchange) => void} onResponse Called without one when a request starts.
 */
export function requestButton(context, onResponse) {
  return actionButton(
    context,
    { icon: 'replay', label: 'Request' },
    {
      title: 'Send a request',
      verb: 'Send',
      body: fields(),
      command: (value) => command('request', value),
      run: async (value) => {
        const [subject, start] = [value('subject'), performance.now()];
        const patience = (/** @type {Message[]} */ responses) => (responses.length === 0 ? REQUEST_TIMEOUT_MS : 0);
        onResponse();
        const [response] = await context.session.connection.request(
          subject,
          toBytes(value('payload')),
          headersOf(value),
          patience,
        );
        onResponse({ subject, response, milliseconds: performance.now() - start });
        return `Received ${response.status ? `the status ${statusOf(response)}` : 'a response'} from ${subject}.`;
      },
    },
  );
}
