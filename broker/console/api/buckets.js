// Key-value buckets and object stores, read through their streams.

/** @import { Session } from '../nats/session.js' */
/** @import { Stored } from './messages.js' */
/** @import { Stream } from './types.js' */
import { toText } from '../nats/bytes.js';
import { header } from '../nats/protocol.js';
import { listStreams, mapLimited, streamInfo } from './jetstream.js';
import { PAGE_BYTES_MAX, reader } from './messages.js';

/** @typedef {{kind: 'kv' | 'objects', name: string}} Bucket */

/** @param {Bucket} bucket */
export const streamName = ({ kind, name }) => (kind === 'kv' ? `KV_${name}` : `OBJ_${name}`);

/** The start of the subjects of a bucket's keys, or of its objects' metadata. @param {Bucket} bucket */
export const entryPrefix = ({ kind, name }) => (kind === 'kv' ? `$KV.${name}.` : `$O.${name}.M.`);

/**
 * @param {string} stream
 * @returns {Bucket | undefined}
 */
function bucketOf(stream) {
  const [, prefix, name] = /^(KV|OBJ)_(.+)$/.exec(stream) ?? [];
  return name ? { kind: prefix === 'KV' ? 'kv' : 'objects', name } : undefined;
}

/** @param {Session} session */
export async function listBuckets(session) {
  const lists = await Promise.all(['$KV.>', '$O.>'].map((subject) => listStreams(session, { subject })));
  /** @type {(Bucket & {stream: Stream})[]} */
  const buckets = [];
  for (const stream of lists.flatMap(({ streams }) => streams)) {
    const bucket = bucketOf(stream.config.name);
    if (bucket) buckets.push({ ...bucket, stream });
  }
  const unavailable = lists.flatMap((list) => list.unavailable);
  return { buckets, unavailable, total: lists.reduce((total, list) => total + list.total, 0) };
}

/**
 * The names of a bucket's entries, without the prefix. The server returns at most 100,000.
 * @param {Session} session
 * @param {Bucket} bucket
 * @param {string} filter
 */
export async function listEntries(session, bucket, filter) {
  const prefix = entryPrefix(bucket);
  const { state } = await streamInfo(session, streamName(bucket), { subjects_filter: prefix + filter });
  return Object.keys(state.subjects ?? {}).map((subject) => subject.slice(prefix.length));
}

/**
 * The newest message of each entry, until a page's bytes are used up.
 * @param {Session} session
 * @param {Bucket} bucket
 * @param {string[]} names
 */
export function latestEntries(session, bucket, names) {
  const get = reader(session, streamName(bucket));
  let bytes = 0;
  return mapLimited(names, async (name) => {
    const latest = bytes < PAGE_BYTES_MAX ? await get({ last_by_subj: entryPrefix(bucket) + name }) : undefined;
    bytes += latest?.size ?? 0;
    return { name, latest };
  });
}

/**
 * Why a revision has no value, or `undefined` if it has one.
 * @param {Stored} revision
 */
export function removal(revision) {
  const operation = header(revision, 'KV-Operation');
  if (operation === 'DEL' || operation === 'PURGE') return operation === 'DEL' ? 'Deleted' : 'Purged';
  return header(revision, 'Nats-Marker-Reason') === undefined ? undefined : 'Expired';
}

/**
 * An object's name, from the last token of its metadata subject.
 * @param {string} token
 */
export function objectName(token) {
  try {
    return toText(
      Uint8Array.from(atob(token.replaceAll('-', '+').replaceAll('_', '/')), (letter) => letter.charCodeAt(0)),
    );
  } catch {
    return token;
  }
}

/**
 * Any client can write an object's metadata, so nothing about its shape is assumed.
 * @param {Stored} metadata
 */
export function objectInfo(metadata) {
  try {
    const { size, chunks, deleted, description } = JSON.parse(toText(metadata.data));
    const text = typeof description === 'string' ? description : '';
    return { size: Number(size) || 0, chunks: Number(chunks) || 0, isDeleted: deleted === true, description: text };
  } catch {
    return undefined;
  }
}
