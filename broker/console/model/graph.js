// Turns replica states and server reports into the nodes and edges of a picture.

/** @import { Server } from '../api/system.js' */
/** @import { Cluster, MetaGroup } from '../api/types.js' */
/** @import { Edge, Node } from '../ui/topology.js' */
import { bytes, compact, count, plural, roundTrip } from './format.js';
import { serverProblems, silentMembers } from './server-problems.js';

/** Bytes waiting on a link from which it is shown as congested. */
const CONGESTED_BYTES = 1 << 20;

/** @typedef {{name: string, group: string, leads: number, holds: number, isOffline: boolean, isBehind: boolean}} Holder */

/** @type {(a: string, b: string) => string} */
const pair = (a, b) => JSON.stringify([a, b].toSorted());

/** @type {(a: {name: string}, b: {name: string}) => number} */
const byName = (a, b) => a.name.localeCompare(b.name, 'en', { numeric: true });

/**
 * The replication between each pair of servers.
 * @param {Cluster[]} groups
 */
function replication(groups) {
  /** @type {Map<string, {from: string, to: string, lag: number, isDown: boolean}>} */
  const pairs = new Map();
  for (const { leader, replicas = [] } of groups) {
    for (const peer of leader ? replicas : []) {
      const key = pair(leader ?? '', peer.name);
      const { lag = 0, isDown = false } = pairs.get(key) ?? {};
      const behind = peer.current ? 0 : (peer.lag ?? 0);
      pairs.set(key, { from: leader ?? '', to: peer.name, lag: lag + behind, isDown: isDown || peer.offline === true });
    }
  }
  return pairs;
}

/**
 * The servers as an account sees them: through the replicas of its streams.
 * @param {Cluster[]} groups
 * @returns {[Node[], Edge[]]}
 */
export function replicaGraph(groups) {
  /** @type {Map<string, Holder>} */
  const servers = new Map();
  for (const { name: group = '', leader, replicas = [] } of groups) {
    for (const peer of [...(leader ? [{ name: leader, current: true, active: 0 }] : []), ...replicas]) {
      const server = servers.get(peer.name) ?? {
        name: peer.name,
        group,
        leads: 0,
        holds: 0,
        isOffline: false,
        isBehind: false,
      };
      server.holds++;
      server.leads += Number(peer.name === leader);
      server.isOffline ||= peer.offline === true;
      server.isBehind ||= !peer.current && Boolean(peer.lag);
      servers.set(peer.name, server);
    }
  }
  const nodes = [...servers.values()].toSorted(byName).map(({ name, group, leads, holds, isOffline, isBehind }) => {
    const single = leads ? 'Accepts writes' : isBehind ? 'Catching up' : 'Follower';
    const note = isOffline ? 'Offline' : groups.length === 1 ? single : `Leads ${count(leads)} of ${count(holds)}`;
    const tone = /** @type {Node['tone']} */ (isOffline ? 'bad' : isBehind ? 'warn' : 'good');
    return { name, group, tone, note, role: groups.length === 1 && leads ? 'leader' : undefined };
  });
  const edges = [...replication(groups).values()].map(({ from, to, lag, isDown }) => {
    const tone = /** @type {Edge['tone']} */ (isDown ? 'bad' : lag ? 'warn' : 'plain');
    return { from, to, kind: 'route', tone, label: isDown ? 'no contact' : lag ? `lag ${compact(lag)}` : 'in sync' };
  });
  return [nodes, edges];
}

/** How many streams a server leads, if that was requested. @param {Server} server */
export const leaderCount = ({ name, groups }) => groups?.filter(({ leader }) => leader === name).length;

/**
 * The servers as the system account sees them, with routes, gateways and leafnodes.
 * @param {Server[]} servers
 * @param {MetaGroup | undefined} meta
 * @returns {[Node[], Edge[]]}
 */
export function serverGraph(servers, meta) {
  /** @type {Node[]} */
  const nodes = servers.map((server) => {
    const worst = serverProblems(server)[0];
    const leads = server.jetstream && leaderCount(server);
    const load = plural(server.stats.connections, 'client') + (leads === undefined ? '' : ` · leads ${compact(leads)}`);
    const role = server.name === meta?.leader ? 'meta leader' : undefined;
    return { name: server.name, group: server.cluster, tone: worst?.tone ?? 'good', note: worst?.label ?? load, role };
  });
  const metaCluster = servers.find(({ name }) => name === meta?.leader)?.cluster ?? servers[0]?.cluster ?? '';
  /** @type {Map<string, Edge>} */
  const edges = new Map();
  for (const { name, offline, cluster = metaCluster } of silentMembers(servers, meta)) {
    nodes.push({ name, group: cluster, tone: offline ? 'bad' : 'warn', note: offline ? 'Offline' : 'No answer' });
    const from = meta?.leader ?? '';
    if (offline) edges.set(pair(from, name), { from, to: name, kind: 'route', tone: 'bad', label: 'no contact' });
  }
  nodes.sort(byName);
  const lags = replication(servers.flatMap(({ groups = [] }) => groups));
  for (const { kind, from, to, rtt, pending } of servers.flatMap(({ links }) => links)) {
    if (!nodes.some(({ name }) => name === to)) {
      nodes.push({
        name: to,
        group: kind === 'leafnode' ? 'Leafnodes' : 'Other servers',
        tone: 'plain',
        note: 'Not monitored',
      });
    }
    const lag = lags.get(pair(from, to))?.lag;
    const fault = lag ? `lag ${compact(lag)}` : pending >= CONGESTED_BYTES ? `${bytes(pending)} queued` : '';
    if (fault || !edges.has(pair(from, to))) {
      edges.set(pair(from, to), {
        from,
        to,
        kind,
        tone: fault ? 'warn' : 'plain',
        label: fault || (rtt && roundTrip(rtt)),
      });
    }
  }
  return [nodes, [...edges.values()]];
}
