// A table whose order and page are in the URL.

/** @import { Child } from './dom.js' */
/** @import { Changes } from './location.js' */
import { count } from '../model/format.js';
import { h } from './dom.js';
import { hrefWith, numberParam, param, setParams } from './location.js';
import { empty } from './widgets.js';

const PAGE_ROWS = 100;
const collator = new Intl.Collator('en', { numeric: true });

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => Child} cell
 * @property {(row: T) => string | number} [sort] Numbers sort largest first, and text from A to Z.
 * @property {string} [class] `number` aligns right, `minor` hides in narrow windows, `fill` takes the spare width.
 */

/**
 * @template T
 * @typedef {object} Table
 * @property {string} label
 * @property {Column<T>[]} columns
 * @property {T[]} rows
 * @property {Child} [empty] Shown if there are no rows and no search.
 * @property {string} [order] The title of the column that sorts by default.
 * @property {{total: number, size: number, isWhole?: boolean}} [window] The rows are one page of a list, or all of it.
 * @property {(row: T) => boolean} [isSelected]
 */

/**
 * @template T
 * @param {Table<T>} table
 */
export function table({ label, columns, rows, order = '', window, isSelected, empty: placeholder }) {
  if (rows.length === 0 && !window?.total) {
    return param('q')
      ? empty('search', `Nothing matches “${param('q')}”`, 'Check the spelling, or clear the search.')
      : placeholder;
  }
  const chosen = columns.find(({ title, sort }) => sort && title === param('sort'));
  const sorter = chosen ?? columns.find(({ title }) => title === order);
  const isReversed = chosen !== undefined && param('reverse') !== '';
  const sorted = sortRows(rows, sorter?.sort, isReversed);
  const isNumeric = rows[0] !== undefined && typeof sorter?.sort?.(rows[0]) === 'number';
  const isPaged = !window && order !== '';
  const offset = isPaged && numberParam('offset') >= rows.length ? 0 : numberParam('offset');
  /** @param {Column<T>} column */
  const heading = (column) => {
    const direction = isNumeric === isReversed ? 'ascending' : 'descending';
    const onclick = () => setParams({ sort: column.title, reverse: column === sorter && !isReversed ? 1 : undefined });
    return h(
      'th',
      { scope: 'col', class: column.class, 'aria-sort': column === sorter && direction },
      column.sort ? h('button', { type: 'button', onclick }, column.title) : column.title,
    );
  };
  /** @param {T} row */
  const line = (row) =>
    h(
      'tr',
      { class: isSelected?.(row) && 'selected' },
      columns.map((column) => h('td', { class: column.class }, column.cell(row))),
    );
  return [
    h(
      'div.scroll',
      { tabindex: 0, role: 'group', 'aria-label': `Table of ${label}` },
      h(
        'table',
        {},
        h('thead', {}, h('tr', {}, columns.map(heading))),
        h('tbody', {}, (isPaged ? sorted.slice(offset, offset + PAGE_ROWS) : sorted).map(line)),
      ),
    ),
    window
      ? !window.isWhole && pager(offset, window.size, window.total, sorter ? '; sorted within this page' : '')
      : isPaged && pager(offset, PAGE_ROWS, rows.length, ''),
  ];
}

/**
 * @template T
 * @param {T[]} rows
 * @param {Column<T>['sort']} key
 * @param {boolean} isReversed
 */
function sortRows(rows, key, isReversed) {
  if (!key) return rows;
  const keyed = rows.map((row) => ({ row, value: key(row) }));
  keyed.sort(({ value: a }, { value: b }) => {
    const order = typeof a === 'number' && typeof b === 'number' ? b - a : collator.compare(String(a), String(b));
    return isReversed ? -order : order;
  });
  return keyed.map(({ row }) => row);
}

/** A link to the top of another page of a list. @type {(changes: Changes, label: string) => Child} */
export const pageLink = (changes, label) =>
  h('a.button', { href: hrefWith(changes), onclick: () => scrollTo(0, 0) }, label);

/**
 * @param {number} offset
 * @param {number} size
 * @param {number} total
 * @param {string} remark
 */
function pager(offset, size, total, remark) {
  if (total <= size && offset === 0) return undefined;
  return h(
    'footer.pager',
    {},
    h(
      'span',
      {},
      `${count(Math.min(offset + 1, total))}–${count(Math.min(offset + size, total))} of ${count(total)}${remark}`,
    ),
    offset > 0 && pageLink({ offset: Math.max(0, offset - size) || undefined }, 'Previous'),
    offset + size < total && pageLink({ offset: offset + size }, 'Next'),
  );
}
