// Replays, republishes or discards the dead letters that match a filter.

/** @import { Change, Filter } from '../api/dead-letters.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Outcome, Plan, Progress } from '../ui/dialog.js' */
/** @import { Child } from '../ui/dom.js' */
import { letterPages } from '../api/dead-letters.js';
import { apiSubject, checkSameStream, streamInfo } from '../api/jetstream.js';
import { count, plural, sentence, timestamp } from '../model/format.js';
import { TEXT_FIELDS, lettersCommand } from '../model/letter-filter.js';
import { Reasons, consumersOf } from '../model/reasons.js';
import { Failure, describe } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { facts, mono, muted, notice } from '../ui/widgets.js';
import { actionButton } from './button.js';

const WORDING = {
  replay: {
    verb: 'Replay',
    does: 'Replays',
    effect: h(
      'p',
      {},
      'Each job returns only to the consumer that gave it up, and its dead letter is deleted. You can cancel and repeat this.',
    ),
  },
  republish: {
    verb: 'Republish',
    does: 'Republishes',
    effect: notice(
      'warn',
      'Each job is stored in its stream again, with a new message id. Every consumer of its subject receives it, including those that have processed it.',
    ),
  },
  discard: {
    verb: 'Discard',
    does: 'Discards',
    effect: h('p', {}, 'These dead letters are deleted for good. A work queue has no other copy of them.'),
  },
};

/** @typedef {{change: Change, stream: Stream, filter: Filter}} Job */

/**
 * The filter, without letters stored after the stream's info was read. A stream that is created again during a long
 * run reuses the counted sequences, but not their times.
 * @type {(filter: Filter, stream: Stream) => Filter}
 */
function asOf(filter, { ts, state }) {
  const end = Math.max(Date.parse(ts), Date.parse(state.last_ts)) + 1;
  return filter.until && Date.parse(filter.until) < end ? filter : { ...filter, until: new Date(end).toISOString() };
}

/** @type {(context: Context, job: Job, progress: Progress) => Promise<Plan>} */
async function plan(context, { change, stream: { config }, filter: wanted }, { signal, report }) {
  const stream = await streamInfo(context.session, config.name);
  // Letters that arrive after the count stay.
  const filter = { ...wanted, end_seq: Math.min(wanted.end_seq ?? Infinity, stream.state.last_seq) };
  let total = 0;
  for await (const page of letterPages(context.session, config.name, 'count', asOf(filter, stream), signal)) {
    total += page.count;
    report(`Counting: ${count(total)} so far, at sequence ${count(page.next_seq - 1)} of ${count(page.end_seq)}.`);
  }
  return {
    summary: `${WORDING[change].does} ${plural(total, 'dead letter')}.`,
    command: lettersCommand(change, config.name, filter),
    run: total > 0 && ((progress) => run(context, { change, stream, filter }, total, progress)),
  };
}

/** @type {(context: Context, job: Job, total: number, progress: Progress) => Promise<string | Outcome>} */
async function run(context, job, total, { signal, report }) {
  const { change, stream, filter } = job;
  const [kept, did] = [new Reasons(), `${WORDING[change].verb}ed`];
  let done = 0;
  const summary = () => `${did} ${plural(done, 'dead letter')}${kept.total ? `, and kept ${count(kept.total)}` : ''}.`;
  try {
    await checkSameStream(context.session, stream);
    for await (const page of letterPages(context.session, stream.config.name, change, asOf(filter, stream), signal)) {
      done += page.count;
      kept.add(page.kept);
      report(`${did} ${count(done)} of ${count(total)}.${page.waiting ? ` Waiting: ${page.waiting}.` : ''}`);
    }
  } catch (error) {
    throw done + kept.total > 0 ? new Failure('api', `${summary()} ${describe(error)}`) : error;
  }
  if (signal.aborted) return `Stopped. ${summary()}`;
  if (kept.total === 0) return summary();
  return {
    summary: summary(),
    body: [
      facts(
        kept.largest.map((group) => [
          `${count(group.count)} kept`,
          [h('div', {}, sentence(group.reason)), muted(consumersOf(group))],
        ]),
      ),
      kept.others > 0 && h('p', {}, `${count(kept.others)} more were kept for other reasons.`),
    ],
    // Only the kept letters still match, because a job that fails again gets a sequence after `end_seq`.
    next: change === 'replay' && lettersButton(context, 'Republish to all consumers', { ...job, change: 'republish' }),
  };
}

/** @param {Filter} filter */
function scope({ since, until, start_seq: first, end_seq: last, ...texts }) {
  /** @type {[string, Child][]} */
  const rows = TEXT_FIELDS.map(([field, label]) => [label, texts[field] && mono(texts[field])]);
  rows.push(['Stored since', since && timestamp(since)], ['Stored before', until && timestamp(until)]);
  if (first === last) rows.push(['Sequence', first]);
  else rows.push(['From sequence', first], ['Up to sequence', last]);
  return rows.some(([, value]) => value) && facts(rows);
}

/**
 * @param {Context} context
 * @param {string} label
 * @param {Omit<Job, 'filter'> & {filter: Filter | (() => Filter)}} job A function returns the filter on the screen.
 * @returns {Child}
 */
export function lettersButton(context, label, { change, stream, filter }) {
  const { name, deny_delete } = stream.config;
  const { verb, effect } = WORDING[change];
  const isDestructive = change === 'discard';
  /** @type {(filter: Filter) => import('../ui/dialog.js').Action} */
  const action = (chosen) => ({
    title: `${verb} dead letters of ${name}`,
    verb,
    name: isDestructive ? name : undefined,
    body: [effect, scope(chosen)],
    plan: (_, progress) => plan(context, { change, stream, filter: chosen }, progress),
  });
  return actionButton(
    context,
    {
      icon: isDestructive ? 'remove' : 'replay',
      label,
      subject: apiSubject('STREAM.MSG.DELETE', name),
      obstacle: deny_delete && 'The stream has deny_delete.',
      isPrimary: change === 'replay',
      isDestructive,
    },
    typeof filter === 'function' ? () => action(filter()) : action(filter),
  );
}
