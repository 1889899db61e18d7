// Decides what is wrong with the servers.

/** @import { Server } from '../api/system.js' */
/** @import { MetaGroup } from '../api/types.js' */
import { bytes, count, duration, sentence, some } from './format.js';
import { NEARLY_FULL, evaluate, worstFirst } from './problems.js';

const CLOCK_SKEW_MS_MAX = 2000;
const BACKUP_GRACE_MS = 60_000;

/** @param {Server} server */
export function serverProblems({ name, healthError, jetstream, groups = [] }) {
  const { quarantined = [], clock_skew_millis: skew = 0, slow_disk: isSlow = false } = jetstream?.faults ?? {};
  const [used, limit] = [jetstream?.storage ?? 0, jetstream?.config.max_storage ?? 0];
  const behind = groups.flatMap(({ replicas = [] }) =>
    replicas.filter((peer) => !peer.offline && !peer.current && peer.lag),
  );
  const { age = 0, interval = 0, error: backupError } = jetstream?.backup ?? {};
  return evaluate(name, undefined, [
    [
      quarantined.length,
      'bad',
      'Quarantined',
      `Closed after an internal error: ${some(quarantined)}. See the server log.`,
    ],
    [healthError && !healthError.includes('quarantined'), 'bad', 'Unhealthy', sentence(healthError ?? '')],
    [jetstream?.volume_full, 'bad', 'Disk full', 'File streams on this server reject messages.'],
    [
      jetstream?.volume_low && !jetstream.volume_full,
      'warn',
      'Disk nearly full',
      'Expand the volume, or lower the limits of streams.',
    ],
    [limit > 0 && used >= limit * NEARLY_FULL, 'warn', 'Storage limit', `${bytes(used)} of ${bytes(limit)} used.`],
    [backupError, 'warn', 'Backup failing', sentence(backupError ?? '')],
    [
      (age - 2 * interval) / 1e6 > BACKUP_GRACE_MS,
      'bad',
      'Backup behind',
      `Changes of the last ${duration(age / 1e6)} may not be in the bucket.`,
    ],
    [isSlow, 'warn', 'Slow disk', 'Several recent syncs took more than a second.'],
    [
      Math.abs(skew) > CLOCK_SKEW_MS_MAX,
      'warn',
      'Wrong clock',
      `${duration(Math.abs(skew))} ${skew > 0 ? 'ahead of' : 'behind'} the cluster.`,
    ],
    [
      behind.length,
      'warn',
      'Followers behind',
      `Replicas on ${some([...new Set(behind.map((peer) => peer.name))])} are catching up.`,
    ],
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
