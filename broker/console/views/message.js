// One stored message, beside a list.

/** @import { Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
import { lettersButton } from '../actions/dead-letters.js';
import { deleteMessageButton, downloadButton } from '../actions/stream.js';
import { deadLetter } from '../api/dead-letters.js';
import { timestamp } from '../model/format.js';
import { h } from '../ui/dom.js';
import { numberParam } from '../ui/location.js';
import { messageBody } from '../ui/message.js';
import { empty, facts, link, mono } from '../ui/widgets.js';

/**
 * The message that the parameter `seq` names, for `split`.
 * @param {Context} context
 * @param {Stream} info
 * @param {Stored | undefined} message
 */
export function messagePanel(context, info, message) {
  const seq = message?.seq ?? numberParam('seq');
  const gone = empty(
    'search',
    'The stream does not have this message',
    'It was deleted, replayed, expired, or acknowledged in a work queue.',
  );
  return seq > 0 && { title: `Message ${seq}`, closes: ['seq'], body: message ? detail(context, info, message) : gone };
}

/**
 * @param {Context} context
 * @param {Stream} info
 * @param {Stored} message
 */
function detail(context, info, message) {
  const dead = deadLetter(message);
  const filter = { start_seq: message.seq, end_seq: message.seq };
  return [
    facts([
      ['Subject', mono(message.subject)],
      ['Stored', timestamp(message.time)],
      ['Dead letter', dead && (dead.reason || 'No reason given')],
      ['Deliveries', dead?.deliveries],
      ['Fairness key', dead?.key && mono(dead.key)],
      [
        'Consumer',
        dead?.consumer &&
          link(['streams', dead.stream, 'consumers', dead.consumer], `${dead.stream} › ${dead.consumer}`),
      ],
      [
        'Original',
        dead &&
          link(['streams', dead.stream, 'messages'], `${dead.subject}, message ${dead.seq}`, {
            seq: dead.seq,
            from: dead.seq,
          }),
      ],
    ]),
    h(
      'div.actions',
      {},
      dead && lettersButton(context, 'Replay', { change: 'replay', stream: info, filter }),
      downloadButton(info.config.name, message.seq, message.data),
      deleteMessageButton(context, info, message),
    ),
    messageBody(message),
  ];
}
