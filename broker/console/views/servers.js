// The first screen of the system account: all problems, servers, their links, the meta group, rebalancing and the backup.

/** @import { Server } from '../api/system.js' */
/** @import { MetaGroup, Report } from '../api/types.js' */
/** @import { View } from '../app/page.js' */
/** @import { Column } from '../ui/table.js' */
/** @import { Tone } from '../ui/widgets.js' */
import { DETAILED_STREAMS_MAX, allProblems, surveyServers } from '../api/system.js';
import { bytes, count, duration, exactDuration, plural, rate, roundTrip, sentence } from '../model/format.js';
import { leaderCount, serverGraph } from '../model/graph.js';
import { recordTotalRate, sum } from '../model/history.js';
import { evaluate, reportedOfAccount, scopeOf, severity, worstFirst } from '../model/problems.js';
import { clusterProblems, serverProblems, silentMembers } from '../model/server-problems.js';
import { chart } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { verdict } from '../ui/problems.js';
import { table } from '../ui/table.js';
import { COLUMN_NODES_MAX, topology } from '../ui/topology.js';
import {
  badge,
  card,
  empty,
  facts,
  isFound,
  link,
  meter,
  mono,
  muted,
  padded,
  searchBox,
  status,
} from '../ui/widgets.js';

const LINKS_SHOWN = 200;
/** @type {Record<string, [Tone | 'plain', string]>} */
const REBALANCE = {
  balanced: ['good', 'Balanced'],
  moving: ['info', 'Moving'],
  paused: ['plain', 'Paused'],
  waiting: ['warn', 'Waiting'],
};

/** @typedef {{servers: Server[], meta?: MetaGroup, report: Report | string, silent: string[]}} Data */

/** `null` for a user of another account. @type {View<Data | null>} */
export const servers = {
  heading: () => ({ title: 'Servers' }),

  async load({ session, history }, previous) {
    if (!session.isSystem) return null;
    // The first survey finds out whether a list of all streams is affordable.
    const withStreams =
      previous?.servers.every(({ jetstream }) => (jetstream?.streams ?? 0) <= DETAILED_STREAMS_MAX) ?? false;
    const [survey, report] = await Promise.all([surveyServers(session, withStreams), allProblems(session)]);
    for (const direction of /** @type {const} */ (['received', 'sent'])) {
      for (const { name, stats } of survey.servers)
        history.record(`server ${name} ${direction}`, stats[direction].msgs);
      recordTotalRate(
        history,
        direction,
        survey.servers.map(({ name }) => `server ${name} ${direction}`),
      );
    }
    // Without a meta leader, or without JetStream, only an earlier survey knows a server that has stopped.
    const known = [...silentMembers(survey.servers, survey.meta), ...(previous?.servers ?? [])].map(({ name }) => name);
    const earlier = new Set([...known, ...(previous?.silent ?? [])]);
    for (const { name } of survey.servers) earlier.delete(name);
    return { ...survey, report, silent: [...earlier] };
  },

  isComplete: (data) => !data || (data.silent.length === 0 && typeof data.report === 'object' && data.report.complete),

  render(survey, { history, redraw }) {
    if (!survey) {
      return h(
        'div.card',
        {},
        empty(
          'lock',
          'This view needs a user of the system account',
          [
            'That user must be permitted to publish to ',
            mono('$SYS.REQ.SERVER.PING.*'),
            '. Open a second tab to stay logged in as both.',
          ],
          ['The ', link([], 'overview'), " shows the servers that hold this account's streams."],
        ),
      );
    }
    const { servers: all, meta, silent } = survey;
    const [nodes, edges] = serverGraph(all, meta);
    const picture = card(
      'Servers and links',
      [...new Set(edges.map(({ kind }) => kind))].map((kind) => h('span.key', { class: kind }, kind)),
      topology(nodes, edges),
    );
    const traffic = [
      { name: 'In', points: history.values('received') },
      { name: 'Out', points: history.values('sent') },
    ];
    return [
      summary(survey),
      h(
        'div.columns',
        { class: nodes.length > COLUMN_NODES_MAX && 'stacked' },
        picture,
        h('div.view', {}, chart('Messages', traffic, rate, redraw), meta && metaCard(meta), backupCard(all)),
      ),
      card(
        plural(all.length + silent.length, 'server'),
        searchBox('Search servers'),
        serverTable([...all, ...silent.map((name) => ({ name }))]),
      ),
      linkCard(all),
    ];
  },
};

/** @param {Data} data */
function summary({ servers: all, meta, report }) {
  const own = clusterProblems(all, meta);
  const connections = sum(all, ({ stats }) => stats.connections);
  const scope = `${plural(all.length, 'server')} answered, with ${plural(connections, 'connection')}.`;
  if (typeof report === 'string')
    return verdict(own, `${scope} Streams and consumers were not checked. ${report}`, false);
  // The meta group's own problem already says so.
  const others = report.problems.filter(({ kind }) => !(kind === 'NoMetaLeader' && meta && !meta.leader));
  return verdict(
    worstFirst([...own, ...others.map(reportedOfAccount)]),
    `${scope} ${scopeOf(report)}`,
    report.complete,
  );
}

/** @param {MetaGroup} meta */
function metaCard({ leader, cluster_size: size, replicas = [], rebalance }) {
  const move = rebalance?.current;
  return card(
    'Meta group',
    undefined,
    padded(
      facts([
        ['Leader', leader || badge('bad', 'None')],
        [
          'Members',
          leader
            ? `${count(1 + replicas.filter(({ current }) => current).length)} of ${count(size)} current`
            : count(size),
        ],
        [
          'Rebalancing',
          rebalance
            ? [
                badge(...(REBALANCE[rebalance.state] ?? ['plain', rebalance.state])),
                rebalance.reason && ` ${sentence(rebalance.reason)}`,
              ]
            : muted('Off'),
        ],
        [
          'Now',
          move && [
            move.leader_only ? 'The leader' : 'A replica',
            ` of ${move.account}/${move.stream} moves from ${move.from} to ${move.to}`,
          ],
        ],
        [
          'Moves',
          rebalance && [
            `${count(rebalance.completed_moves)} done, ${count(rebalance.pending_moves)} to go`,
            rebalance.pending_bytes > 0 && ` (${bytes(rebalance.pending_bytes)})`,
          ],
        ],
      ]),
    ),
  );
}

/** @param {Server[]} all */
function backupCard(all) {
  const parts = all.flatMap(({ jetstream }) => jetstream?.backup ?? []);
  const longest = (/** @type {'age' | 'interval'} */ field) => Math.max(...parts.map((part) => part[field]));
  return (
    parts.length > 0 &&
    card(
      'Backup',
      undefined,
      padded(
        facts([
          ['Age', `${duration(longest('age') / 1e6)}, at an interval of ${exactDuration(longest('interval'))}`],
          ['Streams', count(sum(parts, (part) => part.streams))],
          ['Uploaded', `${bytes(sum(parts, (part) => part.uploaded_bytes))} since the servers started`],
        ]),
      ),
    )
  );
}

/** A server that did not answer has only its name. @typedef {Server | (Partial<Server> & {name: string, stats?: undefined})} Row */

/** @param {Row[]} all */
function serverTable(all) {
  const rows = all.filter(({ name, cluster }) => isFound(name, cluster));
  /** @param {Row} row */
  const problems = (row) =>
    row.stats ? serverProblems(row) : evaluate(row.name, undefined, [[true, 'bad', 'No answer', '']]);
  /**
   * @param {string} title
   * @param {(server: Server) => number | undefined} read
   * @param {(value: number) => string} format
   * @returns {Column<Row>}
   */
  const number = (title, read, format) => {
    const value = (/** @type {Row} */ row) => (row.stats ? read(row) : undefined);
    return {
      title,
      class: 'number minor',
      sort: (row) => value(row) ?? -1,
      cell: (row) => (value(row) === undefined ? '–' : format(value(row) ?? 0)),
    };
  };
  return table({
    label: 'servers',
    rows,
    order: 'Server',
    columns: [
      {
        title: 'Server',
        class: 'fill',
        sort: ({ name }) => name,
        cell: ({ name, cluster, version }) => [
          h('strong', {}, name),
          h('small', {}, [cluster, version].filter(Boolean).join(' · ')),
        ],
      },
      { title: 'Status', sort: (server) => severity(problems(server)), cell: (server) => status(problems(server)) },
      {
        title: 'Storage',
        sort: ({ jetstream }) => jetstream?.storage ?? -1,
        cell: ({ jetstream }) => jetstream && meter(jetstream.storage, jetstream.config.max_storage, bytes),
      },
      number('Replicas', ({ jetstream }) => jetstream?.streams, count),
      number('Leaders', (server) => server.jetstream && leaderCount(server), count),
      number('Connections', ({ stats }) => stats.connections, count),
      number(
        'CPU',
        ({ stats }) => stats.cpu,
        (value) => `${count(value)}%`,
      ),
      number('Memory', ({ stats }) => stats.mem, bytes),
      number('Uptime', ({ stats }) => Date.now() - Date.parse(stats.start), duration),
    ],
  });
}

/** Both ends report a route; it is listed once, with the bytes that wait in both directions. @param {Server[]} all */
function linkCard(all) {
  const reported = all.flatMap(({ links }) => links);
  const links = reported.flatMap((one) => {
    const back =
      one.kind === 'gateway'
        ? undefined
        : all.find(({ name }) => name === one.to)?.links.find(({ to }) => to === one.from);
    return back && one.from > one.to ? [] : [{ ...one, pending: one.pending + (back?.pending ?? 0) }];
  });
  const rows = links
    .filter(({ from, to }) => isFound(from, to))
    .toSorted((a, b) => b.pending - a.pending)
    .slice(0, LINKS_SHOWN);
  return (
    links.length > 0 &&
    card(
      plural(links.length, 'link'),
      links.length > LINKS_SHOWN && muted(`The ${LINKS_SHOWN} busiest`),
      table({
        label: 'links',
        rows,
        columns: [
          {
            title: 'Between',
            class: 'fill',
            cell: ({ kind, from, to }) => [from, muted(kind === 'gateway' ? ' to ' : ' and '), to],
          },
          { title: 'Kind', cell: ({ kind }) => badge('plain', kind) },
          { title: 'Round trip', class: 'number', cell: ({ rtt }) => roundTrip(rtt) },
          { title: 'Queued', class: 'number minor', cell: ({ pending }) => (pending ? bytes(pending) : muted('0 B')) },
        ],
      }),
    )
  );
}
