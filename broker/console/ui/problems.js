// The verdict at the top of an overview, and the problems behind it.

/** @import { Problem } from '../model/problems.js' */
import { count, plural } from '../model/format.js';
import { h } from './dom.js';
import { icon } from './icons.js';
import { href, hrefWith, param } from './location.js';
import { badge } from './widgets.js';

const SHOWN_AT_FIRST = 6;
const SHOWN_MAX = 500;

/**
 * @param {Problem[]} problems Worst first.
 * @param {string} scope What was checked.
 */
export function verdict(problems, scope, isComplete = true) {
  const faults = problems.filter(({ tone }) => tone !== 'info');
  const tone = faults[0]?.tone ?? (isComplete ? 'good' : 'info');
  const title =
    faults.length > 0
      ? `${plural(faults.length, 'problem')} need${faults.length > 1 ? '' : 's'} attention`
      : isComplete
        ? 'No problems found'
        : 'Not everything was checked';
  const shown = problems.slice(0, param('problems') ? SHOWN_MAX : SHOWN_AT_FIRST);
  return h(
    'section.card.verdict',
    { 'aria-label': 'Problems' },
    h('header', { class: tone }, h('div.halo', {}, icon(tone)), h('div', {}, h('h2', {}, title), h('p', {}, scope))),
    shown.length > 0 &&
      h(
        'ul',
        {},
        shown.map(({ tone: own, label, where, detail, path }) =>
          h(
            'li',
            {},
            h(
              path ? 'a.problem' : 'div.problem',
              { href: path && href(path) },
              h('span', {}, badge(own, label)),
              h('strong', {}, where),
              h('span.muted', {}, detail),
              path && icon('next'),
            ),
          ),
        ),
      ),
    shown.length < problems.length &&
      h(
        'footer.pager',
        {},
        h('span', {}, `${count(shown.length)} of ${count(problems.length)}`),
        !param('problems') && h('a.button', { href: hrefWith({ problems: 'all' }) }, 'Show more'),
      ),
  );
}
