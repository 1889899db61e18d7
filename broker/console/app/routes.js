// Which view each path shows.

/** @import { View } from './page.js' */
import { h } from '../ui/dom.js';
import { empty, link } from '../ui/widgets.js';
import { buckets } from '../views/buckets.js';
import { connections } from '../views/connections.js';
import { consumer } from '../views/consumer.js';
import { consumers } from '../views/consumers.js';
import { deadLetters } from '../views/dead-letters.js';
import { fairnessKeys } from '../views/fairness-keys.js';
import { jobList } from '../views/job-list.js';
import { keys } from '../views/keys.js';
import { live } from '../views/live.js';
import { messages } from '../views/messages.js';
import { objects } from '../views/objects.js';
import { overview } from '../views/overview.js';
import { servers } from '../views/servers.js';
import { stream } from '../views/stream.js';
import { streams } from '../views/streams.js';

/** `*` stands for a name. @type {[pattern: string, section: string, view: View<any>][]} */
const ROUTES = [
  ['', 'overview', overview],
  ['streams', 'streams', streams],
  ['streams/*', 'streams', stream],
  ['streams/*/messages', 'streams', messages],
  ['streams/*/dead-letters', 'streams', deadLetters],
  ['streams/*/consumers/*', 'consumers', consumer],
  ['streams/*/consumers/*/keys', 'consumers', fairnessKeys],
  ['streams/*/consumers/*/jobs', 'consumers', jobList],
  ['consumers', 'consumers', consumers],
  ['buckets', 'buckets', buckets],
  ['buckets/kv/*', 'buckets', keys],
  ['buckets/objects/*', 'buckets', objects],
  ['live', 'live', live],
  ['connections', 'connections', connections],
  ['servers', 'servers', servers],
];

/** @type {View<null>} */
const notFound = {
  heading: () => ({ title: 'Not found' }),
  updates: 'none',
  load: async () => null,
  render: () => h('div.card', {}, empty('search', 'The console has no such page', link([], 'Go to the overview'))),
};

/**
 * @param {string[]} path
 * @returns {{section: string, view: View<any>, names: string[]}}
 */
export function resolve(path) {
  for (const [pattern, section, view] of ROUTES) {
    const segments = pattern.split('/').filter(Boolean);
    if (
      segments.length === path.length &&
      segments.every((segment, index) => segment === '*' || segment === path[index])
    ) {
      return { section, view, names: path.filter((_, index) => segments[index] === '*') };
    }
  }
  return { section: '', view: notFound, names: [] };
}
