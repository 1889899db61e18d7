// The names and sizes of a store's objects.

/** @import { View } from '../app/page.js' */
/** @import { Entries } from './entries.js' */
import { objectInfo, objectName } from '../api/buckets.js';
import { ago, bytes, count, plural } from '../model/format.js';
import { h } from '../ui/dom.js';
import { table } from '../ui/table.js';
import { badge, card, empty, mono, muted, searchBox } from '../ui/widgets.js';
import { loadEntries, streamLink, truncation } from './entries.js';

/** @type {View<Entries>} */
export const objects = {
  heading: ([name = '']) => ({ title: name, parents: [['Buckets', ['buckets']]] }),
  inputs: ['q', 'offset'],
  updates: 'manual',
  load: (context, previous) => loadEntries(context, { kind: 'objects', name: context.names[0] ?? '' }, previous),
  actions: (_, { names: [name = ''] }) => streamLink({ kind: 'objects', name }),

  render(entries) {
    const rows = entries.rows.map(({ name, latest }) => ({
      name: objectName(name),
      time: latest?.time,
      info: latest && objectInfo(latest),
    }));
    return [
      truncation(entries),
      card(
        plural(entries.window.total, 'object'),
        searchBox('Search objects'),
        table({
          label: 'objects',
          rows,
          order: 'Object',
          window: entries.window,
          empty: empty('buckets', 'The store has no objects', 'Add one with nats object put.'),
          columns: [
            {
              title: 'Object',
              class: 'fill',
              sort: ({ name }) => name,
              cell: ({ name, info }) => [mono(name), h('small', {}, info?.description)],
            },
            {
              title: 'Size',
              class: 'number',
              sort: ({ info }) => info?.size ?? 0,
              cell: ({ info }) => info && (info.isDeleted ? badge('plain', 'Deleted') : bytes(info.size)),
            },
            { title: 'Chunks', class: 'number minor', cell: ({ info }) => info && count(info.chunks) },
            {
              title: 'Changed',
              class: 'number',
              sort: ({ time }) => Date.parse(time ?? '') || 0,
              cell: ({ time }) => time && muted(ago(time)),
            },
          ],
        }),
      ),
    ];
  },
};
