// The parts of a consumer's page that show its jobs: their states, their workers and their fairness keys.

/** @import { Hold, JobPage, Key } from '../api/jobs.js' */
/** @import { Consumer, JobState, Jobs, Worker } from '../api/types.js' */
/** @import { Child } from '../ui/dom.js' */
import { count, duration, plural, some } from '../model/format.js';
import { sum } from '../model/history.js';
import { HOLDS, failureRate, heldBack, isHeldByRule } from '../model/jobs.js';
import { h } from '../ui/dom.js';
import { hrefWith, param } from '../ui/location.js';
import { pageLink, table } from '../ui/table.js';
import { badge, card, link, mono, muted, notice, padded, stats } from '../ui/widgets.js';
import { figure } from './parts.js';

const WORKERS_SHOWN_AT_FIRST = 6;

/** @param {JobState} state */
const oldestOf = ({ count: jobs, oldest }) =>
  jobs > 0 && typeof oldest === 'number' && `Oldest stored ${duration(oldest / 1e6)} ago`;

/** @param {(string | false | undefined)[]} notes */
const lines = (...notes) => notes.map((note) => note && h('div', {}, note));

/** @param {Consumer} consumer */
export const jobsPath = ({ stream_name, name }) => ['streams', stream_name, 'consumers', name, 'jobs'];

/** @param {Consumer} consumer */
export const keysPath = (consumer) => jobsPath(consumer).with(-1, 'keys');

/** @type {(consumer: Consumer, key: string) => Child} */
export const keyLink = (consumer, key) => link(jobsPath(consumer), mono(key), { key });

/** @param {{held_by?: Hold}} entry */
export const holdBadge = ({ held_by }) => held_by && badge(held_by === 'retries' ? 'warn' : 'info', HOLDS[held_by]);

/** @param {JobPage} page */
export const unreadNotice = ({ complete }) =>
  !complete &&
  notice('warn', 'The leader has yet to read the keys of some jobs, so the counts and lists leave those out.');

/** @type {(page: JobPage, text: string) => Child} */
export const pageFooter = ({ next }, text) =>
  h(
    'footer.pager',
    {},
    h('span', {}, text),
    param('page') && pageLink({ page: undefined }, 'First'),
    next && pageLink({ page: next }, 'Next'),
  );

/** @type {(info: Consumer, notable: Key[]) => Child} */
export function ruleNotice(info, notable) {
  const held = notable.filter(isHeldByRule).map(({ key }) => key);
  return (
    held.length > 0 &&
    notice(
      'info',
      `Key rules hold back jobs of ${some(held.toSorted())}. More workers would not start those. `,
      link(keysPath(info), 'Show the rules'),
    )
  );
}

/**
 * @param {Consumer} info
 * @param {Jobs} jobs
 */
export function jobFigures(info, jobs) {
  const [{ config }, held] = [info, heldBack(info)];
  const { waiting, running, retrying, unknown } = jobs;
  const { max_ack_pending: limit = 0, max_deliver: deliveries = 0 } = config;
  const limitNote = `Limit ${count(limit)}${config.fairness_key ? '' : ', shared with retries'}`;
  /** @type {[label: string, value: Child, note: Child][]} */
  const figures = [
    [
      'Waiting',
      count(waiting.count),
      lines(
        oldestOf(waiting),
        held > 0 && `${count(held)} held back by their key${config.key_rules ? ' or its rule' : ''}`,
      ),
    ],
    ['Running', count(running.count), lines(oldestOf(running), limit > 0 && limitNote)],
    [
      'Waiting for a retry',
      count(retrying.count),
      lines(oldestOf(retrying), deliveries > 0 && `Gives up after ${plural(deliveries, 'attempt')}`),
    ],
  ];
  if (unknown > 0) figures.push(['Unknown', count(unknown), 'Their worker has left, or the leader has changed']);
  if (jobs.given_up > 0) figures.push(['Given up', count(jobs.given_up), 'Their dead letter is not stored yet']);
  return stats([...figures, ['Failure rate', ...failureRate(jobs)]]);
}

/**
 * @param {Consumer} info
 * @param {Jobs} jobs
 */
export function workerCard({ config, num_waiting: pulls }, { workers = [], running }) {
  if (config.deliver_subject) return undefined;
  /** @type {Worker} */
  const unlisted = {
    id: '',
    running: Math.max(0, running.count - sum(workers, (worker) => worker.running)),
    pulls: Math.max(0, pulls - sum(workers, (worker) => worker.pulls)),
  };
  const shown = workers
    .toSorted((a, b) => b.running - a.running || (a.name ?? '').localeCompare(b.name ?? '', 'en', { numeric: true }))
    .slice(0, param('workers') ? undefined : WORKERS_SHOWN_AT_FIRST);
  /** @param {Worker} worker */
  const title = (worker) => {
    if (worker === unlisted) return muted('No known worker');
    if (worker.name) return worker.name;
    return muted(worker.address ? 'Unnamed' : 'In another account');
  };
  const idle = workers.filter((worker) => worker.running === 0).length;
  return card(
    'Workers',
    workers.length > 0 && muted(`${count(workers.length - idle)} busy, ${count(idle)} idle`),
    table({
      label: 'workers',
      rows: unlisted.running + unlisted.pulls > 0 ? [...shown, unlisted] : shown,
      empty: padded(muted('No client has a job or is asking for one.')),
      columns: [
        { title: 'Name', class: 'fill', cell: title },
        { title: 'Address', class: 'minor', cell: ({ address }) => address && mono(address) },
        { title: 'Running', class: 'number', cell: (worker) => figure(worker.running) },
        { title: 'Open pulls', class: 'number', cell: (worker) => figure(worker.pulls) },
      ],
    }),
    shown.length < workers.length &&
      h(
        'footer.pager',
        {},
        h('span', {}, `${count(shown.length)} of ${count(workers.length)}`),
        h('a.button', { href: hrefWith({ workers: 'all' }) }, 'Show all'),
      ),
  );
}

/**
 * @param {Consumer} info
 * @param {Jobs} jobs
 * @param {Key[]} notable
 */
export function fairnessCard(info, { keys = [] }, notable) {
  const { config } = info;
  const limit = config.max_ack_pending ?? 0;
  const held = new Set(notable.filter(isHeldByRule).map(({ key }) => key));
  /** @type {import('../ui/table.js').Column<import('../api/types.js').KeyJobs>} */
  const unknownJobs = { title: 'Unknown', class: 'number', cell: ({ unknown }) => figure(unknown) };
  return (
    config.fairness_key &&
    card(
      'Largest fairness keys',
      [muted(`By ${config.fairness_key}`), link(keysPath(info), 'All keys')],
      table({
        label: 'fairness keys',
        rows: keys,
        empty: padded(muted('No key has an unfinished job.')),
        columns: [
          {
            title: 'Key',
            class: 'fill',
            cell: ({ key, retrying }) => [
              keyLink(info, key),
              held.has(key) && h('small', {}, 'Held back by its rule'),
              limit > 0 && retrying >= limit && h('small', {}, 'Starts no new job: too many retries'),
            ],
          },
          { title: 'Waiting', class: 'number', cell: ({ waiting }) => figure(waiting) },
          { title: 'Running', class: 'number', cell: ({ running }) => figure(running) },
          { title: 'Retrying', class: 'number', cell: ({ retrying }) => figure(retrying) },
          ...(keys.some(({ unknown }) => unknown > 0) ? [unknownJobs] : []),
        ],
      }),
    )
  );
}
