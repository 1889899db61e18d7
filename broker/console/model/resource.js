// A stream's or consumer's configuration as the Kubernetes resource that declares it.

import { inUnits } from './format.js';
import { rulesOf } from './jobs.js';

/** @typedef {{kind: string, name: string, spec: Record<string, unknown>}} Resource */

/** The fields that are not their option's name in camel case. @type {Record<string, string>} */
const STREAM_FIELDS = {
  num_replicas: 'replicas',
  first_seq: 'firstSequence',
  discard_new_per_subject: 'discardPerSubject',
  allow_rollup_hdrs: 'allowRollup',
  allow_atomic: 'allowAtomicPublish',
  src: 'source',
};
/** @type {Record<string, string>} */
const CONSUMER_FIELDS = {
  num_replicas: 'replicas',
  max_batch: 'maxRequestBatch',
  max_expires: 'maxRequestExpires',
  max_bytes: 'maxRequestMaxBytes',
  idle_heartbeat: 'heartbeatInterval',
  priority_timeout: 'pinnedTtl',
};
/** Options whose values are in nanoseconds. */
const DURATIONS = new Set([
  'max_age',
  'duplicate_window',
  'subject_delete_marker_ttl',
  'ack_wait',
  'backoff',
  'deadline',
  'idle_heartbeat',
  'inactive_threshold',
  'max_expires',
  'priority_timeout',
]);
const TIME_UNITS = Object.entries({ d: 86_400e9, h: 3600e9, m: 60e9, s: 1e9, ms: 1e6, us: 1e3, ns: 1 });
/** The reserved keys that a resource may set. The others are the server's, the operator's, or repeat a field. */
const OPTIONS = ['intended-problems', 'direct-gets', 'accepted-loss'].map((name) => `myelin.dev/${name}`);

/** @param {{metadata?: Record<string, string>}} config */
export const ownMetadata = ({ metadata = {} }) =>
  Object.fromEntries(
    Object.entries(metadata).filter(([key]) => OPTIONS.includes(key) || !/^(_nats\.|myelin\.dev\/)/.test(key)),
  );

/** @param {string} name */
const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

/** @param {string} rule */
function ruleFields(rule) {
  const [pattern, ...settings] = rule.split(/\s+/);
  const entries = settings.map((setting) => setting.split('='));
  return {
    pattern,
    ...Object.fromEntries(entries.map(([name, value]) => [name, name === 'rate' ? value : Number(value)])),
  };
}

/**
 * Renames the options, and leaves out the unset ones.
 * @param {Record<string, any>} options
 * @param {Record<string, string>} fields
 * @returns {Record<string, unknown>}
 */
function specOf(options, fields) {
  /** @type {(option: string, value: any) => unknown} */
  const convert = (option, value) => {
    if (Array.isArray(value)) return value.map((item) => convert(option, item));
    if (DURATIONS.has(option)) return inUnits(value, TIME_UNITS).join('');
    if (option === 'key_rules') return rulesOf(value).map(ruleFields);
    if (option === 'metadata') return ownMetadata({ metadata: value });
    return typeof value === 'object' ? specOf(value, fields) : value;
  };
  const entries = Object.entries(options).filter(([, value]) => value);
  return Object.fromEntries(
    entries
      .map(([option, value]) => /** @type {const} */ ([fields[option] ?? camelCase(option), convert(option, value)]))
      .filter(([, value]) => typeof value !== 'object' || Object.keys(value ?? {}).length > 0),
  );
}

/** @param {Record<string, any>} source */
const flatSource = ({ external, ...source }) => ({
  ...source,
  external_api_prefix: external?.api,
  external_deliver_prefix: external?.deliver,
});

/** @type {(config: Record<string, any>) => Resource} */
export function streamResource(config) {
  const { name, mirror, sources, republish, placement } = config;
  const options = {
    ...config,
    placement: placement && { cluster: placement.cluster, tags: placement.tags },
    mirror: mirror && flatSource(mirror),
    sources: sources?.map(flatSource),
    republish: republish && { ...republish, dest: undefined, destination: republish.dest },
  };
  return { kind: 'Stream', name, spec: specOf(options, STREAM_FIELDS) };
}

/** @type {(stream: string, config: Record<string, any>) => Resource} */
export function consumerResource(stream, { name, durable_name, ...config }) {
  const options = {
    stream_name: stream,
    ...(durable_name ? { durable_name } : { name }),
    ...config,
    // Only the consumers of mirrors and sources have these.
    direct: undefined,
    sourcing: undefined,
    deliver_policy: camelCase(config.deliver_policy),
  };
  return { kind: 'Consumer', name: `${stream}-${durable_name ?? name}`, spec: specOf(options, CONSUMER_FIELDS) };
}

/**
 * The operator adopts the stream or consumer only if the spec would change nothing.
 * @param {Resource} resource
 * @param {{name: string, account?: string}} clusterRef
 */
export function manifestOf({ kind, name, spec }, clusterRef) {
  const label = name
    .toLowerCase()
    .replace(/[^a-z\d]+/g, '-')
    .slice(0, 63)
    .replace(/^-|-$/g, '');
  return {
    apiVersion: 'jetstream.nats.io/v1beta2',
    kind,
    metadata: { name: label || kind.toLowerCase() },
    spec: { clusterRef, adoptionPolicy: 'IfMatching', ...spec },
  };
}
