// The small parts that views are made of.

/** @import { Problem } from '../model/problems.js' */
/** @import { Child, Props } from './dom.js' */
/** @import { IconName } from './icons.js' */
import { NEARLY_FULL } from '../model/problems.js';
import { h } from './dom.js';
import { icon } from './icons.js';
import { href, param, setParams } from './location.js';
import { copy } from './toast.js';

/** @typedef {'good' | 'info' | 'warn' | 'bad'} Tone */

/** @type {(title: string, extra: Child, ...body: Child[]) => Child} */
export const card = (title, extra, ...body) =>
  h('section.card', { 'aria-label': title }, h('header', {}, h('h2', {}, title), h('div.extra', {}, extra)), ...body);

/** @type {(...content: Child[]) => Child} */
export const padded = (...content) => h('div.padded', {}, ...content);

/** @type {(tone: Tone | 'plain', text: string) => Child} */
export const badge = (tone, text) => h('span.badge', { class: tone }, text);

/** @type {(text: Child) => Child} */
export const mono = (text) => h('span.mono', {}, text);

/** @type {(text: Child) => Child} */
export const muted = (text) => h('span.muted', {}, text);

/** @type {(path: string[], text: Child, query?: import('./location.js').Changes) => Child} */
export const link = (path, text, query) => h('a', { href: href(path, query) }, text);

/** The worst of some problems, as a badge. @param {Problem[]} problems */
export const status = ([worst]) => (worst ? badge(worst.tone, worst.label) : badge('good', 'Healthy'));

/** @type {(tone: Tone, ...content: Child[]) => Child} */
export const notice = (tone, ...content) =>
  h('div.notice', { class: tone, role: tone === 'bad' ? 'alert' : undefined }, icon(tone), h('div', {}, ...content));

/** The problems of the one thing that a view shows. @type {(problems: Problem[], remedyOf?: (problem: Problem) => Child) => Child} */
export const notices = (problems, remedyOf) =>
  h(
    'div.notices',
    {},
    problems.map((problem) => {
      const remedy = remedyOf?.(problem);
      return notice(
        problem.tone,
        h('strong', {}, `${problem.label}. `),
        problem.detail,
        remedy && h('div.remedy', {}, remedy),
      );
    }),
  );

/** @type {(symbol: IconName, title: string, ...advice: Child[]) => Child} */
export const empty = (symbol, title, ...advice) =>
  h(
    'div.empty',
    {},
    h('div.halo', {}, icon(symbol)),
    h('p.title', {}, title),
    advice.map((line) => h('div', {}, line)),
  );

/** @param {[label: string, value: Child, note?: Child][]} figures */
export const stats = (figures) =>
  h(
    'dl.stats',
    {},
    figures.map(([label, value, note]) =>
      h('div', {}, h('dt', {}, label), h('dd.value', {}, value), h('dd.note', {}, note)),
    ),
  );

/** Rows without a value are left out. @param {[label: Child, value: Child][]} rows */
export const facts = (rows) =>
  h(
    'dl.facts',
    {},
    rows.filter(([, value]) => value || value === 0).map(([label, value]) => [h('dt', {}, label), h('dd', {}, value)]),
  );

/**
 * @param {number} used
 * @param {number} limit Not positive if there is none.
 * @param {(value: number) => string} format
 * @param {string} [limitText] A configured limit, which `format` would round.
 */
export function meter(used, limit, format, limitText = format(limit)) {
  const share = limit > 0 ? Math.min(used / limit, 1) : 0;
  return h(
    'div.meter',
    {},
    h('div', {}, format(used), muted(limit > 0 ? ` of ${limitText}` : ', no limit')),
    limit > 0 &&
      h('div.track', {}, h('div.fill', { class: share >= NEARLY_FULL && 'warn', style: { width: `${share * 100}%` } })),
  );
}

/** @type {(symbol: IconName, label: string, props: Props) => Child} */
export const button = (symbol, label, props) => h('button.button', { type: 'button', ...props }, icon(symbol), label);

/** @type {(symbol: IconName, label: string, onclick: () => unknown) => Child} */
export const iconButton = (symbol, label, onclick) =>
  h('button.button.quiet', { type: 'button', 'aria-label': label, title: label, onclick }, icon(symbol));

/** @type {(label: string, control: Child, hint?: Child) => Child} */
export const field = (label, control, hint) =>
  h('div.field', {}, h('label', {}, h('span', {}, label), control), hint && h('small', {}, hint));

/** @type {(name: string, props?: Props) => Child} */
export const input = (name, props) =>
  h('input', { name, autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off', ...props });

/** @type {(name: string, options: [value: string, label: string][], chosen?: string) => Child} */
export const select = (name, options, chosen) =>
  h(
    'select',
    { name, key: chosen },
    options.map(([value, label]) => h('option', { value, selected: value === chosen }, label)),
  );

/**
 * @template {string} T
 * @param {string} label
 * @param {readonly T[]} options
 * @param {T} chosen
 * @param {(option: T) => void} choose
 */
export const segments = (label, options, chosen, choose) =>
  h(
    'div.segments',
    { role: 'group', 'aria-label': label },
    options.map((option) =>
      h('button', { type: 'button', 'aria-pressed': String(option === chosen), onclick: () => choose(option) }, option),
    ),
  );

/** @type {ReturnType<typeof setTimeout> | undefined} */
let searchTimer;

/** Sets the parameter `q` after a pause in typing. @param {string} label */
export function searchBox(label) {
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => target.isConnected && setParams({ q: target.value, offset: undefined }), 150);
  };
  return h(
    'div.search',
    {},
    icon('search'),
    input('q', { type: 'search', value: param('q'), placeholder: label, 'aria-label': label, oninput }),
  );
}

/** A box whose text, `wanted`, names one thing to open. @type {(label: string, onsubmit: (event: SubmitEvent) => void) => Child} */
export const lookup = (label, onsubmit) =>
  h(
    'form.lookup',
    { onsubmit },
    h('div.search', {}, icon('search'), input('wanted', { required: true, placeholder: label, 'aria-label': label })),
    h('button.button', {}, 'Look up'),
  );

/** Whether any of some texts contains the search. @param {(string | undefined)[]} texts */
export function isFound(...texts) {
  const wanted = param('q').trim().toLowerCase();
  return texts.some((text) => text?.toLowerCase().includes(wanted));
}

/** @param {string} text */
export const commandLine = (text) =>
  h(
    'div.command',
    {},
    h('code', {}, text),
    iconButton('copy', 'Copy the command', () => copy(text)),
  );

/** @type {(label: string, ...content: Child[]) => Child} */
export const codeBlock = (label, ...content) =>
  h('pre', { tabindex: 0, role: 'group', 'aria-label': label }, ...content);
