// One consumer: how far it is, who works on it, and which message holds it up.

/** @import { Key } from '../api/jobs.js' */
/** @import { Stored } from '../api/messages.js' */
/** @import { BlockedKey } from '../api/ordering.js' */
/** @import { Consumer, Stream } from '../api/types.js' */
/** @import { Context, View } from '../app/page.js' */
import { giveUpButton, pauseButton, resetButton } from '../actions/consumer.js';
import { limitRemedy } from '../actions/limits.js';
import { consumerInfo, streamInfo, streamOf } from '../api/jetstream.js';
import { orReason, readJobs } from '../api/jobs.js';
import { reader } from '../api/messages.js';
import { addClientIds } from '../api/mqtt.js';
import { blockedKeys, filtersOf, oldestUnfinished } from '../api/ordering.js';
import { ago, count, exactDuration, plural, rate, timestamp } from '../model/format.js';
import { consumerSeries, recordConsumers } from '../model/history.js';
import { retryTimes, rulesOf } from '../model/jobs.js';
import { preview } from '../model/payload.js';
import { problemsOf } from '../model/problems.js';
import { consumerResource } from '../model/resource.js';
import { describe } from '../nats/failure.js';
import { exactly } from '../nats/json.js';
import { chart } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { href } from '../ui/location.js';
import { table } from '../ui/table.js';
import { card, facts, link, mono, muted, notice, notices, padded, stats } from '../ui/widgets.js';
import { fairnessCard, jobFigures, keysPath, ruleNotice, workerCard } from './jobs.js';
import { configCard, consumerHeading, messageHref, owner } from './parts.js';

/** @typedef {{info: Consumer, keys: BlockedKey[], notable: Key[], oldest?: Stored, deadStream?: string, parent?: Stream, unread?: string}} Data */

/** @type {View<Data>} */
export const consumer = {
  heading: consumerHeading,

  async load({ session, history, names: [stream = '', name = ''] }, previous) {
    const info = await consumerInfo(session, stream, name);
    recordConsumers(history, [info]);
    const [parent, ruled] = await Promise.all([
      streamInfo(session, stream).catch(() => undefined),
      info.config.key_rules && orReason(readJobs(session, 'KEYS', { stream, consumer: name }, { notable: true })),
      addClientIds(session, [info]),
    ]);
    const notable = (typeof ruled === 'object' && ruled.keys) || [];
    const get = reader(session, stream);
    const deadSubject = info.config.dead_letter_subject;
    try {
      const [keys, oldest, deadStream] = await Promise.all([
        blockedKeys(get, info, previous && !previous.unread ? previous.keys : []),
        oldestUnfinished(get, info),
        deadSubject && streamOf(session, deadSubject),
      ]);
      return { info, keys, notable, oldest, deadStream, parent };
    } catch (error) {
      // A user who may not read messages still gets the consumer's state.
      return { info, parent, notable, keys: info.subjects_ack_pending?.busiest ?? [], unread: describe(error) };
    }
  },

  isComplete: ({ unread }) => !unread,

  actions: ({ info, parent }, context) => [
    pauseButton(context, info),
    resetButton(context, info, parent?.config.retention),
  ],

  render(data, context) {
    const { info, parent, keys, notable, unread } = data;
    const jobs = info.health?.jobs;
    const cards = jobs ? [fairnessCard(info, jobs, notable), workerCard(info, jobs)] : [];
    return [
      notices(problemsOf(info), (problem) => limitRemedy(context, problem, parent, info)),
      unread && notice('warn', `Cannot look up this consumer's messages. ${unread}`),
      ruleNotice(info, notable),
      jobs ? jobFigures(info, jobs) : counters(info),
      keys.length > 0 && keyCard(data, context),
      cards.some(Boolean) && h('div.columns', {}, cards),
      info.config.dead_letter_subject && deadLetters(data),
      charts(info, context),
      h(
        'div.columns',
        {},
        progress(data),
        configCard(context, info.config, consumerResource(info.stream_name, exactly(info).config)),
      ),
    ];
  },
};

/** The figures of a consumer without a report of its jobs. @param {Consumer} info */
function counters(info) {
  const held = info.subjects_ack_pending;
  return stats([
    [
      'Backlog',
      count(info.num_pending),
      held ? `${count(held.held_back)} held back by their key` : 'Not delivered yet',
    ],
    [
      'Unacknowledged',
      count(info.num_ack_pending),
      (info.config.max_ack_pending ?? 0) > 0 && `Limit ${count(info.config.max_ack_pending ?? 0)}`,
    ],
    [
      'Redelivered',
      count(info.num_redelivered),
      (info.config.max_deliver ?? 0) > 0 && `Gives up after ${info.config.max_deliver} deliveries`,
    ],
    info.config.deliver_subject
      ? ['Subscriber', info.push_bound ? 'Present' : 'None', 'Push consumer']
      : ['Waiting pulls', count(info.num_waiting), `Last delivery ${ago(info.delivered.last_active)}`],
  ]);
}

/**
 * @param {Data} data
 * @param {Context} context
 */
function keyCard({ info, keys: rows, parent }, context) {
  /** @param {BlockedKey} row */
  const inFlight = ({ blocker }) =>
    blocker
      ? [mono(blocker.subject), muted(` stored ${ago(blocker.time)}`), h('small.mono', {}, preview(blocker.data))]
      : muted('Not found');
  /** @param {BlockedKey} row */
  const open = ({ blocker, first_seq }) =>
    h(
      'a.button',
      { href: messageHref(info.stream_name, blocker?.seq ?? first_seq) },
      blocker ? `Read message ${blocker.seq}` : 'Read the first that waits',
    );
  return card(
    'Keys with waiting messages',
    muted(`Ordered by ${info.config.ordering_key ?? 'subject'}`),
    table({
      label: 'keys',
      rows,
      columns: [
        { title: 'Key', cell: ({ key }) => h('strong.mono.narrow', {}, key ?? '–') },
        { title: 'Waiting', class: 'number minor', cell: ({ held_back }) => count(held_back) },
        { title: 'Behind this message', class: 'fill minor', cell: inFlight },
        { title: 'Open', class: 'number', cell: open },
        {
          title: 'Unblock',
          class: 'number',
          cell: ({ blocker }) => blocker && giveUpButton(context, info, parent?.config.retention, blocker.seq),
        },
      ],
    }),
  );
}

/** @param {Data} data */
function deadLetters({ info: { stream_name: stream, name, config, dead_letters: dead }, deadStream, unread }) {
  const browse =
    deadStream &&
    h(
      'a.button',
      { href: href(['streams', deadStream, 'dead-letters'], { stream, consumer: name }) },
      'Browse and replay',
    );
  return card(
    'Dead letters',
    browse,
    padded(
      h(
        'p',
        {},
        h('strong', {}, plural(dead?.stored ?? 0, 'message')),
        ' sent to ',
        mono(config.dead_letter_subject),
        deadStream
          ? [', in the stream ', link(['streams', deadStream], deadStream), '.']
          : unread
            ? '.'
            : '. No stream stores that subject.',
        Boolean(dead?.pending) && ` ${count(dead?.pending ?? 0)} more could not be stored yet.`,
        Boolean(dead?.replayed || dead?.replaying) &&
          ` ${count(dead?.replayed ?? 0)} replayed, ${count(dead?.replaying ?? 0)} still replaying.`,
      ),
    ),
  );
}

/**
 * @param {Consumer} info
 * @param {Context} context
 */
function charts(info, { history, redraw }) {
  const waiting = { name: 'Waiting', points: history.values(consumerSeries(info, 'backlog')) };
  const unacked = { name: 'Unacknowledged', points: history.values(consumerSeries(info, 'unacked')) };
  return h(
    'div.columns',
    {},
    chart('Backlog', [waiting, unacked], count, redraw),
    chart(
      'Deliveries',
      [{ name: 'With redeliveries', points: history.rates(consumerSeries(info, 'delivered')) }],
      rate,
      redraw,
    ),
  );
}

/** @param {Data} data */
function progress({ info, oldest }) {
  const { config, delivered, ack_floor: floor } = info;
  const terminated = info.health?.terminated;
  const [times, rules] = [retryTimes(config), rulesOf(config.key_rules).length];
  return card(
    'Details',
    undefined,
    padded(
      facts([
        ['Consumer', info.mqtt_client && mono(info.name)],
        ['Description', config.description],
        ['Managed by', owner(config)],
        ['Subjects', filtersOf(info)[0] === '>' ? 'All of the stream' : mono(filtersOf(info).join(', '))],
        ['Key rules', config.fairness_key && link(keysPath(info), rules > 0 ? plural(rules, 'rule') : 'None')],
        ['Ack wait', times?.ackWait],
        ['After a plain NAK', times?.afterNak],
        ['Deadline', config.deadline ? exactDuration(config.deadline) : 'None'],
        [
          'Oldest unfinished',
          oldest && [
            h('a', { href: messageHref(info.stream_name, oldest.seq) }, `Message ${oldest.seq}`),
            muted(`, stored ${ago(oldest.time)}`),
          ],
        ],
        // A fair consumer reads ahead of its deliveries.
        [config.fairness_key ? 'Read up to' : 'Delivered up to', `Sequence ${count(delivered.stream_seq)}`],
        ['Ack floor', `Sequence ${count(floor.stream_seq)}`],
        ['Last delivery', info.health?.jobs && ago(delivered.last_active)],
        ['Last ack', ago(floor.last_active)],
        [
          'Terminated',
          terminated?.count
            ? [`${count(terminated.count)} without a dead letter`, muted(`, last ${ago(terminated.last)}`)]
            : undefined,
        ],
        [
          'Delivers to',
          config.deliver_subject && [
            mono(config.deliver_subject),
            muted(info.push_bound ? ', with a subscriber' : ', without a subscriber'),
          ],
        ],
        ['Created', timestamp(info.created)],
      ]),
    ),
  );
}
