// The dead letters of a stream: grouped by reason or key, listed, and one in full.

/** @import { Group, Letter } from '../api/dead-letters.js' */
/** @import { Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { Context, View } from '../app/page.js' */
import { lettersButton } from '../actions/dead-letters.js';
import { Scan, letterPages } from '../api/dead-letters.js';
import { streamInfo } from '../api/jetstream.js';
import { PAGE_MESSAGES_MAX, reader } from '../api/messages.js';
import { bytes, count, plural, timestamp } from '../model/format.js';
import { TEXT_FIELDS, parseFilter } from '../model/letter-filter.js';
import { Reasons, consumersOf } from '../model/reasons.js';
import { describe } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { filterForm } from '../ui/filters.js';
import { numberParam, param, setParams } from '../ui/location.js';
import { pageLink, table } from '../ui/table.js';
import { button, card, empty, field, input, mono, muted, notice, segments } from '../ui/widgets.js';
import { messagePanel } from './message.js';
import { opener, split, streamHeading } from './parts.js';

/** The fields of the form. `exact_reason` is chosen among the groups. @type {[name: string, label: string, hint?: string][]} */
const FIELDS = [
  ...TEXT_FIELDS.filter(([name]) => name !== 'exact_reason'),
  ['from', 'From', 'Sequence, time or age'],
  ['to', 'Up to', 'Sequence, time or age'],
];
const FILTERS = FIELDS.map(([name]) => name);
const COUNT_INPUTS = [...FILTERS, 'by'];
const LIST_INPUTS = [...FILTERS, 'exact_reason', 'page'];
const FIRST_PAGE = { page: undefined, seq: undefined };

/**
 * @typedef {{query: string, startedAt: number, scan: Scan, reasons: Reasons, byKey: boolean}} Groups
 * @typedef {{query: string, scan: Scan, letters: Letter[]}} List
 * @typedef {{info: Stream, selected?: Stored, groups?: Groups, list?: List, invalid?: string}} Data
 */

/** @param {string[]} inputs */
const queryOf = (inputs) => JSON.stringify(inputs.map(param));

const isByKey = () => param('by') === 'key';

/** @type {View<Data>} */
export const deadLetters = {
  heading: ([name = '']) => streamHeading(name),
  inputs: [...LIST_INPUTS, 'by', 'seq'],
  updates: 'manual',

  async load(context, previous) {
    const [{ session }, name, seq] = [context, context.names[0] ?? '', numberParam('seq')];
    /** @type {Data | undefined} */
    let data;
    try {
      const [info, selected] = await Promise.all([
        streamInfo(session, name),
        seq ? reader(session, name)({ seq }) : undefined,
      ]);
      data = { info, selected, ...startScans(context, info, previous) };
      return data;
    } finally {
      if (previous) stopScans(previous, data);
    }
  },

  close: stopScans,

  isComplete: ({ groups, list }) => !groups?.scan.error && !list?.scan.error,

  actions({ info: stream, groups, list }, context) {
    const now = () => (groups?.query === queryOf(COUNT_INPUTS) ? groups.startedAt : Date.now());
    const filter = () => parseFilter(param, stream.state.last_seq, now());
    return (
      Boolean(list?.letters.length) && [
        lettersButton(context, 'Replay all', { change: 'replay', stream, filter }),
        lettersButton(context, 'Discard all', { change: 'discard', stream, filter }),
      ]
    );
  },

  render({ info, selected, groups, list, invalid }, context) {
    const error = invalid || list?.scan.error || groups?.scan.error;
    return split(
      h(
        'div.view',
        {},
        filters(context.refresh),
        error && notice('bad', error),
        groups && groupCard(groups),
        list && listCard(list),
      ),
      messagePanel(context, info, selected),
    );
  },
};

/** @type {(data: Data, successor?: Data) => void} */
function stopScans({ groups, list }, successor) {
  if (groups !== successor?.groups) groups?.scan.stop();
  if (list !== successor?.list) list?.scan.stop();
}

/**
 * Keeps each scan whose inputs are unchanged, so choosing a group, a page or a letter does not count again.
 * @param {Context} context
 * @param {Stream} stream
 * @param {Data} [previous]
 */
function startScans({ session, redraw, reuse }, { config: { name }, state }, previous) {
  let { groups, list } = reuse(previous?.groups?.query === queryOf(COUNT_INPUTS) && previous) ?? {};
  // An age must mean the same time for the counts, each page and the actions.
  const startedAt = groups?.startedAt ?? Date.now();
  let filter;
  try {
    filter = parseFilter(param, state.last_seq, startedAt);
  } catch (error) {
    return { invalid: describe(error) };
  }
  if (!groups) {
    const [reasons, byKey] = [new Reasons(), isByKey()];
    const all = { ...filter, exact_reason: undefined, by_key: byKey || undefined };
    groups = { query: queryOf(COUNT_INPUTS), startedAt, scan: new Scan(), reasons, byKey };
    void groups.scan.run(
      (signal) => letterPages(session, name, 'count', all, signal),
      (page) => reasons.add(page.groups),
      redraw,
    );
  }
  if (list?.query !== queryOf(LIST_INPUTS)) {
    const part = {
      ...filter,
      start_seq: Math.max(numberParam('page'), filter.start_seq ?? 0),
      limit: PAGE_MESSAGES_MAX,
    };
    /** @type {Letter[]} */
    const letters = [];
    list = { query: queryOf(LIST_INPUTS), scan: new Scan(), letters };
    void list.scan.run(
      (signal) => letterPages(session, name, 'list', part, signal),
      (page) => letters.push(...(page.letters ?? [])),
      redraw,
    );
  }
  return { groups, list };
}

/** @param {() => void} refresh */
function filters(refresh) {
  const fields = FIELDS.map(([name, label, placeholder]) =>
    field(label, input(name, { value: param(name), placeholder })),
  );
  /** A typed reason replaces a clicked one. @param {Record<string, string>} edits */
  const clears = ({ reason }) => ({ seq: undefined, ...(reason && { exact_reason: undefined }) });
  return h('section.card', { 'aria-label': 'Filters' }, filterForm({ fields, refresh, clears, look: 'grid' }));
}

/** @param {Scan} scan */
const progress = (scan) =>
  scan.isRunning && [
    muted(`At sequence ${count(scan.next ?? 0)}`),
    button('close', 'Stop', { onclick: () => scan.stop() }),
  ];

/** @param {Groups} groups */
function groupCard({ scan, reasons, byKey }) {
  // A server that cannot count by key must leave the way back.
  if (reasons.total === 0 && !scan.isRunning && !(byKey && scan.error)) return undefined;
  const [noun, title] = byKey ? ['key', 'Key'] : ['reason', 'Reason'];
  /** @param {Group} group */
  const cell = ({ reason, key }) => {
    if (key) return opener({ key, ...FIRST_PAGE }, mono(key));
    return reason ? opener({ exact_reason: reason, ...FIRST_PAGE }, reason) : muted(byKey ? 'None' : 'None given');
  };
  /** @param {string} choice */
  const regroup = (choice) =>
    setParams({ by: choice === 'Key' ? 'key' : undefined, exact_reason: undefined, ...FIRST_PAGE });
  return card(
    `${scan.next ? 'At least ' : ''}${plural(reasons.total, 'dead letter')} by ${noun}`,
    [progress(scan), segments('Group by', ['Reason', 'Key'], title, regroup)],
    table({
      label: `${noun}s`,
      rows: reasons.largest,
      isSelected: ({ reason }) => reason !== '' && reason === param('exact_reason'),
      columns: [
        { title, class: 'fill', cell },
        { title: 'Consumer', class: 'minor', cell: (group) => muted(consumersOf(group)) },
        { title: 'Count', class: 'number', cell: (group) => count(group.count) },
      ],
    }),
    reasons.others > 0 &&
      h(
        'footer.pager',
        {},
        `${count(reasons.others)} more with other ${noun}s. Filter by ${byKey ? 'a key' : 'a part of the reason'} to find them.`,
      ),
  );
}

/** @param {List} list */
function listCard({ scan, letters }) {
  if (scan.error && letters.length === 0) return undefined;
  const chosen = param('exact_reason');
  return card(
    chosen ? `Reason: ${chosen}` : 'All reasons',
    [progress(scan), chosen && pageLink({ exact_reason: undefined, ...FIRST_PAGE }, 'Show all reasons')],
    table({
      label: 'dead letters',
      rows: letters,
      isSelected: ({ seq }) => seq === numberParam('seq'),
      empty:
        !scan.next &&
        (LIST_INPUTS.some(param)
          ? empty('search', 'No dead letter matches', `Change or clear a filter${chosen && ', or show all reasons'}.`)
          : empty(
              'good',
              'This stream holds no dead letters',
              "A consumer's page links to the stream that stores its dead letters.",
            )),
      columns: [
        { title: 'Sequence', cell: ({ seq }) => opener({ seq }, seq) },
        {
          title: 'Original subject and reason',
          class: 'fill',
          cell: ({ original_subject, reason }) => [mono(original_subject), h('small', {}, reason)],
        },
        { title: 'Consumer', class: 'minor', cell: ({ consumer }) => h('span.narrow', {}, consumer) },
        { title: 'Stored', class: 'number minor', cell: ({ time }) => muted(timestamp(time)) },
        { title: 'Size', class: 'number minor', cell: ({ size }) => muted(bytes(size)) },
      ],
    }),
    h(
      'footer.pager',
      {},
      h('span', {}, scan.isRunning ? 'Searching…' : `${count(letters.length)} on this page, oldest first.`),
      param('page') && pageLink({ page: undefined }, 'Oldest'),
      !scan.isRunning && scan.next && pageLink({ page: scan.next }, 'Newer'),
    ),
  );
}
