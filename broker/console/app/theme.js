// The colour theme. It follows the system until the user switches, and is the only thing that the browser stores.

const STORAGE_KEY = 'myelin-theme';
const root = document.documentElement;

/** Browsers can forbid storage; the choice then lasts until the page is reloaded. */
function storage() {
  try {
    return localStorage;
  } catch {
    return undefined;
  }
}

export function restoreTheme() {
  root.dataset.theme = storage()?.getItem(STORAGE_KEY) ?? '';
}

export function switchTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const next = (root.dataset.theme || system) === 'dark' ? 'light' : 'dark';
  root.dataset.theme = next === system ? '' : next;
  storage()?.setItem(STORAGE_KEY, root.dataset.theme);
}
