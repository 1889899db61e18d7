// Loads one page of a bucket's keys or objects.

/** @import { Bucket } from '../api/buckets.js' */
/** @import { Stored } from '../api/messages.js' */
/** @import { Context } from '../app/page.js' */
import { latestEntries, listEntries, objectName, streamName } from '../api/buckets.js';
import { PAGE_MESSAGES_MAX } from '../api/messages.js';
import { count } from '../model/format.js';
import { checkFilter, hasWildcard } from '../nats/subjects.js';
import { h } from '../ui/dom.js';
import { href, numberParam, param } from '../ui/location.js';
import { isFound, notice } from '../ui/widgets.js';

/** The most subjects in one response of the server. */
const NAMES_MAX = 100_000;

/**
 * @typedef {object} Entries
 * @property {string} filter
 * @property {string[]} names All that the filter matches.
 * @property {{name: string, latest?: Stored}[]} rows
 * @property {{total: number, size: number}} window
 */

/**
 * A search with wildcards goes to the server. Other text is looked for in the names, which are read once.
 * @param {Context} context
 * @param {Bucket} bucket
 * @param {Entries | undefined} previous
 * @returns {Promise<Entries>}
 */
export async function loadEntries({ session, reuse }, bucket, previous) {
  const filter = bucket.kind === 'kv' && isFilter(param('q')) ? param('q') : '>';
  const names = reuse(previous?.filter === filter && previous.names) ?? (await listEntries(session, bucket, filter));
  const labelled = names.map((name) => ({ name, label: bucket.kind === 'kv' ? name : objectName(name) }));
  const found = labelled
    .filter(({ label }) => filter === param('q') || isFound(label))
    .toSorted((a, b) => (a.label < b.label ? -1 : 1));
  const page = found.slice(numberParam('offset'), numberParam('offset') + PAGE_MESSAGES_MAX).map(({ name }) => name);
  return {
    filter,
    names,
    rows: await latestEntries(session, bucket, page),
    window: { total: found.length, size: PAGE_MESSAGES_MAX },
  };
}

/** @param {string} text */
function isFilter(text) {
  try {
    checkFilter(text);
    return hasWildcard(text);
  } catch {
    return false;
  }
}

/** @param {Entries} entries */
export const truncation = ({ names }) =>
  names.length >= NAMES_MAX &&
  notice('info', `Only the first ${count(NAMES_MAX)} names are listed. A search for keys with * or > covers them all.`);

/** @param {Bucket} bucket */
export const streamLink = (bucket) => h('a.button', { href: href(['streams', streamName(bucket)]) }, 'Open its stream');
