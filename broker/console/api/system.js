// Monitoring requests that every server answers: connections for any account, the rest for the system account.

/** @import { Session } from '../nats/session.js' */
/** @import { Client, Cluster, Jsz, MetaGroup, Report, Statsz } from './types.js' */
import { describe, isFailure } from '../nats/failure.js';
import { accountProblems, checked } from './jetstream.js';

export const CLIENTS_PER_SERVER_MAX = 256;
/** Above this many replicas on a server, leaders and lag are not requested. */
export const DETAILED_STREAMS_MAX = 1024;

/**
 * @typedef {{name: string, id: string, cluster?: string, ver: string}} Identity
 * @typedef {{kind: 'route' | 'gateway' | 'leafnode', from: string, to: string, rtt: string, pending: number}} Link
 *
 * @typedef {object} Server
 * @property {string} name
 * @property {string} cluster
 * @property {string} version
 * @property {Statsz} stats
 * @property {string} [healthError]
 * @property {Jsz} [jetstream]
 * @property {Link[]} links
 * @property {Cluster[]} [groups] The replicas of the streams that it leads.
 */

/**
 * @param {Session} session
 * @param {string} sort The order in which each server picks the clients that it returns.
 */
export async function listClients(session, sort) {
  const subject = session.isSystem ? '$SYS.REQ.SERVER.PING.CONNZ' : '$SYS.REQ.ACCOUNT.PING.CONNZ';
  const responses = (await session.gather(subject, { auth: true, sort, limit: CLIENTS_PER_SERVER_MAX })).map(checked);
  /** @type {(Client & {server: string})[]} */
  const clients = responses.flatMap(({ server, data }) =>
    (data.connections ?? []).map((/** @type {Client} */ client) => ({ ...client, server: server.name })),
  );
  return { clients, total: responses.reduce((total, { data }) => total + data.total, 0) };
}

/**
 * One client with its subscriptions.
 * @param {Session} session
 * @param {string} server
 * @param {number} cid
 * @returns {Promise<Client | undefined>}
 */
export async function clientDetail(session, server, cid) {
  const subject = session.isSystem ? '$SYS.REQ.SERVER.PING.CONNZ' : '$SYS.REQ.ACCOUNT.PING.CONNZ';
  const responses = await session.gather(subject, { auth: true, cid, subscriptions_detail: true });
  return responses.find((response) => response.server.name === server)?.data?.connections?.[0];
}

/**
 * The problems of all accounts, or why the user gets none.
 * @param {Session} session
 * @returns {Promise<Report | string>}
 */
export async function allProblems(session) {
  try {
    return await accountProblems(session);
  } catch (error) {
    if (isFailure(error, 'disconnected', 'login')) throw error;
    if (isFailure(error, 'no-responders')) return 'No server with JetStream answered.';
    return describe(error);
  }
}

/**
 * @param {Session} session
 * @param {boolean} withStreams
 * @returns {Promise<{servers: Server[], meta?: MetaGroup}>}
 */
export async function surveyServers(session, withStreams) {
  /** @type {(page: string, body?: object) => Promise<Map<string, any>>} */
  const ask = async (page, body) => {
    const responses = await session.gather(`$SYS.REQ.SERVER.PING.${page}`, body);
    return new Map(responses.map((response) => [response.server.id, response]));
  };
  const details = withStreams ? { accounts: true, streams: true, stream_leader_only: true } : {};
  const [stats, varz, health, jetstream, routes, gateways, leafs] = await Promise.all([
    ask('STATSZ'),
    ask('VARZ'),
    ask('HEALTHZ'),
    ask('JSZ', { faults: true, ...details }),
    ask('ROUTEZ'),
    ask('GATEWAYZ'),
    ask('LEAFZ'),
  ]);
  const names = new Map([...stats].map(([id, { server }]) => [id, server.name]));
  const servers = [...stats].map(([id, response]) => {
    /** @type {Identity} */
    const { name, cluster = '', ver } = response.server;
    // `ver` is the version of nats-server that Myelin is compatible with.
    const [, own] = /^myelin-(.+)/.exec(varz.get(id)?.data?.go ?? '') ?? [];
    /** @type {Jsz | undefined} */
    const jsz = jetstream.get(id)?.data;
    const streams = (jsz?.account_details ?? []).flatMap((account) => account.stream_detail ?? []);
    return {
      name,
      cluster,
      version: own ? `Myelin ${own}` : varz.has(id) ? `nats-server ${ver}` : '',
      stats: response.statsz,
      healthError: health.get(id)?.data?.error,
      jetstream: jsz?.disabled ? undefined : jsz,
      links: linksOf(name, names, routes.get(id)?.data, gateways.get(id)?.data, leafs.get(id)?.data),
      groups: withStreams ? streams.map((stream) => stream.cluster ?? { leader: name }) : undefined,
    };
  });
  servers.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  // Only the meta leader knows the state of the other members.
  const views = servers.map(({ name, jetstream: jsz }) => ({ name, meta: jsz?.meta_cluster }));
  return {
    servers,
    meta: (views.find(({ name, meta }) => meta?.leader === name) ?? views.find(({ meta }) => meta))?.meta,
  };
}

/**
 * A server's links, with each pool of routes as one.
 * @param {string} from
 * @param {Map<string, string>} names Server names by id.
 * @param {{routes?: {remote_name: string, rtt?: string, pending_size: number}[] | null}} [routez]
 * @param {{outbound_gateways?: Record<string, {connection?: Client}> | null}} [gatewayz]
 * @param {{leafs?: {name: string, rtt?: string}[] | null}} [leafz]
 */
function linksOf(from, names, routez, gatewayz, leafz) {
  /** @type {Map<string, Link>} */
  const links = new Map();
  /** @type {(kind: Link['kind'], to: string, rtt?: string, pending?: number) => void} */
  const add = (kind, to, rtt = '', pending = 0) => {
    const pooled = links.get(`${kind} ${to}`);
    links.set(`${kind} ${to}`, { kind, from, to, rtt: pooled?.rtt || rtt, pending: pending + (pooled?.pending ?? 0) });
  };
  for (const route of routez?.routes ?? []) add('route', route.remote_name, route.rtt, route.pending_size);
  for (const [cluster, { connection }] of Object.entries(gatewayz?.outbound_gateways ?? {})) {
    add('gateway', names.get(connection?.name ?? '') ?? cluster, connection?.rtt, connection?.pending_bytes);
  }
  for (const leaf of leafz?.leafs ?? []) add('leafnode', leaf.name, leaf.rtt);
  return [...links.values()];
}
