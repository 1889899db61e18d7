// The limits that the console can raise, and the Kubernetes resource that sets them instead.

import { Failure } from '../nats/failure.js';
import { count, exactBytes, exactDuration } from './format.js';
import { plainNumber } from './position.js';

/** @typedef {{format: (value: number) => string, units: Record<string, number>, example: string}} Measure */

/** @type {Measure} */
const NUMBER = { format: count, units: { '': 1 }, example: '50000' };
/** @type {Measure} */
const SIZE = {
  format: exactBytes,
  units: { '': 1, b: 1, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40 },
  example: '512 MiB or 2 GiB',
};
/** @type {Measure} */
const AGE = {
  format: exactDuration,
  units: { ms: 1e6, s: 1e9, m: 60e9, min: 60e9, h: 3600e9, d: 86_400e9 },
  example: '12 h or 7 d',
};

/** `flag` is that of the `nats` CLI, and `spec` the field of a Stream or Consumer resource. */
export const LIMITS = {
  max_bytes: { ...SIZE, flag: 'max-bytes', spec: 'maxBytes' },
  max_msgs: { ...NUMBER, flag: 'max-msgs', spec: 'maxMsgs' },
  max_age: { ...AGE, flag: 'max-age', spec: 'maxAge' },
  max_msgs_per_subject: { ...NUMBER, flag: 'max-msgs-per-subject', spec: 'maxMsgsPerSubject' },
  max_ack_pending: { ...NUMBER, flag: 'max-pending', spec: 'maxAckPending' },
};

/** @typedef {keyof typeof LIMITS} Limit */

/** `NaN` for invalid text. @type {(limit: Limit, text: string) => number} */
export function parseLimit(limit, text) {
  const [, number, unit = ''] = /^(\d+(?:\.\d+)?) *([a-z]*)$/.exec(plainNumber(text).toLowerCase()) ?? [];
  return Math.round(Number(number) * (LIMITS[limit].units[unit] ?? NaN));
}

/**
 * The Kubernetes resource from which the operator maintains a stream or consumer.
 * @param {{metadata?: Record<string, string>}} config
 */
export function ownerOf({ metadata }) {
  const [, namespace = '', kind = '', name] = metadata?.['myelin.dev/owner']?.split('/') ?? [];
  return name ? { kind, namespace, name, title: `${kind} ${namespace}/${name}` } : undefined;
}

/** The operator would undo a change. @param {{metadata?: Record<string, string>}} config */
export function checkUnowned(config) {
  const owner = ownerOf(config);
  if (owner) throw new Failure('invalid', `The Kubernetes resource ${owner.title} now sets this, so change it there.`);
}

/** The resources of buckets have another name for the age limit. @type {(kind: string, limit: Limit) => string} */
export const specField = (kind, limit) =>
  `spec.${limit === 'max_age' && kind !== 'Stream' ? 'ttl' : LIMITS[limit].spec}`;
