// Short confirmations, and the actions that need nothing more: copying and downloading.

import { h, render } from './dom.js';
import { icon } from './icons.js';

const SHOWN_MS = 6000;

/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;

/**
 * @param {string} text
 * @param {'good' | 'warn'} [tone]
 */
export function toast(text, tone = 'good') {
  const region = /** @type {HTMLElement} */ (document.getElementById('toast'));
  render(region, h('div.toast', { class: tone }, icon(tone), h('span', {}, text)));
  clearTimeout(timer);
  timer = setTimeout(() => render(region, []), SHOWN_MS);
}

/** @param {string} text */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    toast('Copied.');
  } catch {
    toast('The browser does not let this page copy. Select the text instead.', 'warn');
  }
}

/**
 * @param {string} name
 * @param {Uint8Array} data
 */
export function download(name, data) {
  const link = document.createElement('a');
  // With any type that a browser displays, a payload could run as a page of this origin.
  link.href = URL.createObjectURL(new Blob([data.slice()], { type: 'application/octet-stream' }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
