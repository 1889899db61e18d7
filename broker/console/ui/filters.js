// The form that filters a list. Each field is a parameter of the URL, and a page's position is none of them.

/** @import { Child } from './dom.js' */
/** @import { Changes } from './location.js' */
import { h, submitting } from './dom.js';
import { hrefWith, param } from './location.js';

/** Searches for text, in which spaces count. */
const VERBATIM = ['text', 'contains', 'reason'];

/** The fields that differ from the URL. @param {HTMLFormElement} form */
function editsOf(form) {
  const entries = [...new FormData(form)].flatMap(([name, value]) =>
    typeof value === 'string' ? [[name, VERBATIM.includes(name) ? value : value.trim()]] : [],
  );
  return /** @type {Record<string, string>} */ (
    Object.fromEntries(entries.filter(([name = '', value]) => value !== param(name)))
  );
}

/**
 * Its button starts at the first page, and reads the list again.
 * @param {object} form
 * @param {Child[]} form.fields
 * @param {() => void} form.refresh
 * @param {(edits: Record<string, string>) => Changes} form.clears The other parameters that it removes.
 * @param {string} [form.look]
 */
export function filterForm({ fields, refresh, clears, look }) {
  const onsubmit = submitting((_, { target }) => {
    const edits = editsOf(/** @type {HTMLFormElement} */ (target));
    location.hash = hrefWith({ ...edits, page: undefined, ...clears(edits) });
    if (Object.keys(edits).length === 0) refresh();
  });
  return h('form.toolbar.filters', { class: look, onsubmit }, fields, h('button.button', {}, 'Show'));
}

/** Puts what the user has typed into the URL, so that an action on the list uses the filter on the screen. */
export function applyFilters() {
  const form = document.querySelector('main form.filters');
  if (form instanceof HTMLFormElement && Object.keys(editsOf(form)).length > 0) form.requestSubmit();
}
