// The summary of one stream.

/** @import { ConsumerList } from '../api/jetstream.js' */
/** @import { Source, Stream } from '../api/types.js' */
/** @import { View } from '../app/page.js' */
import { limitRemedy } from '../actions/limits.js';
import { purgeButton } from '../actions/stream.js';
import { listConsumers, streamInfo } from '../api/jetstream.js';
import { addClientIds } from '../api/mqtt.js';
import { natsCommand } from '../model/command.js';
import { ago, bytes, count, duration, exactBytes, exactDuration, rate, timestamp } from '../model/format.js';
import { replicaGraph } from '../model/graph.js';
import { recordConsumers, recordStreams, streamSeries } from '../model/history.js';
import { problemsOf, unavailableConsumer } from '../model/problems.js';
import { streamResource } from '../model/resource.js';
import { exactly } from '../nats/json.js';
import { chart } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { href } from '../ui/location.js';
import { table } from '../ui/table.js';
import { topology } from '../ui/topology.js';
import { badge, card, commandLine, empty, facts, meter, mono, notices, padded, stats } from '../ui/widgets.js';
import { configCard, consumerTable, figure, owner, streamHeading } from './parts.js';

/** @type {Record<string, string>} */
const RETENTION = {
  limits: 'Until a limit is reached',
  interest: 'Until all consumers acknowledge',
  workqueue: 'Work queue: until acknowledged',
};

/** @type {View<{info: Stream, list: ConsumerList}>} */
export const stream = {
  heading: ([name = '']) => streamHeading(name),

  async load({ session, history, names: [name = ''] }) {
    const info = await streamInfo(session, name);
    recordStreams(history, [info]);
    const list = await listConsumers(session, [info]);
    recordConsumers(history, list.consumers);
    await addClientIds(session, list.consumers);
    return { info, list };
  },

  isComplete: ({ list }) => list.unavailable.length === 0 && !list.isPartial,

  actions: ({ info }, context) => purgeButton(context, info),

  render({ info, list }, context) {
    const { history, redraw } = context;
    const { config, state, cluster } = info;
    const sources = [...(info.mirror ? [info.mirror] : []), ...(info.sources ?? [])];
    const noConsumers = empty('consumers', 'No consumers', commandLine(natsCommand('consumer add', [config.name])));
    return [
      notices([...problemsOf(info), ...list.unavailable.map(unavailableConsumer)], (problem) =>
        problem.kind === 'DeadLettersWaiting'
          ? h('a.button', { href: href(['streams', config.name, 'dead-letters']) }, 'Browse and replay')
          : limitRemedy(context, problem, info),
      ),
      stats([
        [
          'Messages',
          count(state.messages),
          state.messages > 0 && `Sequences ${count(state.first_seq)} to ${count(state.last_seq)}`,
        ],
        ['Size', bytes(state.bytes), `${config.storage === 'file' ? 'On disk' : 'In memory'}, R${config.num_replicas}`],
        ['Subjects', count(state.num_subjects ?? 0), 'With stored messages'],
        ['Last message', ago(state.last_ts), state.messages > 0 && `Oldest ${ago(state.first_ts)}`],
      ]),
      h(
        'div.columns',
        {},
        chart('Rate', [{ name: 'Stored', points: history.rates(streamSeries(config.name, 'stored')) }], rate, redraw),
        chart(
          'Size',
          [{ name: 'Per replica', points: history.values(streamSeries(config.name, 'bytes')) }],
          bytes,
          redraw,
        ),
      ),
      sources.length > 0 && card(info.mirror ? 'Mirror' : 'Sources', undefined, sourceTable(info, sources)),
      card(
        'Consumers',
        undefined,
        consumerTable(list.consumers, history, list.unavailable.length === 0 && noConsumers),
      ),
      h(
        'div.columns',
        {},
        h(
          'div.view',
          {},
          cluster?.name && cluster.leader && card('Replicas', undefined, topology(...replicaGraph([cluster]))),
          details(info),
        ),
        configCard(context, config, streamResource(exactly(info).config)),
      ),
    ];
  },
};

/** @param {Stream} info */
function details(info) {
  const [{ config, state, created }, exact] = [info, exactly(info).config];
  return card(
    'Details',
    undefined,
    padded(
      facts([
        ['Description', config.description],
        ['Managed by', owner(config)],
        ['Subjects', config.subjects && mono(config.subjects.join(', '))],
        [
          'Retention',
          config.sealed ? 'Sealed: takes no new messages' : (RETENTION[config.retention] ?? config.retention),
        ],
        [
          'Size limit',
          config.max_bytes > 0 && meter(state.bytes, config.max_bytes, bytes, exactBytes(exact.max_bytes)),
        ],
        ['Message limit', config.max_msgs > 0 && meter(state.messages, config.max_msgs, count, count(exact.max_msgs))],
        ['Age limit', config.max_age > 0 && exactDuration(exact.max_age)],
        ['Created', timestamp(created)],
      ]),
    ),
  );
}

/**
 * @param {Stream} stream
 * @param {Source} source
 */
function sourceState(stream, source) {
  if (source.error) return badge('bad', 'Failing');
  const isSilent = stream.health?.problems.some(
    ({ kind, detail }) => kind === 'NoContact' && detail.endsWith(` ${source.name}.`),
  );
  if (isSilent) return badge('warn', 'No contact');
  if (source.active < 0) return badge('info', 'Connecting');
  return source.lag ? badge('info', 'Copying') : badge('good', 'Current');
}

/**
 * @param {Stream} stream
 * @param {Source[]} rows
 */
function sourceTable(stream, rows) {
  return table({
    label: 'sources',
    rows,
    columns: [
      { title: 'Origin', class: 'fill', cell: ({ name, filter_subject }) => [name, h('small', {}, filter_subject)] },
      { title: 'State', cell: (source) => sourceState(stream, source) },
      { title: 'Lag', class: 'number', cell: ({ lag }) => figure(lag) },
      {
        title: 'Last contact',
        class: 'number minor',
        cell: ({ active }) => (active < 0 ? 'never' : `${duration(active / 1e6)} ago`),
      },
    ],
  });
}
