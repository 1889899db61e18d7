// Pages of a stream's messages, and one message in full.

/** @import { Page, Range, Reader, Stored } from '../api/messages.js' */
/** @import { Stream } from '../api/types.js' */
/** @import { View } from '../app/page.js' */
import { deadLetter } from '../api/dead-letters.js';
import { streamInfo } from '../api/jetstream.js';
import { readBackward, readForward, reader } from '../api/messages.js';
import { Search } from '../api/search.js';
import { bytes, clock, count, plural, timestamp } from '../model/format.js';
import { preview } from '../model/payload.js';
import { POSITION_EXAMPLES, isAge, parseEnd, parsePosition } from '../model/position.js';
import { Failure } from '../nats/failure.js';
import { checkFilter } from '../nats/subjects.js';
import { h } from '../ui/dom.js';
import { filterForm } from '../ui/filters.js';
import { numberParam, param } from '../ui/location.js';
import { pageLink, table } from '../ui/table.js';
import { button, empty, field, input, mono, muted, notice, select } from '../ui/widgets.js';
import { messagePanel } from './message.js';
import { opener, split, streamHeading } from './parts.js';

/** @typedef {Range & {text: string}} Selection The filters: subject, sequences, and a text in the payload. */
/** @typedef {{info: Stream, page: Page, query: string, selected?: Stored, invalid?: string}} Data */

const LIST_INPUTS = ['subject', 'text', 'from', 'order', 'page'];

const isOldestFirst = () => param('order') === 'oldest';

/** @type {View<Data>} */
export const messages = {
  heading: ([name = '']) => streamHeading(name),
  inputs: [...LIST_INPUTS, 'seq'],
  updates: 'manual',

  async load({ session, names: [name = ''], reuse, redraw }, previous) {
    const get = reader(session, name);
    const query = JSON.stringify(LIST_INPUTS.map(param));
    // Opening a message must not move the list under the pointer.
    const kept = reuse(previous?.query === query && previous);
    if (previous && !kept) stopSearch(previous);
    const info = kept?.info ?? (await streamInfo(session, name));
    try {
      const page = kept?.page ?? (await readPage(get, await readSelection(get, info), redraw));
      const seq = numberParam('seq');
      const selected = seq ? (page.messages.find((message) => message.seq === seq) ?? (await get({ seq }))) : undefined;
      return { info, page, query, selected };
    } catch (error) {
      if (!(error instanceof Failure) || error.kind !== 'invalid') throw error;
      return { info, page: { messages: [] }, query: '', invalid: error.message };
    }
  },

  close: stopSearch,
  isComplete: ({ page }) => !(page instanceof Search && page.error),

  render({ info, page, selected, invalid }, context) {
    return split(
      h(
        'section.card',
        { 'aria-label': 'Messages' },
        filters(context.refresh),
        invalid ? h('div.padded', {}, notice('bad', invalid)) : list(info, page),
      ),
      messagePanel(context, info, selected),
    );
  },
};

/** @param {{page: Page}} data */
function stopSearch({ page }) {
  if (page instanceof Search) page.isRunning = false;
}

/**
 * The messages that the filters select: this page and those that follow it.
 * @param {Reader} get
 * @param {Stream} info
 * @returns {Promise<Selection>}
 */
async function readSelection(get, { state }) {
  const [filter, text, from, isForward] = [param('subject') || '>', param('text'), param('from'), isOldestFirst()];
  checkFilter(filter);
  let { first_seq: first, last_seq: last } = state;
  // The list starts at a sequence or time, in either order. An age always selects the messages since then.
  const isLowerBound = isForward || isAge(from);
  const { seq, time } = (isLowerBound ? parsePosition : parseEnd)(from || '0', last);
  const later = time && ((await get({ start_time: time }))?.seq ?? last + 1);
  if (isLowerBound) first = Math.max(first, later || seq || 0);
  else last = Math.min(last, later ? later - 1 : seq || last);
  const page = numberParam('page');
  if (isForward) first = Math.max(first, page);
  else last = Math.min(last, page || last);
  return { filter, text, first, last };
}

/**
 * @param {Reader} get
 * @param {Selection} selection
 * @param {() => void} redraw
 */
async function readPage(get, { text, ...range }, redraw) {
  const isForward = isOldestFirst();
  const read = (/** @type {number} */ start) =>
    isForward ? readForward(get, { ...range, first: start }) : readBackward(get, { ...range, last: start });
  const page = await read(isForward ? range.first : range.last);
  if (!text) return page;
  const search = new Search();
  void search.run(text, page, read, redraw);
  return search;
}

/** @param {() => void} refresh */
function filters(refresh) {
  const fields = [
    field('Subject', input('subject', { value: param('subject'), placeholder: 'All subjects' })),
    field('Payload contains', input('text', { value: param('text') })),
    field('Sequence or time', input('from', { value: param('from'), placeholder: POSITION_EXAMPLES })),
    field(
      'Order',
      select(
        'order',
        [
          ['', 'Newest first'],
          ['oldest', 'Oldest first'],
        ],
        param('order'),
      ),
    ),
  ];
  return filterForm({ fields, refresh, clears: () => ({ seq: undefined }) });
}

/** What a search has covered. @param {Search} search */
function coverage({ isRunning, next, covered }) {
  if (isRunning) return ' so far';
  if (next === undefined && !param('from') && !param('page')) return ', which is all';
  const range = covered ? `, from sequence ${count(covered[0])} to ${count(covered[1])}` : '';
  if (next !== undefined) return `${range}. Click ${isOldestFirst() ? 'Newer' : 'Older'} to search further`;
  return `${range}. This search left out ${param('page') ? 'the earlier pages' : `what "${param('from')}" excludes`}`;
}

/** @param {Search} search */
function searchState(search) {
  const { isRunning, searched, error } = search;
  return h(
    'div.pager',
    {},
    h(
      'span',
      {},
      `Found ${count(search.messages.length)} in ${plural(searched, 'message')}${coverage(search)}. ${error}`,
    ),
    isRunning && button('close', 'Stop', { onclick: () => stopSearch({ page: search }) }),
  );
}

/**
 * @param {Stream} info
 * @param {Page} page
 */
function list({ state }, page) {
  const today = timestamp(Date.now()).slice(0, 10);
  const rows = table({
    label: 'messages',
    rows: page.messages,
    isSelected: ({ seq }) => seq === numberParam('seq'),
    empty:
      state.messages === 0
        ? empty('streams', 'The stream is empty', 'Refresh after a message has been published.')
        : empty('search', 'No message matches', 'Try another subject, another start, or the other order.'),
    columns: [
      { title: 'Sequence', cell: ({ seq }) => opener({ seq }, seq) },
      {
        title: 'Subject and payload',
        class: 'fill',
        cell: (message) => [
          mono(message.subject),
          deadLetter(message) && [muted(' was '), mono(deadLetter(message)?.subject)],
          h('small.mono', {}, preview(message.data)),
        ],
      },
      {
        title: 'Stored',
        class: 'number minor',
        cell: ({ time }) => muted(timestamp(time).startsWith(today) ? clock(time) : timestamp(time)),
      },
      { title: 'Size', class: 'number minor', cell: ({ size }) => muted(bytes(size)) },
    ],
  });
  return [
    page instanceof Search && searchState(page),
    (!(page instanceof Search) || page.messages.length > 0) && rows,
    h(
      'footer.pager',
      {},
      h('span', {}, `${plural(page.messages.length, 'message')}. Reading here consumes nothing.`),
      param('page') && pageLink({ page: undefined }, 'First page'),
      page.next !== undefined && pageLink({ page: page.next }, isOldestFirst() ? 'Newer' : 'Older'),
    ),
  ];
}
