// Parts that several views share.

/** @import { Consumer } from '../api/types.js' */
/** @import { History } from '../model/history.js' */
/** @import { Child } from '../ui/dom.js' */
/** @import { Changes } from '../ui/location.js' */
/** @import { Column } from '../ui/table.js' */
import { kubectlGet } from '../model/command.js';
import { count, rate } from '../model/format.js';
import { consumerSeries } from '../model/history.js';
import { heldBack } from '../model/jobs.js';
import { ownerOf } from '../model/limits.js';
import { problemsOf, severity } from '../model/problems.js';
import { manifestOf } from '../model/resource.js';
import { toYaml } from '../model/yaml.js';
import { sparkline } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { icon } from '../ui/icons.js';
import { href, hrefWith } from '../ui/location.js';
import { table } from '../ui/table.js';
import { copy } from '../ui/toast.js';
import { button, card, codeBlock, commandLine, link, muted, padded, status } from '../ui/widgets.js';

/** @type {(stream: string) => import('../app/page.js').Heading} */
export const streamHeading = (stream) => ({
  title: stream,
  parents: [['Streams', ['streams']]],
  tabs: [
    ['Summary', ['streams', stream]],
    ['Messages', ['streams', stream, 'messages']],
    ['Dead letters', ['streams', stream, 'dead-letters']],
  ],
});

/** @param {{metadata?: Record<string, string>}} config */
export function owner(config) {
  const resource = ownerOf(config);
  return resource && [resource.title, muted(' (change it with kubectl)')];
}

/** An MQTT session goes by its client id. @param {Consumer} consumer */
export const consumerTitle = ({ name, mqtt_client }) => (mqtt_client ? `MQTT client ${mqtt_client}` : name);

/** @type {(names: string[], data?: {info: Consumer}) => import('../app/page.js').Heading} */
export function consumerHeading([stream = '', name = ''], data) {
  const path = ['streams', stream, 'consumers', name];
  return {
    title: data ? consumerTitle(data.info) : name,
    parents: [
      ['Streams', ['streams']],
      [stream, ['streams', stream]],
    ],
    tabs: [
      ['Summary', path],
      ['Keys and rules', [...path, 'keys']],
      ['Jobs', [...path, 'jobs']],
    ],
  };
}

/** @type {(stream: string, seq: number) => string} */
export const messageHref = (stream, seq) => href(['streams', stream, 'messages'], { from: seq, order: 'oldest', seq });

/**
 * The page cannot know the connection and the policies of an existing resource, which a copy would reset.
 * @param {import('../app/page.js').Context} context
 * @param {{metadata?: Record<string, string>}} config
 * @param {import('../model/resource.js').Resource} resource
 */
export function configCard({ session: { connection, user } }, config, resource) {
  const { cluster, server_name: server, remote_account: account = user.account_name } = connection.info;
  // A single server has no cluster name, but is the first pod of its NatsCluster.
  const clusterRef = { name: cluster || server.replace(/-0$/, ''), ...(account && account !== '$G' && { account }) };
  const existing = ownerOf(config);
  const yaml = toYaml(existing ? { spec: resource.spec } : manifestOf(resource, clusterRef));
  return card(
    'Configuration',
    !existing && button('copy', 'Copy as YAML', { onclick: () => copy(yaml) }),
    existing && padded(commandLine(kubectlGet(existing))),
    h('div.config', {}, codeBlock('Configuration as YAML', yaml)),
  );
}

/** A count that fades into the background while it is zero. @param {number} value */
export const figure = (value) => (value === 0 ? muted('0') : count(value));

/** A link that opens a row beside its table. @type {(changes: Changes, text: Child) => Child} */
export const opener = (changes, text) => h('a.row-link', { href: hrefWith(changes) }, text);

/**
 * A list, with the details of its selected row beside it.
 * @param {Child} list
 * @param {false | undefined | {title: string, closes: string[], body: Child}} detail
 */
export function split(list, detail) {
  const close = detail && hrefWith(Object.fromEntries(detail.closes.map((name) => [name, undefined])));
  return h(
    'div.split',
    { class: detail && 'open' },
    list,
    detail &&
      h(
        'div.detail',
        { key: detail.title, tabindex: -1 },
        card(
          detail.title,
          h('a.button.quiet', { href: close, 'aria-label': 'Close the details' }, icon('close')),
          padded(detail.body),
        ),
      ),
  );
}

/**
 * @param {Consumer[]} consumers
 * @param {History} history
 * @param {Child} empty
 */
export function consumerTable(consumers, history, empty) {
  const deliveries = (/** @type {Consumer} */ one) => history.rate(consumerSeries(one, 'delivered'));
  /** @type {(title: string, value: (one: Consumer) => number, look?: string) => Column<Consumer>} */
  const number = (title, value, look = 'number minor') => ({
    title,
    class: look,
    sort: value,
    cell: (one) => figure(value(one)),
  });
  return table({
    label: 'consumers',
    rows: consumers.toSorted((a, b) => consumerTitle(a).localeCompare(consumerTitle(b))),
    order: 'Backlog',
    empty,
    columns: [
      {
        title: 'Consumer',
        class: 'fill',
        sort: consumerTitle,
        cell: (one) => [
          link(['streams', one.stream_name, 'consumers', one.name], consumerTitle(one)),
          h('small', {}, one.stream_name),
        ],
      },
      { title: 'Status', sort: (one) => severity(problemsOf(one)), cell: (one) => status(problemsOf(one)) },
      { title: 'Trend', class: 'minor', cell: (one) => sparkline(history.values(consumerSeries(one, 'backlog'))) },
      number('Backlog', (one) => one.num_pending, 'number'),
      number('Unacked', (one) => one.num_ack_pending),
      number('Held back', heldBack),
      number('Redelivered', (one) => one.num_redelivered),
      number('Pulls', (one) => one.num_waiting),
      {
        title: 'Deliveries',
        class: 'number minor',
        sort: (one) => deliveries(one) ?? 0,
        cell: (one) => rate(deliveries(one)),
      },
    ],
  });
}
