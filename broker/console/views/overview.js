// The first screen of an account: is anything wrong, and where?

/** @import { ConsumerList, StreamList } from '../api/jetstream.js' */
/** @import { Account } from '../api/types.js' */
/** @import { Context, View } from '../app/page.js' */
import { SURVEY_STREAMS_MAX, accountInfo, listConsumers, listStreams } from '../api/jetstream.js';
import { bytes, count, plural, rate } from '../model/format.js';
import { replicaGraph } from '../model/graph.js';
import {
  consumerSeries,
  recordConsumers,
  recordStreams,
  recordTotalRate,
  streamSeries,
  sum,
} from '../model/history.js';
import { accountProblems, quotas } from '../model/problems.js';
import { chart } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { verdict } from '../ui/problems.js';
import { topology } from '../ui/topology.js';
import { card, facts, link, meter, notice, padded, stats } from '../ui/widgets.js';
import { noStreams } from './streams.js';

const BACKLOGS_SHOWN = 4;

/** @typedef {{account: Account, streams: StreamList, consumers: ConsumerList}} Data */

/** @type {View<Data>} */
export const overview = {
  heading: () => ({ title: 'Overview' }),

  async load({ session, history }) {
    const [account, streams] = await Promise.all([accountInfo(session), listStreams(session, {})]);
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
    history.record(
      'backlog',
      sum(consumers.consumers, (one) => one.num_pending),
    );
    history.record(
      'unacked',
      sum(consumers.consumers, (one) => one.num_ack_pending),
    );
    return { account, streams, consumers };
  },

  render(data, context) {
    const { account, streams, consumers } = data;
    if (streams.total === 0) return [h('div.card', {}, noStreams()), usage(account)];
    const checked = Math.min(streams.total, SURVEY_STREAMS_MAX);
    const scope = `Checked ${plural(checked, 'stream')} and ${plural(consumers.consumers.length, 'consumer')}.`;
    const groups = streams.streams.flatMap(({ cluster }) => (cluster?.name && cluster.leader ? [cluster] : []));
    return [
      verdict(accountProblems(account, streams, consumers, context.history), scope),
      (streams.total > SURVEY_STREAMS_MAX || consumers.isPartial) &&
        notice(
          'info',
          `The account has ${plural(streams.total, 'stream')} and ${plural(account.consumers, 'consumer')}. `,
          'This page reads only the first ones by name. Use alerts to watch them all.',
        ),
      figures(data),
      charts(context),
      h(
        'div.columns',
        {},
        groups.length > 0 && card('Replication', undefined, topology(...replicaGraph(groups))),
        h('div.view', {}, backlogs(consumers), usage(account)),
      ),
    ];
  },
};

/** @param {Data} data */
function figures({ account, streams: { streams, total }, consumers: { consumers, isPartial } }) {
  // The account's own count includes the hidden consumers of sources and mirrors.
  const consumerCount = isPartial || total > SURVEY_STREAMS_MAX ? account.consumers : consumers.length;
  return stats([
    [
      'Streams',
      link(['streams'], count(total)),
      `${count(streams.filter(({ config }) => config.num_replicas > 1).length)} replicated`,
    ],
    ['Messages', count(sum(streams, ({ state }) => state.messages)), bytes(sum(streams, ({ state }) => state.bytes))],
    [
      'Consumers',
      link(['consumers'], count(consumerCount)),
      `${count(consumers.filter((one) => one.num_pending > 0).length)} with a backlog`,
    ],
    [
      'Backlog',
      count(sum(consumers, (one) => one.num_pending)),
      `${count(sum(consumers, (one) => one.num_ack_pending))} unacknowledged`,
    ],
  ]);
}

/** @param {Context} context */
function charts({ history, redraw }) {
  const series = (/** @type {string} */ name, /** @type {string} */ key) => ({ name, points: history.values(key) });
  return h(
    'div.columns',
    {},
    chart('Throughput', [series('Stored', 'stored'), series('Delivered', 'delivered')], rate, redraw),
    chart('Backlog', [series('Waiting', 'backlog'), series('Unacknowledged', 'unacked')], count, redraw),
  );
}

/** @param {ConsumerList} list */
function backlogs({ consumers }) {
  const largest = consumers
    .filter((one) => one.num_pending > 0)
    .toSorted((a, b) => b.num_pending - a.num_pending)
    .slice(0, BACKLOGS_SHOWN);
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
          largest.map(({ stream_name: stream, name, num_pending: backlog }) => [
            link(['streams', stream, 'consumers', name], `${stream} › ${name}`),
            h('div.track', {}, h('div.fill', { style: { width: `${(backlog / top) * 100}%` } })),
            h('span', {}, count(backlog)),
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
    padded(facts(quotas(account).map(({ name, used, limit, format }) => [name, meter(used, limit, format)]))),
  );
}
