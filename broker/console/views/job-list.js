// Pages of a consumer's unfinished jobs, the figures of one fairness key, and one job in full.

/** @import { Job, JobPage, Key, Scope, State } from '../api/jobs.js' */
/** @import { Context, View } from '../app/page.js' */
/** @import { Child } from '../ui/dom.js' */
import { cancelJobButton, cancelKeyButton } from '../actions/jobs.js';
import { findJob, listJobs, orReason, readJobs } from '../api/jobs.js';
import { ago, count, duration, plural, timestamp } from '../model/format.js';
import { HOLDS, STATES, failureRate, isHeldByRule } from '../model/jobs.js';
import { plainNumber } from '../model/position.js';
import { h, submitting } from '../ui/dom.js';
import { filterForm } from '../ui/filters.js';
import { hrefWith, param } from '../ui/location.js';
import { table } from '../ui/table.js';
import { card, empty, facts, field, input, lookup, mono, muted, notice, padded, select, stats } from '../ui/widgets.js';
import { holdBadge, pageFooter, unreadNotice } from './jobs.js';
import { consumerHeading, figure, messageHref, opener, split } from './parts.js';

/**
 * A text is the reason why that part is missing. A tenant may be permitted nothing but the requests for its key.
 * @typedef {{scope: Scope, page: JobPage | string, keys?: JobPage | string, job?: Job | string}} Data
 */

/** @type {(context: Context) => {scope: Scope, state?: State}} */
function selection({ names: [stream = '', consumer = ''] }) {
  const state = /** @type {State[]} */ (Object.keys(STATES)).find((name) => name === param('state'));
  return { scope: { stream, consumer, key: param('key') }, state };
}

/** @type {View<Data>} */
export const jobList = {
  heading: (names) => consumerHeading(names),
  inputs: ['key', 'state', 'page', 'job'],

  async load(context) {
    const [{ session }, { scope, state }, wanted] = [context, selection(context), plainNumber(param('job'))];
    const query = /^\d{1,15}$/.test(wanted) ? { seq: Number(wanted) } : { subject: param('job') };
    const [page, keys, job] = await Promise.all([
      orReason(listJobs(session, scope, { state, start: param('page') || undefined })),
      scope.key ? orReason(readJobs(session, 'KEYS', scope)) : undefined,
      wanted ? orReason(findJob(session, scope, query)) : undefined,
    ]);
    return { scope, page, keys, job };
  },

  isComplete: ({ page, keys = page }) => [page, keys].every((part) => typeof part === 'object' && part.complete),

  actions: ({ scope, keys }, context) =>
    typeof keys === 'object' && scope.key === param('key') && cancelKeyButton(context, () => selection(context)),

  render({ scope, page, keys, job }, context) {
    const fields = [
      field('Fairness key', input('key', { value: param('key'), placeholder: 'All keys' })),
      field('State', select('state', [['', 'Any'], ...Object.entries(STATES)], param('state'))),
    ];
    const incomplete = [page, keys].find((part) => typeof part === 'object' && !part.complete);
    return [
      h(
        'section.card',
        { 'aria-label': 'Filters' },
        filterForm({ fields, refresh: context.refresh, clears: () => ({ job: undefined }), look: 'even' }),
      ),
      typeof incomplete === 'object' && unreadNotice(incomplete),
      typeof keys === 'object' && keys.keys?.map(keyFigures),
      typeof keys === 'string' && typeof page === 'object' && notice('warn', `Cannot read the key's figures. ${keys}`),
      split(
        listCard(page),
        job !== undefined && {
          title: typeof job === 'string' ? param('job') : `Job ${job.seq}`,
          closes: ['job'],
          body: typeof job === 'string' ? empty('search', 'No job to show', job) : detail(context, scope, job),
        },
      ),
    ];
  },
};

/** @param {Key} key */
function keyFigures(key) {
  const age = (/** @type {number} */ nanoseconds) => `${duration(nanoseconds / 1e6)} ago`;
  /** @type {[label: string, value: Child, note?: Child][]} */
  const figures = [
    ['Waiting', count(key.waiting), key.waiting > 0 && `Oldest stored ${age(key.oldest_waiting)}`],
    ['Running', count(key.running)],
    ['Waiting for a retry', count(key.retrying), key.retrying > 0 && 'Or for their dead letter'],
  ];
  if (key.unknown > 0)
    figures.push(['Unknown', count(key.unknown), 'Their worker has left, or the leader has changed']);
  return [
    stats([...figures, ['Failure rate', ...failureRate(key)]]),
    card(
      `Key ${key.key}`,
      undefined,
      padded(
        facts([
          ['Rule', key.rule ? mono(key.rule) : 'None'],
          [
            'Held back by',
            key.held_by
              ? [holdBadge(key), isHeldByRule(key) && muted(' More workers would not start its next job.')]
              : 'Nothing',
          ],
          ['Oldest unfinished', key.oldest_unfinished > 0 && `Stored ${age(key.oldest_unfinished)}`],
          [
            'Attempts',
            key.attempts > 0 && `${count(key.attempts)} have ended, and ${count(key.failures)} of them failed`,
          ],
        ]),
      ),
    ),
  ];
}

/** @param {JobPage | string} page */
function listCard(page) {
  const open = submitting((value) => (location.hash = hrefWith({ job: value('wanted').trim() })));
  const finder = lookup('Sequence or subject', open);
  if (typeof page === 'string')
    return card('Unfinished jobs', finder, padded(notice('warn', `Cannot list the jobs. ${page}`)));
  const { jobs = [], next, complete } = page;
  const isFiltered = param('key') || param('state') || param('page');
  return card(
    'Unfinished jobs',
    finder,
    table({
      label: 'jobs',
      rows: jobs,
      isSelected: ({ seq }) => String(seq) === param('job'),
      empty: next
        ? empty('search', 'No match among the jobs examined so far', 'Click Next to search further.')
        : complete && empty('search', isFiltered ? 'No unfinished job matches' : 'All jobs are finished'),
      columns: [
        { title: 'Sequence', cell: ({ seq }) => opener({ job: seq }, seq) },
        {
          title: 'Subject',
          class: 'fill',
          cell: ({ subject, replayed }) => [mono(subject), replayed && muted(' replayed')],
        },
        { title: 'State', cell: ({ state }) => STATES[state] },
        { title: 'Held back by', class: 'minor', cell: holdBadge },
        { title: 'Attempts', class: 'number minor', cell: ({ attempts }) => figure(attempts) },
        { title: 'Stored', class: 'number minor', cell: ({ time }) => muted(ago(time)) },
      ],
    }),
    pageFooter(page, `${plural(jobs.length, 'job')} on this page, oldest first.`),
  );
}

/** @type {(context: Context, scope: Scope, job: Job) => Child} */
function detail(context, scope, job) {
  const { state, key, next_attempt: next, held_by: hold } = job;
  return [
    facts([
      ['Subject', mono(job.subject)],
      ['Fairness key', key && h('a.mono', { href: hrefWith({ key, page: undefined, job: undefined }) }, key)],
      ['Stored', [timestamp(job.time), job.replayed && muted(', and replayed from a dead letter')]],
      ['State', STATES[state]],
      ['Held back by', hold && HOLDS[hold]],
      ['Attempts', job.attempts],
      ['Worker', state === 'running' && (job.worker_name || muted(job.worker_id ? 'Unnamed' : 'Not known'))],
      [state === 'retrying' ? 'Next attempt' : 'Ack wait ends', next && timestamp(next)],
    ]),
    h(
      'div.actions',
      {},
      // The stream may no longer have the message of a replayed job.
      !job.replayed && h('a.button', { href: messageHref(scope.stream, job.seq) }, 'Read message'),
      cancelJobButton(context, scope, job),
    ),
  ];
}
