// Changes to a key. Each names the revision that the user saw, so it cannot overwrite a newer value.

/** @import { Bucket } from '../api/buckets.js' */
/** @import { Stored } from '../api/messages.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Headers } from '../nats/protocol.js' */
import { entryPrefix, removal, streamName } from '../api/buckets.js';
import { checked } from '../api/jetstream.js';
import { reader } from '../api/messages.js';
import { natsCommand } from '../model/command.js';
import { RENDERED_BYTES_MAX, asText } from '../model/payload.js';
import { toBytes } from '../nats/bytes.js';
import { Failure } from '../nats/failure.js';
import { header } from '../nats/protocol.js';
import { h } from '../ui/dom.js';
import { field, input, notice } from '../ui/widgets.js';
import { actionButton } from './button.js';

const WRONG_LAST_SEQUENCE = [10_071, 10_164];

/**
 * Resolves with the new revision.
 * @param {Context} context
 * @param {Bucket} bucket
 * @param {Pick<Stored, 'subject'> & Partial<Stored>} seen The key's latest revision, or only its subject if it has none.
 * @param {string} value
 * @param {Headers} [headers]
 * @returns {Promise<number>}
 */
async function write({ session }, bucket, { subject, seq = 0, time }, value, headers = []) {
  const changed = new Failure(
    'api',
    'The key has changed since you opened it, so nothing was written. Cancel, and check its new value.',
  );
  // A bucket that was created again reuses revisions, but not times.
  if (seq && (await reader(session, streamName(bucket))({ seq }))?.time !== time) throw changed;
  const ack = await session.write(subject, toBytes(value), [
    ...headers,
    ['Nats-Expected-Last-Subject-Sequence', String(seq)],
  ]);
  if (WRONG_LAST_SEQUENCE.includes(ack.error?.err_code)) throw changed;
  return checked(ack).seq;
}

/** @param {string} text */
const valueField = (text) => field('Value', h('textarea', { name: 'value', rows: 7, spellcheck: 'false' }, text));

/**
 * @param {Context} context
 * @param {Bucket} bucket
 */
export function addKeyButton(context, bucket) {
  return actionButton(
    context,
    { icon: 'edit', label: 'Add key', subject: `${entryPrefix(bucket)}>` },
    {
      title: `Add a key to ${bucket.name}`,
      verb: 'Add',
      body: [
        field(
          'Key',
          input('key', { required: true, pattern: String.raw`[\-\/=.\w]+` }),
          'Letters, digits and - / _ = .',
        ),
        valueField(''),
      ],
      command: (value) => natsCommand('kv create', [bucket.name, value('key'), value('value')]),
      run: async (value) => {
        const subject = entryPrefix(bucket) + value('key');
        const latest = await reader(context.session, streamName(bucket))({ last_by_subj: subject });
        if (latest && !removal(latest))
          throw new Failure('invalid', `The key ${value('key')} exists. Open it to change its value.`);
        return `Added ${value('key')} as revision ${await write(context, bucket, latest ?? { subject }, value('value'))}.`;
      },
    },
  );
}

/**
 * @param {Context} context
 * @param {Bucket} bucket
 * @param {string} key
 * @param {Stored} latest
 */
export function keyButtons(context, bucket, key, latest) {
  const subject = entryPrefix(bucket) + key;
  // A text field would corrupt other values: it also turns CR LF into LF.
  const text = latest.data.length <= RENDERED_BYTES_MAX ? asText(latest.data) : undefined;
  const obstacle =
    (text === undefined || text.includes('\r')) &&
    'The value is binary, has carriage returns, or is too large to edit here.';
  const ttl = !removal(latest) && header(latest, 'Nats-TTL');
  return [
    actionButton(
      context,
      { icon: 'edit', label: 'Edit', subject, obstacle },
      {
        title: `Edit ${key}`,
        verb: 'Save',
        body: [
          h('p', {}, `The value is saved only if the key is still at revision ${latest.seq}.`),
          valueField(text ?? ''),
          ttl && notice('warn', `This value was written with a TTL of its own (${ttl}). The new value will have none.`),
        ],
        command: (value) => natsCommand('kv update', [bucket.name, key, value('value'), String(latest.seq)]),
        run: async (value) => `Saved ${key} as revision ${await write(context, bucket, latest, value('value'))}.`,
      },
    ),
    actionButton(
      context,
      { icon: 'remove', label: 'Delete', subject, obstacle: removal(latest) !== undefined && 'The key has no value.' },
      {
        title: `Delete ${key}`,
        verb: 'Delete',
        name: key,
        body: h('p', {}, `The key is deleted only if it is still at revision ${latest.seq}. Watchers are notified.`),
        command: () => natsCommand('kv del', [bucket.name, key]),
        run: async () =>
          `Deleted ${key} in revision ${await write(context, bucket, latest, '', [['KV-Operation', 'DEL']])}.`,
      },
    ),
  ];
}
