// Actions on a consumer.

/** @import { Consumer, Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Progress } from '../ui/dialog.js' */
import { apiSubject, checkSameStream, checked, consumerInfo, streamInfoIfPermitted } from '../api/jetstream.js';
import { allJobs, findJob, orReason } from '../api/jobs.js';
import { readAll, reader } from '../api/messages.js';
import { filtersOf } from '../api/ordering.js';
import { natsCommand } from '../model/command.js';
import { count, plural, timestamp } from '../model/format.js';
import { POSITION_EXAMPLES, parsePosition, unixTimeHint } from '../model/position.js';
import { toBytes } from '../nats/bytes.js';
import { Failure } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { field, input, notice, select } from '../ui/widgets.js';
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
 * @param {string} stream
 * @param {string} start A sequence or a time.
 */
async function sequenceOf({ session }, stream, start) {
  // `checkStart` compares a sequence with the stream's end.
  const { seq, time } = parsePosition(start, Infinity);
  if (seq === 0) throw new Failure('invalid', 'Sequences start at 1.');
  if (time === undefined) return seq;
  const first = await reader(session, stream)({ start_time: time });
  if (!first)
    throw new Failure('invalid', `${stream} has no message since ${timestamp(time)}. To skip all, enter a sequence.`);
  return first.seq;
}

/** Refuses a start that would skip messages that do not exist yet. @type {(stream: Stream, seq: number) => void} */
function checkStart({ config, state }, seq) {
  const end = state.last_seq + 1;
  if (seq <= end) return;
  const hint = unixTimeHint(seq);
  throw new Failure('invalid', `${config.name} ends before sequence ${count(seq)}.${hint} To skip all, enter ${end}.`);
}

/** The server refuses a start before the one that the consumer was created with. @type {(context: Context, consumer: Consumer, seq: number) => Promise<void>} */
async function checkPolicy({ session }, { stream_name: stream, config }, seq) {
  const { deliver_policy: policy, opt_start_seq: first = 0, opt_start_time: start_time } = config;
  const refusal = (/** @type {string} */ rule) => new Failure('invalid', `With the deliver policy ${policy}, ${rule}`);
  if (policy !== 'all' && !policy.startsWith('by_start'))
    throw refusal('a consumer can only start again after its ack floor. Leave the field empty, or create it again.');
  if (seq < first) throw refusal(`this consumer cannot start before sequence ${count(first)}.`);
  if (!start_time || !session.mayPublish(apiSubject('STREAM.MSG.GET', stream))) return;
  const message = await reader(session, stream)({ seq, next_by_subj: '>' });
  if (message && Date.parse(message.time) < Date.parse(start_time))
    throw refusal(`this consumer cannot start before ${timestamp(start_time)}.`);
}

/**
 * The unfinished jobs before a sequence. Replayed jobs outlast a reset.
 * @type {(context: Context, consumer: Consumer, seq: number, progress: Progress) => Promise<number>}
 */
async function countJobs({ session }, { stream_name: stream, name }, seq, { signal, report }) {
  let skipped = 0;
  for await (const jobs of allJobs(session, { stream, consumer: name }, { end_seq: seq - 1 }, signal))
    report(`Counting: ${count((skipped += jobs.filter(({ replayed }) => !replayed).length))} so far.`);
  return skipped;
}

/**
 * Says how many messages a consumer skips if it starts at a sequence.
 * @param {Context} context
 * @param {Consumer} consumer
 * @param {Stream | undefined} stream Its state, if the user may read it.
 * @param {number} seq
 * @param {Progress} progress
 */
async function describeSkipped(context, consumer, stream, seq, progress) {
  const [{ session }, { signal, report }] = [context, progress];
  const { stream_name, num_pending, num_ack_pending, dead_letters } = consumer;
  const unfinished = Math.max(0, num_pending + num_ack_pending - (dead_letters?.replaying ?? 0));
  const [first, end] = [consumer.ack_floor.stream_seq + 1, (stream?.state.last_seq ?? Infinity) + 1];
  if (seq <= first) return 'Skips no message.';
  if (seq === end) return `Skips ${plural(unfinished, 'message')}.`;
  // Only explicit acks finish messages above the ack floor.
  const isExplicit = consumer.config.ack_policy === 'explicit';
  const jobs = isExplicit && (await orReason(countJobs(context, consumer, seq, progress)));
  if (typeof jobs === 'number') return `Skips ${plural(jobs, 'message')}.`;
  if (!stream || !session.mayPublish(apiSubject('STREAM.MSG.GET', stream_name)))
    return `Skips up to ${plural(unfinished, 'message')}. This user may not read the stream to count them.`;
  let skipped = 0;
  for (const filter of filtersOf(consumer)) {
    for await (const _ of readAll(reader(session, stream_name), { filter, first, last: seq - 1 }, signal))
      report(`Counting: ${count(++skipped)} so far.`);
  }
  return `Skips ${isExplicit ? 'up to ' : ''}${plural(Math.min(skipped, unfinished), 'message')}.`;
}

/**
 * @param {Context} context
 * @param {Consumer} consumer
 * @param {string | undefined} retention Of the stream, if the user may read it.
 */
export function resetButton(context, consumer, retention) {
  const { session } = context;
  const { stream_name: stream, name, ack_floor: floor } = consumer;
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
          'An earlier start repeats messages, and a later one skips them.',
        ),
        retention === 'limits'
          ? h('p', {}, 'No message is deleted.')
          : notice(
              'warn',
              retention === 'workqueue'
                ? 'Skipped jobs stay in the work queue, and no worker receives them.'
                : 'An interest stream deletes the skipped messages for good, unless another consumer needs them.',
            ),
        field(
          'Start at stream sequence or time',
          input('start', { placeholder: POSITION_EXAMPLES }),
          `Leave it empty to start after the ack floor, which is ${count(floor.stream_seq)}.`,
        ),
      ],
      async plan(value, progress) {
        const seq = value('start').trim() ? await sequenceOf(context, stream, value('start')) : undefined;
        const info = await streamInfoIfPermitted(session, stream);
        const now = await consumerInfo(session, stream, name);
        if (info) checkStart(info, seq ?? now.ack_floor.stream_seq + 1);
        if (seq) await checkPolicy(context, now, seq);
        const replaying = now.dead_letters?.replaying;
        const sentences = [
          seq ? `Starts at sequence ${count(seq)}.` : 'Skips no message.',
          seq && retention !== 'limits' && (await describeSkipped(context, now, info, seq, progress)),
          seq && !info && 'The console cannot check that the stream has this sequence.',
          replaying && `Delivers ${plural(replaying, 'replayed job')} again.`,
        ];
        return {
          summary: sentences.filter(Boolean).join(' '),
          command: natsCommand('consumer reset', [stream, name], [seq !== undefined && `--sequence=${seq}`]),
          async run() {
            if (info) await checkSameStream(session, info);
            const { reset_seq } = checked(await session.write(subject, seq ? { seq } : undefined));
            return `Reset ${name} to sequence ${count(reset_seq)}.`;
          },
        };
      },
    },
  );
}

/**
 * Terminates a message in flight, as its worker could.
 * @param {Context} context
 * @param {Consumer} consumer
 * @param {string | undefined} retention
 * @param {number} seq
 */
export function giveUpButton(context, { stream_name: stream, name, config, delivered }, retention, seq) {
  const subject = `$JS.ACK.${stream}.${name}.1.${seq}.${delivered.consumer_seq}.0.0`;
  const ack = '+TERM given up in the console';
  const dead = config.dead_letter_subject;
  const isLost = !dead && retention !== 'limits';
  const givenUp = async () => {
    const { dead_letters: letters, health } = await consumerInfo(context.session, stream, name);
    return (letters?.stored ?? 0) + (letters?.pending ?? 0) + (health?.terminated?.count ?? 0);
  };
  return actionButton(
    context,
    { icon: 'close', label: 'Give up', subject },
    {
      title: `Give up on message ${seq}`,
      verb: 'Give up',
      name: isLost ? name : undefined,
      body: [
        h('p', {}, `${name} does not deliver it again, and continues with the next message of its key.`),
        isLost
          ? notice(
              'warn',
              'There is no dead-letter subject, so it is deleted for good unless another consumer needs it.',
            )
          : h('p', {}, dead ? `It becomes a dead letter on ${dead}, which you can replay.` : `It stays in ${stream}.`),
      ],
      command: () => natsCommand('request', [subject, ack]),
      run: async () => {
        // The server also confirms the termination of a finished message. The counts stand in for a lookup that is
        // not available, but they rise for other messages too.
        const job = await findJob(context.session, { stream, consumer: name }, { seq }).catch(() => undefined);
        if (typeof job === 'string') return `Message ${seq} had already finished.`;
        const before = await givenUp();
        await context.session.write(subject, toBytes(ack));
        return (await givenUp()) > before ? `Gave up on message ${seq}.` : `Message ${seq} had already finished.`;
      },
    },
  );
}
