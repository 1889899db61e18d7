// The first screen of an account: is anything wrong, and where?

/** @import { ConsumerList, StreamList } from '../api/jetstream.js' */
/** @import { Account, Report } from '../api/types.js' */
/** @import { Context, View } from '../app/page.js' */
import {
  SURVEY_CONSUMERS_MAX,
  SURVEY_STREAMS_MAX,
  accountInfo,
  accountProblems,
  listConsumers,
  listStreams,
} from '../api/jetstream.js';
import { addClientIds } from '../api/mqtt.js';
import { bytes, count, rate } from '../model/format.js';
import { replicaGraph } from '../model/graph.js';
import { consumerSeries, recordConsumers, recordStreams, recordTotalRate, streamSeries } from '../model/history.js';
import { problemsOf, quotas, reported, scopeOf, unavailableStream, worstFirst } from '../model/problems.js';
import { describe, isFailure } from '../nats/failure.js';
import { chart } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { verdict } from '../ui/problems.js';
import { topology } from '../ui/topology.js';
import { card, facts, link, meter, padded, stats } from '../ui/widgets.js';
import { consumerTitle } from './parts.js';
import { noStreams } from './streams.js';

const BACKLOGS_SHOWN = 4;

/**
 * @typedef {{streams: StreamList, consumers: ConsumerList}} Lists
 * @typedef {object} Data
 * @property {Report | string} report Or why the user gets none.
 * @property {Account} [account] Missing without a meta leader.
 * @property {Lists} [lists] Missing for a large account too.
 */

/** @type {View<Data>} */
export const overview = {
  heading: () => ({ title: 'Overview' }),

  async load(context) {
    const { session, history } = context;
    const report = await accountProblems(session).catch((error) => {
      if (!isFailure(error, 'denied')) throw error;
      return describe(error);
    });
    if (typeof report === 'object') {
      if (report.problems[0]?.kind === 'NoMetaLeader') return { report };
      await addClientIds(session, report.problems);
      if (report.complete) history.record('backlog', report.totals.pending);
      if (report.complete) history.record('unacked', report.totals.ack_pending);
    }
    const account = await accountInfo(session);
    const isLarge = account.streams > SURVEY_STREAMS_MAX || account.consumers > SURVEY_CONSUMERS_MAX;
    return { report, account, lists: isLarge ? undefined : await loadLists(context) };
  },

  isComplete: ({ report, lists }) =>
    typeof report === 'object' &&
    report.complete &&
    !lists?.streams.unavailable.length &&
    !lists?.consumers.unavailable.length,

  render(data, context) {
    const { report, account, lists } = data;
    if (!account) return summary(data);
    if (lists?.streams.total === 0) return [h('div.card', {}, noStreams()), usage(account)];
    const groups =
      lists?.streams.streams.flatMap(({ cluster }) => (cluster?.name && cluster.leader ? [cluster] : [])) ?? [];
    return [
      summary(data),
      typeof report === 'object' && report.totals.streams > 0 && figures(report),
      charts(data, context),
      h(
        'div.columns',
        {},
        groups.length > 0 && card('Replication', undefined, topology(...replicaGraph(groups))),
        h('div.view', {}, lists && backlogs(lists.consumers), usage(account)),
      ),
    ];
  },
};

/** @param {Context} context */
async function loadLists({ session, history }) {
  const streams = await listStreams(session, {});
  recordStreams(history, streams.streams);
  const consumers = await listConsumers(session, streams.streams);
  recordConsumers(history, consumers.consumers);
  recordTotalRate(
    history,
    'stored',
    streams.streams.map(({ config }) => streamSeries(config.name, 'stored')),
  );
  recordTotalRate(
    history,
    'delivered',
    consumers.consumers.map((one) => consumerSeries(one, 'delivered')),
  );
  await addClientIds(session, largestBacklogs(consumers));
  return { streams, consumers };
}

/** @param {Data} data */
function summary({ report, lists }) {
  // The lists still show a part to a user who gets no report.
  if (typeof report === 'string' || (report.totals.streams === 0 && lists?.streams.streams.length)) {
    const listed = lists
      ? [
          ...lists.streams.unavailable.map(unavailableStream),
          ...[...lists.streams.streams, ...lists.consumers.consumers].flatMap(problemsOf),
        ]
      : [];
    return verdict(
      worstFirst(listed),
      typeof report === 'string' ? report : 'Checked only what this user can list.',
      false,
    );
  }
  return verdict(report.problems.map(reported), scopeOf(report), report.complete);
}

/** @param {Report} report */
function figures({ totals, complete }) {
  const total = (/** @type {number} */ value) => [!complete && h('small', {}, 'At least '), count(value)];
  return stats([
    ['Streams', link(['streams'], total(totals.streams)), `${count(totals.replicated)} replicated`],
    ['Messages', total(totals.messages), bytes(totals.bytes)],
    ['Consumers', link(['consumers'], total(totals.consumers)), complete ? 'Of all streams' : 'Of those that answered'],
    ['Backlog', total(totals.pending), `${count(totals.ack_pending)} unacknowledged`],
  ]);
}

/**
 * @param {Data} data
 * @param {Context} context
 */
function charts({ report, lists }, { history, redraw }) {
  const series = (/** @type {string} */ name, /** @type {string} */ key) => ({ name, points: history.values(key) });
  return h(
    'div.columns',
    {},
    lists && chart('Throughput', [series('Stored', 'stored'), series('Delivered', 'delivered')], rate, redraw),
    // Its last point would pass for the present backlog.
    typeof report === 'object' &&
      report.complete &&
      chart('Backlog', [series('Waiting', 'backlog'), series('Unacknowledged', 'unacked')], count, redraw),
  );
}

/** @param {ConsumerList} list */
const largestBacklogs = ({ consumers }) =>
  consumers
    .filter((one) => one.num_pending > 0)
    .toSorted((a, b) => b.num_pending - a.num_pending)
    .slice(0, BACKLOGS_SHOWN);

/** @param {ConsumerList} list */
function backlogs(list) {
  const largest = largestBacklogs(list);
  const top = largest[0]?.num_pending;
  return (
    top !== undefined &&
    card(
      'Largest backlogs',
      link(['consumers'], 'All consumers'),
      padded(
        h(
          'div.bars',
          {},
          largest.map((one) => [
            link(
              ['streams', one.stream_name, 'consumers', one.name],
              one.mqtt_client ? consumerTitle(one) : `${one.stream_name} › ${one.name}`,
            ),
            h('div.track', {}, h('div.fill', { style: { width: `${(one.num_pending / top) * 100}%` } })),
            h('span', {}, count(one.num_pending)),
          ]),
        ),
      ),
    )
  );
}

/** @param {Account} account */
function usage(account) {
  return card(
    'Account limits',
    undefined,
    padded(
      facts(
        quotas(account).map(({ name, used, limit, format, exact }) => [name, meter(used, limit, format, exact(limit))]),
      ),
    ),
  );
}
