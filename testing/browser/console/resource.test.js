// The Kubernetes resource that the console makes of a configuration.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { consumerResource, manifestOf, streamResource } from '../../../broker/console/model/resource.js';

const read = (/** @type {string} */ path) => readFileSync(join(import.meta.dirname, '../../..', path), 'utf8');

/** Every option of the server, set to 1. @type {(file: string, type: string) => Record<string, unknown>} */
function optionsOf(file, type) {
  const [, body = ''] =
    new RegExp(`pub struct ${type} \\{(.*?)\\n\\}`, 's').exec(read(`crates/api/src/jetstream/${file}`)) ?? [];
  const options = [...body.matchAll(/pub (\w+):/g)].map(([, name]) => [name, 1]);
  assert.ok(options.length > 30, `${file} has ${type}`);
  return Object.fromEntries(options);
}

/** The fields that the reference of a CRD lacks. @type {(kind: string, value: unknown, path?: string) => string[]} */
function unknownFields(kind, value, path = 'spec') {
  if (Array.isArray(value)) return value.flatMap((item) => unknownFields(kind, item, path));
  if (typeof value !== 'object' || path === 'spec.metadata') return [];
  const page = read(`docs/reference/crds/${kind}.md`).replaceAll('`', '');
  // A nested object has its fields in the table of its parent's section, after its name.
  const [section = '', ...nested] = path.split('.').slice(1);
  const table = page.split(/^#+ /m).find((part) => part.startsWith(section ? `spec.${section}\n` : 'spec\n')) ?? '';
  return Object.entries(value ?? {}).flatMap(([field, item]) =>
    table.replaceAll('[]', '').includes(`| ${[...nested, field].join('.')} |`)
      ? unknownFields(kind, item, `${path}.${field}`)
      : [`${path}.${field}`],
  );
}

test('every option of a stream has its field in the CRD', () => {
  const transform = { src: 'a', dest: 'b' };
  const source = {
    name: 'a',
    opt_start_seq: 1,
    opt_start_time: '2027-01-01T00:00:00Z',
    filter_subject: 'a',
    subject_transforms: [transform],
    external: { api: 'a', deliver: 'b' },
    consumer: { name: 'a', deliver_subject: 'b' },
  };
  const resource = streamResource({
    ...optionsOf('stream_documents.rs', 'StreamConfig'),
    name: '$Orders_EU',
    mirror: source,
    sources: [source],
    placement: { cluster: 'a', tags: ['b'] },
    subject_transform: transform,
    republish: { ...transform, headers_only: true },
    consumer_limits: { inactive_threshold: 90e9, max_ack_pending: 1 },
    metadata: { team: 'a', '_nats.level': '1', 'myelin.dev/direct-gets': 'replicas', 'myelin.dev/start': '1' },
  });
  const { metadata, spec } = manifestOf(resource, { name: 'demo', account: 'SHOP' });
  assert.deepEqual(unknownFields('stream', { ...spec, typo: 1 }), ['spec.typo']);
  assert.equal(metadata.name, 'orders-eu');
  assert.deepEqual(resource.spec.republish, { source: 'a', destination: 'b', headersOnly: true });
  assert.deepEqual(resource.spec.consumerLimits, { inactiveThreshold: '90s', maxAckPending: 1 });
  assert.deepEqual(resource.spec.metadata, { team: 'a', 'myelin.dev/direct-gets': 'replicas' });
});

test('every option of a consumer has its field in the CRD', () => {
  const { spec } = consumerResource('jobs', {
    ...optionsOf('consumer_documents/mod.rs', 'ConsumerConfig'),
    deliver_policy: 'by_start_sequence',
    backoff: [1500e6, 120e9],
    key_rules: 'acme weight=3; > running=0 rate=30/m',
    metadata: { 'myelin.dev/fairness-key': 'tokens:2' },
  });
  assert.deepEqual(unknownFields('consumer', spec), []);
  assert.deepEqual(spec.keyRules, [
    { pattern: 'acme', weight: 3 },
    { pattern: '>', running: 0, rate: '30/m' },
  ]);
  assert.deepEqual([spec.deliverPolicy, spec.backoff, spec.metadata], ['byStartSequence', ['1500ms', '2m'], undefined]);
});
