// The account's clients, and the subscriptions of one.

/** @import { Client } from '../api/types.js' */
/** @import { View } from '../app/page.js' */
/** @import { History } from '../model/history.js' */
import { CLIENTS_PER_SERVER_MAX, clientDetail, listClients } from '../api/system.js';
import { ago, bytes, count, plural, rate, roundTrip } from '../model/format.js';
import { Failure, isFailure } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { numberParam, param } from '../ui/location.js';
import { table } from '../ui/table.js';
import { badge, card, empty, facts, isFound, mono, muted, notice, searchBox } from '../ui/widgets.js';
import { figure, opener, split } from './parts.js';

const SUBSCRIPTIONS_SHOWN = 200;
/** The server's sort key for each column. @type {Map<string, string>} */
const SERVER_ORDER = new Map([
  ['Subscriptions', 'subs'],
  ['Publishes', 'msgs_from'],
  ['Receives', 'msgs_to'],
  ['Pending', 'pending'],
]);

/** @typedef {Client & {server: string}} Row */

/** @type {(client: Row, direction: 'in' | 'out') => string} */
const series = ({ server, cid }, direction) => `client ${server} ${cid} ${direction}`;

/** @param {Client} client */
const nameOf = ({ name, mqtt_client, cid }) => mqtt_client || name || `Client ${cid}`;

/** @type {View<{clients: Row[], total: number, selected?: Client}>} */
export const connections = {
  heading: () => ({ title: 'Connections' }),
  inputs: ['server', 'cid', 'sort'],

  async load({ session, history }) {
    const [list, selected] = await Promise.all([
      listClients(session, SERVER_ORDER.get(param('sort')) ?? 'pending'),
      numberParam('cid') ? clientDetail(session, param('server'), numberParam('cid')) : undefined,
    ]).catch((error) => {
      throw isFailure(error, 'no-responders')
        ? new Failure('no-responders', 'Servers report connections only if they have a system account.')
        : error;
    });
    for (const client of list.clients) {
      history.record(series(client, 'in'), client.in_msgs);
      history.record(series(client, 'out'), client.out_msgs);
    }
    return { ...list, selected };
  },

  render({ clients, total, selected }, { history }) {
    const rows = clients.filter((client) =>
      isFound(nameOf(client), client.authorized_user, client.account, client.ip, client.server),
    );
    const gone = empty('connections', 'This client has disconnected');
    return [
      total > clients.length &&
        notice(
          'info',
          `Of ${plural(total, 'client')}, each server lists the top ${CLIENTS_PER_SERVER_MAX} in the sorted column.`,
        ),
      split(
        card(plural(rows.length, 'client'), searchBox('Search clients'), clientTable(rows, history)),
        numberParam('cid') > 0 && {
          title: selected ? nameOf(selected) : 'Client',
          closes: ['cid', 'server'],
          body: selected ? detail(selected) : gone,
        },
      ),
    ];
  },
};

/**
 * @param {Row[]} rows
 * @param {History} history
 */
function clientTable(rows, history) {
  /** @type {(title: string, direction: 'in' | 'out') => import('../ui/table.js').Column<Row>} */
  const flow = (title, direction) => ({
    title,
    class: 'number minor',
    sort: (row) => history.rate(series(row, direction)) ?? 0,
    cell: (row) => rate(history.rate(series(row, direction))),
  });
  return table({
    label: 'clients',
    rows: rows.toSorted(
      (a, b) => nameOf(a).localeCompare(nameOf(b)) || a.server.localeCompare(b.server) || a.cid - b.cid,
    ),
    order: 'Pending',
    isSelected: ({ server, cid }) => server === param('server') && cid === numberParam('cid'),
    empty: empty('connections', 'No clients'),
    columns: [
      {
        title: 'Client',
        class: 'fill',
        sort: nameOf,
        cell: (row) => [
          opener({ server: row.server, cid: row.cid }, nameOf(row)),
          row.mqtt_client && [' ', badge('plain', 'MQTT')],
          row.kind === 'Leafnode' && [' ', badge('plain', 'leafnode')],
          h('small', {}, [row.authorized_user, `${row.ip}:${row.port}`, row.lang].filter(Boolean).join(' · ')),
        ],
      },
      {
        title: 'Server',
        class: 'minor',
        sort: ({ server }) => server,
        cell: ({ server }) => h('span.narrow', {}, server),
      },
      {
        title: 'Subscriptions',
        class: 'number minor',
        sort: (row) => row.subscriptions,
        cell: (row) => figure(row.subscriptions),
      },
      flow('Publishes', 'in'),
      flow('Receives', 'out'),
      {
        title: 'Pending',
        class: 'number',
        sort: (row) => row.pending_bytes,
        cell: (row) => (row.pending_bytes ? bytes(row.pending_bytes) : muted('0 B')),
      },
    ],
  });
}

/** @param {Client} client */
function detail(client) {
  const subscriptions = (client.subscriptions_list_detail ?? []).toSorted((a, b) => a.subject.localeCompare(b.subject));
  return [
    facts([
      ['User', client.authorized_user],
      ['Account', client.account],
      ['Address', mono(`${client.ip}:${client.port}`)],
      ['Library', [client.lang, client.version].filter(Boolean).join(' ')],
      ['Transport', `${client.type ?? 'nats'}, ${client.tls_version ? `TLS ${client.tls_version}` : 'no TLS'}`],
      ['Connected', ago(client.start)],
      ['Round trip', client.rtt && roundTrip(client.rtt)],
      ['Messages', `${count(client.in_msgs)} published, ${count(client.out_msgs)} received`],
      ['Pending', bytes(client.pending_bytes)],
    ]),
    h(
      'h3',
      {},
      'Subscriptions ',
      muted(
        subscriptions.length > SUBSCRIPTIONS_SHOWN
          ? `first ${SUBSCRIPTIONS_SHOWN} of ${count(subscriptions.length)}`
          : subscriptions.length,
      ),
    ),
    subscriptions.length > 0 &&
      h(
        'div.inset',
        {},
        table({
          label: 'subscriptions',
          rows: subscriptions.slice(0, SUBSCRIPTIONS_SHOWN),
          columns: [
            { title: 'Subject', class: 'fill', cell: ({ subject }) => mono(subject) },
            { title: 'Queue group', cell: ({ qgroup }) => qgroup && badge('plain', qgroup) },
            { title: 'Messages', class: 'number', cell: ({ msgs }) => figure(msgs) },
          ],
        }),
      ),
  ];
}
