// Publishes a dead letter again. Any publisher can write its headers, so none of them is trusted.

/** @import { Stored } from '../api/messages.js' */
/** @import { Context } from '../app/page.js' */
import { discard, newLane, replayHeaders } from '../api/dead-letters.js';
import { apiSubject, checked, streamInfo, streamOf } from '../api/jetstream.js';
import { headerFlags, natsCommand } from '../model/command.js';
import { Failure, describe } from '../nats/failure.js';
import { isPublishAck } from '../nats/session.js';
import { checkLiteral, matches } from '../nats/subjects.js';
import { h } from '../ui/dom.js';
import { field, input, notice } from '../ui/widgets.js';
import { actionButton } from './button.js';
import { payloadFile } from './stream.js';

const SERVER_SUBJECT = /^\$(JS|SYS)\./;
const BUCKET_SUBJECT = /^\$(KV|O)\./;

/**
 * Refuses a subject that takes no replay. Resolves with the transform that its stream would apply.
 * @param {Context} context
 * @param {string} subject
 */
async function checkTarget({ session }, subject) {
  checkLiteral(subject);
  if (SERVER_SUBJECT.test(subject))
    throw new Failure('invalid', `${subject} is a request to the server, not a subject of a stream.`);
  if (BUCKET_SUBJECT.test(subject))
    throw new Failure(
      'invalid',
      `${subject} belongs to a bucket, and a replay would overwrite its current value. Nothing was sent.`,
    );
  const name = await streamOf(session, subject);
  if (!name)
    throw new Failure(
      'invalid',
      `No stream stores ${subject}, so nothing was sent. Enter the subject that the publisher used.`,
    );
  if (!session.mayPublish(apiSubject('STREAM.INFO', name))) return undefined;
  const { allow_msg_counter, subject_transform } = (await streamInfo(session, name)).config;
  if (allow_msg_counter)
    throw new Failure(
      'invalid',
      `${name} holds counters, and a replay would count the increment twice. Nothing was sent.`,
    );
  return matches(subject_transform?.src || '>', subject) ? subject_transform : undefined;
}

/**
 * @param {Context} context
 * @param {string} stream
 * @param {Stored} message
 * @param {string} original The subject in its header.
 */
export function replayButton(context, stream, message, original) {
  const headers = replayHeaders(stream, message, newLane());
  const flags = ['--jetstream', ...headerFlags(headers), '--no-templates', '--force-stdin'];
  let hasWarned = false;
  return actionButton(
    context,
    { icon: 'replay', label: 'Replay', subject: original, isPrimary: true },
    {
      title: `Replay dead letter ${message.seq}`,
      verb: 'Replay',
      body: [
        h('p', {}, `Publishes the payload as a new message, once, and then deletes the dead letter from ${stream}.`),
        field(
          'Target subject',
          input('subject', { value: original, required: true }),
          'It comes from a header of the message. Check it.',
        ),
        notice(
          'warn',
          'Every consumer and subscriber of this subject receives the message, not only the one that gave up on it.',
        ),
      ],
      command: (value) => `${natsCommand('publish', [value('subject')], flags)} < ${payloadFile(stream, message.seq)}`,
      run: async (value) => {
        const subject = value('subject');
        const transform = await checkTarget(context, subject);
        // The header has the stored subject, and a transform cannot be reversed in general.
        if (transform && subject === original && !hasWarned) {
          hasWarned = true;
          throw new Failure(
            'invalid',
            `Nothing was sent: the stream would transform this subject again, to ${transform.dest}. ` +
              'Enter the subject that the publisher used, or click Replay again to send it anyway.',
          );
        }
        const ack = checked(await context.session.write(subject, message.data, headers, isPublishAck));
        const rest = await discard(context.session, stream, message).then(
          () => '',
          (error) => ` The dead letter stays. ${describe(error)}`,
        );
        return `${ack.duplicate ? 'Already replayed' : 'Replayed'} to ${ack.stream} as message ${ack.seq}.${rest}`;
      },
    },
  );
}
