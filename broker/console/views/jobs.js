// The parts of a consumer's page that show its jobs: their states, their workers and their fairness keys.

/** @import { Consumer, JobState, Jobs, Worker } from '../api/types.js' */
/** @import { Child } from '../ui/dom.js' */
import { count, duration, plural } from '../model/format.js';
import { sum } from '../model/history.js';
import { h } from '../ui/dom.js';
import { hrefWith, param } from '../ui/location.js';
import { table } from '../ui/table.js';
import { card, mono, muted, padded, stats } from '../ui/widgets.js';
import { figure } from './parts.js';

const WORKERS_SHOWN_AT_FIRST = 6;

/** @param {JobState} state */
const oldestOf = ({ count: jobs, oldest }) =>
  jobs > 0 && typeof oldest === 'number' && `Oldest stored ${duration(oldest / 1e6)} ago`;

/** @param {(string | false | undefined)[]} notes */
const lines = (...notes) => notes.map((note) => note && h('div', {}, note));

/** Only none is 0%, and only all is 100%. @type {(part: number, all: number) => string} */
function percent(part, all) {
  const rounded = Math.round((part / all) * 100);
  return `${part > 0 && part < all ? Math.min(Math.max(rounded, 1), 99) : rounded}%`;
}

/**
 * @param {Consumer} info
 * @param {Jobs} jobs
 */
export function jobFigures({ config, subjects_ack_pending: keys }, jobs) {
  const { waiting, running, retrying, unknown, recent_attempts: attempts, recent_failures: failures } = jobs;
  const { max_ack_pending: limit = 0, max_deliver: deliveries = 0 } = config;
  const limitNote = `Limit ${count(limit)}${config.fairness_key ? '' : ', shared with retries'}`;
  /** @type {[label: string, value: Child, note: Child][]} */
  const figures = [
    [
      'Waiting',
      count(waiting.count),
      lines(oldestOf(waiting), Boolean(keys?.held_back) && `${count(keys?.held_back ?? 0)} held back by their key`),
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
  figures.push(
    attempts > 0
      ? ['Failure rate', percent(failures, attempts), `${count(failures)} of the last ${plural(attempts, 'attempt')}`]
      : ['Failure rate', '–', 'No recent attempt has ended'],
  );
  return stats(figures);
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
    if (worker.name) return h('span', { title: worker.name }, worker.name);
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
 */
export function fairnessCard({ config }, { keys = [] }) {
  const limit = config.max_ack_pending ?? 0;
  return (
    config.fairness_key &&
    card(
      'Largest fairness keys',
      muted(`By ${config.fairness_key}`),
      table({
        label: 'fairness keys',
        rows: keys,
        empty: padded(muted('No key has an unfinished job.')),
        columns: [
          {
            title: 'Key',
            class: 'fill',
            cell: ({ key, retrying }) => [
              h('span.mono', { title: key }, key),
              limit > 0 && retrying >= limit && h('small', {}, 'Starts no new job: too many retries'),
            ],
          },
          { title: 'Waiting', class: 'number', cell: ({ waiting }) => figure(waiting) },
          { title: 'Running', class: 'number', cell: ({ running }) => figure(running) },
          { title: 'Retrying', class: 'number', cell: ({ retrying }) => figure(retrying) },
        ],
      }),
    )
  );
}
