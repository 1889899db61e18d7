// The list of streams.

/** @import { StreamList } from '../api/jetstream.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { View } from '../app/page.js' */
/** @import { History } from '../model/history.js' */
/** @import { Child } from '../ui/dom.js' */
/** @import { Problem } from '../model/problems.js' */
/** @import { Column } from '../ui/table.js' */
import { LIST_PAGE, listStreams, searchStreams } from '../api/jetstream.js';
import { ago, bytes, plural, rate, some } from '../model/format.js';
import { recordStreams, streamSeries } from '../model/history.js';
import { severity, problemsOf, unavailableStream } from '../model/problems.js';
import { sparkline } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { numberParam, param } from '../ui/location.js';
import { table } from '../ui/table.js';
import { card, commandLine, empty, isFound, link, muted, searchBox, status } from '../ui/widgets.js';
import { figure } from './parts.js';

/** @typedef {{name: string, problems: Problem[], stream?: Stream}} Row */

export const noStreams = () =>
  empty(
    'streams',
    'No streams yet',
    'Create one with a Stream resource in Kubernetes, or with the nats CLI:',
    commandLine("nats stream add orders --subjects 'orders.>' --defaults"),
  );

/**
 * With more streams than one response holds, the server does the paging.
 * @type {View<StreamList & {isLarge: boolean}>}
 */
export const streams = {
  heading: () => ({ title: 'Streams' }),
  inputs: ['q', 'offset'],

  async load({ session, history }, previous) {
    const [text, offset] = [param('q').trim(), numberParam('offset')];
    let page = text && previous?.isLarge ? undefined : await listStreams(session, { offset, count: LIST_PAGE });
    // The account has shrunk to one page since the link was made.
    if (page && offset > 0 && page.total <= LIST_PAGE) page = await listStreams(session, { count: LIST_PAGE });
    const isLarge = !page || page.total > LIST_PAGE;
    const list = page && !(text && isLarge) ? page : await searchStreams(session, text, offset);
    recordStreams(history, list.streams);
    return { ...list, isLarge };
  },

  isComplete: ({ unavailable }) => unavailable.length === 0,

  render(list, { history }) {
    /** @type {Row[]} */
    const all = [
      ...list.unavailable.map((entry) => ({ name: entry.name, problems: [unavailableStream(entry)] })),
      ...list.streams.map((stream) => ({ name: stream.config.name, problems: problemsOf(stream), stream })),
    ];
    const rows = all.filter(({ name, stream }) => isFound(name, ...(stream?.config.subjects ?? [])));
    return card(
      plural(list.isLarge ? list.total : rows.length, 'stream'),
      searchBox(list.isLarge ? 'Search names' : 'Search names and subjects'),
      table({
        label: 'streams',
        rows,
        order: 'Stream',
        window: { total: list.isLarge ? list.total : rows.length, size: LIST_PAGE, isWhole: !list.isLarge },
        empty: noStreams(),
        columns: columns(history),
      }),
    );
  },
};

/**
 * A column that has no value for a stream that did not answer.
 * @param {string} title
 * @param {(stream: Stream) => number | undefined} value
 * @param {(value: number, stream: Stream) => Child} show
 * @returns {Column<Row>}
 */
function measure(title, value, show, look = 'number minor') {
  const cell = (/** @type {Row} */ { stream }) => {
    const known = stream && value(stream);
    return stream && known !== undefined ? show(known, stream) : '–';
  };
  return { title, class: look, sort: ({ stream }) => (stream && value(stream)) ?? -1, cell };
}

/**
 * @param {History} history
 * @returns {Column<Row>[]}
 */
function columns(history) {
  return [
    {
      title: 'Stream',
      class: 'fill',
      sort: ({ name }) => name,
      cell: ({ name, stream }) => [link(['streams', name], name), h('small', {}, stream && origin(stream))],
    },
    { title: 'Status', sort: ({ problems }) => severity(problems), cell: ({ problems }) => status(problems) },
    { title: 'Trend', class: 'minor', cell: ({ name }) => sparkline(history.rates(streamSeries(name, 'stored'))) },
    measure('Rate', ({ config }) => history.rate(streamSeries(config.name, 'stored')), rate),
    measure('Messages', ({ state }) => state.messages, figure, 'number'),
    measure('Size', ({ state }) => state.bytes, bytes),
    measure('Consumers', ({ state }) => state.consumer_count, figure),
    measure(
      'Replicas',
      ({ config }) => config.num_replicas,
      (replicas, { config }) => [`R${replicas} `, muted(config.storage)],
    ),
    measure(
      'Last message',
      ({ state }) => Date.parse(state.last_ts),
      (_, { state }) => muted(ago(state.last_ts)),
    ),
  ];
}

/** @param {Stream} stream */
function origin({ config, mirror, sources = [] }) {
  return some([
    ...(config.subjects ?? []),
    ...(mirror ? [`mirror of ${mirror.name}`] : []),
    ...sources.map(({ name }) => `from ${name}`),
  ]);
}
