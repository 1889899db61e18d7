// The consumers of all streams, with the largest backlog first.

/** @import { ConsumerList, StreamList } from '../api/jetstream.js' */
/** @import { View } from '../app/page.js' */
import { SURVEY_STREAMS_MAX, listConsumers, listStreams } from '../api/jetstream.js';
import { addClientIds } from '../api/mqtt.js';
import { plural, some } from '../model/format.js';
import { recordConsumers } from '../model/history.js';
import { card, commandLine, empty, isFound, notice, searchBox } from '../ui/widgets.js';
import { consumerTable } from './parts.js';

/** @type {View<{streams: StreamList, list: ConsumerList}>} */
export const consumers = {
  heading: () => ({ title: 'Consumers' }),

  async load({ session, history }) {
    const streams = await listStreams(session, {});
    const list = await listConsumers(session, streams.streams);
    recordConsumers(history, list.consumers);
    await addClientIds(session, list.consumers);
    return { streams, list };
  },

  isComplete: ({ streams, list }) => streams.unavailable.length + list.unavailable.length === 0 && !list.isPartial,

  render({ streams, list }, { history }) {
    const rows = list.consumers.filter(({ name, stream_name, mqtt_client }) => isFound(name, stream_name, mqtt_client));
    const unread = [
      ...new Set([...streams.unavailable.map(({ name }) => name), ...list.unavailable.map(({ stream }) => stream)]),
    ];
    const reason = [...streams.unavailable, ...list.unavailable][0]?.reason;
    const none = empty(
      'consumers',
      'No consumers yet',
      'A consumer tracks which messages of a stream have been processed.',
      commandLine('nats consumer add'),
    );
    return [
      unread.length > 0 && notice('warn', `Consumers of ${some(unread)} are missing from this list. ${reason}`),
      (streams.total > SURVEY_STREAMS_MAX || list.isPartial) &&
        notice('info', 'The account is too large to list every consumer here. Open a stream to see its consumers.'),
      card(
        plural(rows.length, 'consumer'),
        searchBox('Search consumers and streams'),
        consumerTable(rows, history, unread.length === 0 && none),
      ),
    ];
  },
};
