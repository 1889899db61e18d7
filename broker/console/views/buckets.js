// The list of key-value buckets and object stores.

/** @import { View } from '../app/page.js' */
import { listBuckets } from '../api/buckets.js';
import { SURVEY_STREAMS_MAX } from '../api/jetstream.js';
import { ago, bytes, count, plural, some } from '../model/format.js';
import { severity, problemsOf } from '../model/problems.js';
import { h } from '../ui/dom.js';
import { table } from '../ui/table.js';
import { card, commandLine, empty, isFound, link, muted, notice, searchBox, status } from '../ui/widgets.js';

/** @type {View<Awaited<ReturnType<typeof listBuckets>>>} */
export const buckets = {
  heading: () => ({ title: 'Buckets' }),
  load: ({ session }) => listBuckets(session),
  isComplete: ({ unavailable }) => unavailable.length === 0,

  render({ buckets: all, unavailable, total }) {
    const rows = all.filter(({ name }) => isFound(name));
    return [
      unavailable.length > 0 &&
        notice('warn', `Cannot read ${some(unavailable.map(({ name }) => name))}. ${unavailable[0]?.reason}`),
      total > SURVEY_STREAMS_MAX &&
        notice('info', `Up to ${count(SURVEY_STREAMS_MAX)} buckets of each kind are listed.`),
      card(
        plural(rows.length, 'bucket'),
        searchBox('Search buckets'),
        table({
          label: 'buckets',
          rows,
          order: 'Bucket',
          empty: empty(
            'buckets',
            'No buckets yet',
            'Create a KeyValue or ObjectStore resource, or use the nats CLI:',
            commandLine('nats kv add settings'),
          ),
          columns: [
            {
              title: 'Bucket',
              class: 'fill',
              sort: ({ name }) => name,
              cell: ({ kind, name, stream }) => [
                link(['buckets', kind, name], name),
                h('small', {}, stream.config.description),
              ],
            },
            {
              title: 'Kind',
              sort: ({ kind }) => kind,
              cell: ({ kind }) => (kind === 'kv' ? 'Key-value' : 'Object store'),
            },
            {
              title: 'Status',
              class: 'minor',
              sort: ({ stream }) => severity(problemsOf(stream)),
              cell: ({ stream }) => status(problemsOf(stream)),
            },
            {
              title: 'Keys, with deleted',
              class: 'number minor',
              sort: ({ kind, stream }) => (kind === 'kv' ? (stream.state.num_subjects ?? 0) : -1),
              cell: ({ kind, stream }) => kind === 'kv' && count(stream.state.num_subjects ?? 0),
            },
            {
              title: 'Size',
              class: 'number',
              sort: ({ stream }) => stream.state.bytes,
              cell: ({ stream }) => bytes(stream.state.bytes),
            },
            {
              title: 'Replicas',
              class: 'number minor',
              cell: ({ stream }) => [`R${stream.config.num_replicas} `, muted(stream.config.storage)],
            },
            {
              title: 'Changed',
              class: 'number minor',
              sort: ({ stream }) => Date.parse(stream.state.last_ts),
              cell: ({ stream }) => muted(ago(stream.state.last_ts)),
            },
          ],
        }),
      ),
    ];
  },
};
