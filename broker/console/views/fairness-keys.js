// The rules of a consumer's fairness keys, and pages of those keys.

/** @import { JobPage, Key } from '../api/jobs.js' */
/** @import { Consumer } from '../api/types.js' */
/** @import { Context, View } from '../app/page.js' */
import { rulesButton } from '../actions/jobs.js';
import { consumerInfo } from '../api/jetstream.js';
import { PAGE_ENTRIES, orReason, readJobs } from '../api/jobs.js';
import { optionCommand } from '../model/command.js';
import { duration, plural } from '../model/format.js';
import { failureRate, rulesOf } from '../model/jobs.js';
import { h, submitting } from '../ui/dom.js';
import { href, param } from '../ui/location.js';
import { table } from '../ui/table.js';
import { card, codeBlock, commandLine, empty, lookup, muted, notice, padded } from '../ui/widgets.js';
import { holdBadge, jobsPath, keyLink, pageFooter, unreadNotice } from './jobs.js';
import { consumerHeading, figure } from './parts.js';

/** `page` is a reason if the keys cannot be listed. @type {View<{info: Consumer, page?: JobPage | string}>} */
export const fairnessKeys = {
  heading: consumerHeading,
  inputs: ['page'],

  async load({ session, names: [stream = '', consumer = ''] }) {
    const info = await consumerInfo(session, stream, consumer);
    if (!info.config.fairness_key) return { info };
    const query = { start: param('page') || undefined, limit: PAGE_ENTRIES };
    return { info, page: await orReason(readJobs(session, 'KEYS', { stream, consumer }, query)) };
  },

  isComplete: ({ page }) => typeof page !== 'string' && page?.complete !== false,

  render({ info, page }, context) {
    if (page) return [ruleCard(info, context), typeof page === 'object' && unreadNotice(page), keyCard(info, page)];
    return h(
      'div.card',
      {},
      empty(
        'consumers',
        'This consumer has no fairness key',
        'With one, tenants take turns, and rules can give each a priority and limits. If the second token of a subject is the tenant:',
        commandLine(optionCommand(info, 'myelin.dev/fairness-key', 'tokens:2')),
      ),
    );
  },
};

/** @type {(info: Consumer, context: Context) => import('../ui/dom.js').Child} */
function ruleCard(info, context) {
  const rules = rulesOf(info.config.key_rules);
  return card(
    'Key rules',
    rulesButton(context, info),
    padded(
      rules.length > 0
        ? h('div.rules', {}, codeBlock('Rules', rules.join('\n')))
        : muted('There are none, so all keys take turns, without limits of their own.'),
    ),
  );
}

/** @type {(info: Consumer, page: JobPage | string) => import('../ui/dom.js').Child} */
function keyCard(info, page) {
  const open = submitting((value) => (location.hash = href(jobsPath(info), { key: value('wanted').trim() })));
  /** @type {(title: string, state: 'waiting' | 'running' | 'retrying' | 'unknown', look?: string) => import('../ui/table.js').Column<Key>} */
  const jobs = (title, state, look = 'number') => ({ title, class: look, cell: (key) => figure(key[state]) });
  return card(
    'Fairness keys',
    [muted(`By ${info.config.fairness_key}`), lookup('Name of a key', open)],
    typeof page === 'string'
      ? padded(notice('warn', `Cannot list the keys. ${page}`))
      : [
          table({
            label: 'fairness keys',
            rows: page.keys ?? [],
            empty: page.complete && padded(muted(`No ${param('page') && 'further '}key has an unfinished job.`)),
            columns: [
              {
                title: 'Key and rule',
                class: 'fill',
                cell: ({ key, rule }) => [keyLink(info, key), h('small', {}, rule)],
              },
              { title: 'Held back by', cell: holdBadge },
              jobs('Waiting', 'waiting'),
              jobs('Running', 'running'),
              jobs('Retrying', 'retrying', 'number minor'),
              jobs('Unknown', 'unknown', 'number minor'),
              {
                title: 'Oldest job',
                class: 'number minor',
                cell: ({ oldest_unfinished: age }) => (age > 0 ? duration(age / 1e6) : '–'),
              },
              { title: 'Failure rate', class: 'number minor', cell: (key) => failureRate(key)[0] },
            ],
          }),
          pageFooter(page, `${plural(page.keys?.length ?? 0, 'key')} on this page, by name.`),
        ],
  );
}
