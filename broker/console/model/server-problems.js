// The problems of servers. Each server reports its own; only what none can know about itself is decided here.

/** @import { Server } from '../api/system.js' */
/** @import { MetaGroup } from '../api/types.js' */
import { count, sentence, some } from './format.js';
import { evaluate, reported, worstFirst } from './problems.js';

/** @param {Server} server */
export function serverProblems({ name, healthError, jetstream }) {
  const own = (jetstream?.problems ?? []).map(reported);
  return worstFirst([
    ...own.map((problem) => ({ ...problem, where: name, detail: sentence(problem.detail) })),
    ...evaluate(name, undefined, [
      [healthError && !healthError.includes('quarantined'), 'bad', 'Unhealthy', sentence(healthError ?? '')],
      [jetstream && !jetstream.problems, 'info', 'Unchecked', 'It does not report the state of its disk or clock.'],
    ]),
  ]);
}

/**
 * The members of the meta group that did not answer.
 * @param {Server[]} servers
 * @param {MetaGroup | undefined} meta
 */
export function silentMembers(servers, meta) {
  return (meta?.replicas ?? []).filter((peer) => !servers.some(({ name }) => name === peer.name));
}

/**
 * @param {Server[]} servers
 * @param {MetaGroup | undefined} meta
 */
export function clusterProblems(servers, meta) {
  const versions = [...new Set(servers.map(({ version }) => version).filter(Boolean))];
  const rebalance = meta?.rebalance;
  return worstFirst([
    ...evaluate('Meta group', undefined, [
      [
        meta && !meta.leader,
        'bad',
        'No leader',
        'Streams cannot be created or changed until a majority of the servers is back.',
      ],
    ]),
    ...silentMembers(servers, meta).flatMap(({ name, offline }) =>
      evaluate(name, undefined, [
        [offline, 'bad', 'Server offline', 'The meta leader has no contact with it.'],
        [!offline, 'warn', 'No answer', 'It did not answer the monitoring request in time.'],
      ]),
    ),
    ...servers.flatMap(serverProblems),
    ...evaluate('Cluster', undefined, [
      [versions.length > 1, 'info', 'Mixed versions', `Servers run ${some(versions)}.`],
      [
        rebalance?.state === 'moving',
        'info',
        'Rebalancing',
        `About ${count(rebalance?.pending_moves ?? 0)} moves remain.`,
      ],
    ]),
  ]);
}
