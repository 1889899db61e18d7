// The keys of a bucket, and the value and history of one.

/** @import { Bucket } from '../api/buckets.js' */
/** @import { Page, Stored } from '../api/messages.js' */
/** @import { Context, View } from '../app/page.js' */
/** @import { Entries } from './entries.js' */
import { addKeyButton, keyButtons } from '../actions/key.js';
import { downloadButton } from '../actions/stream.js';
import { entryPrefix, removal, streamName } from '../api/buckets.js';
import { readBackward, reader } from '../api/messages.js';
import { ago, bytes, plural, timestamp } from '../model/format.js';
import { preview } from '../model/payload.js';
import { checkLiteral } from '../nats/subjects.js';
import { h } from '../ui/dom.js';
import { hrefWith, numberParam, param } from '../ui/location.js';
import { messageBody } from '../ui/message.js';
import { table } from '../ui/table.js';
import { badge, card, empty, facts, mono, muted, notice, searchBox } from '../ui/widgets.js';
import { loadEntries, streamLink, truncation } from './entries.js';
import { opener, split } from './parts.js';

/** @type {(context: Context) => Bucket} */
const bucketOf = ({ names: [name = ''] }) => ({ kind: 'kv', name });

/** @typedef {{latest: Stored, shown?: Stored, page: Page}} Revisions */

/** @type {View<{entries: Entries, key: string, revisions?: Revisions}>} */
export const keys = {
  heading: ([name = '']) => ({ title: name, parents: [['Buckets', ['buckets']]] }),
  inputs: ['q', 'offset', 'key', 'revision', 'older'],
  updates: 'manual',

  async load(context, previous) {
    const [bucket, key] = [bucketOf(context), param('key')];
    const entries = await loadEntries(context, bucket, previous?.entries);
    if (!key) return { entries, key };
    const [get, filter] = [reader(context.session, streamName(bucket)), entryPrefix(bucket) + key];
    checkLiteral(filter);
    const latest = await get({ last_by_subj: filter });
    if (!latest) return { entries, key };
    const seq = numberParam('revision') || latest.seq;
    const page = await readBackward(get, {
      filter,
      first: 1,
      last: Math.min(numberParam('older') || latest.seq, latest.seq),
    });
    const shown = seq === latest.seq ? latest : await get({ seq });
    return { entries, key, revisions: { latest, page, shown: shown?.subject === filter ? shown : undefined } };
  },

  actions: (_, context) => [streamLink(bucketOf(context)), addKeyButton(context, bucketOf(context))],

  render({ entries, key, revisions }, context) {
    const list = card(
      `${plural(entries.window.total, 'key')}, counting deleted ones`,
      searchBox('Search, or use * and >'),
      table({
        label: 'keys',
        rows: entries.rows,
        window: entries.window,
        isSelected: ({ name }) => name === key,
        empty: empty('buckets', 'The bucket has no keys'),
        columns: [
          {
            title: 'Key and value',
            class: 'fill',
            cell: ({ name, latest }) => [
              opener({ key: name, revision: undefined, older: undefined }, mono(name)),
              h('small.mono', {}, latest && summary(latest)),
            ],
          },
          { title: 'Revision', class: 'number', cell: ({ latest }) => latest?.seq },
          { title: 'Size', class: 'number minor', cell: ({ latest }) => latest && muted(bytes(latest.data.length)) },
          { title: 'Changed', class: 'number minor', cell: ({ latest }) => latest && muted(ago(latest.time)) },
        ],
      }),
    );
    return [
      truncation(entries),
      split(
        list,
        key !== '' && { title: key, closes: ['key', 'revision', 'older'], body: detail(context, key, revisions) },
      ),
    ];
  },
};

/** @param {Stored} revision */
function summary(revision) {
  const reason = removal(revision);
  return reason ? badge('plain', reason) : preview(revision.data);
}

/**
 * @param {Context} context
 * @param {string} key
 * @param {Revisions | undefined} revisions
 */
function detail(context, key, revisions) {
  if (!revisions) return empty('search', 'The bucket does not have this key');
  const { latest, shown, page } = revisions;
  return [
    shown
      ? facts([
          [
            'Revision',
            [
              shown.seq,
              ' ',
              shown === latest ? badge('plain', removal(shown) ?? 'Current') : badge('warn', 'Superseded'),
            ],
          ],
          ['Written', timestamp(shown.time)],
        ])
      : notice('warn', `The bucket does not have revision ${param('revision')} of this key.`),
    h(
      'div.actions',
      {},
      keyButtons(context, bucketOf(context), key, latest),
      shown && downloadButton(key, shown.seq, shown.data),
    ),
    shown && messageBody(shown),
    h('h3', {}, 'History'),
    h(
      'div.inset',
      {},
      table({
        label: 'revisions',
        rows: page.messages,
        isSelected: ({ seq }) => seq === shown?.seq,
        columns: [
          { title: 'Revision', cell: ({ seq }) => opener({ revision: seq }, seq) },
          { title: 'Value', class: 'fill', cell: (revision) => mono(summary(revision)) },
          { title: 'Written', class: 'number', cell: ({ time }) => muted(ago(time)) },
        ],
      }),
    ),
    h(
      'div.actions',
      {},
      param('older') && h('a.button', { href: hrefWith({ older: undefined }) }, 'Newest revisions'),
      page.next !== undefined && h('a.button', { href: hrefWith({ older: page.next }) }, 'Older revisions'),
    ),
  ];
}
