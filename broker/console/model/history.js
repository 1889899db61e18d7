// The samples of this tab, from which rates and trends are calculated.

/** @import { Consumer, Stream } from '../api/types.js' */

export const HISTORY_MS = 300_000;
/** The least recently sampled series are dropped beyond this. */
const SERIES_MAX = 32_768;
/** Closer samples would make rates jump. */
const SPACING_MS_MIN = 900;

/** @typedef {{time: number, value: number}} Point */

export class History {
  /** @type {Map<string, Point[]>} */
  #series = new Map();

  /**
   * @param {string} key
   * @param {number} value
   */
  record(key, value, time = Date.now()) {
    const points = this.values(key).filter((point) => point.time > time - HISTORY_MS);
    if (time - (points.at(-1)?.time ?? -Infinity) < SPACING_MS_MIN) points.pop();
    this.#series.delete(key);
    this.#series.set(key, [...points, { time, value }]);
    if (this.#series.size > SERIES_MAX) this.#series.delete(this.#series.keys().next().value ?? '');
  }

  /** @param {string} key */
  values(key) {
    return this.#series.get(key) ?? [];
  }

  /**
   * The change of a counter per second. A counter that was reset gives no point.
   * @param {string} key
   * @returns {Point[]}
   */
  rates(key) {
    return this.values(key).flatMap(({ time, value }, index, points) => {
      const before = points[index - 1];
      return before && value >= before.value
        ? [{ time, value: ((value - before.value) * 1000) / (time - before.time) }]
        : [];
    });
  }

  /** @param {string} key */
  rate(key) {
    return this.rates(key).at(-1)?.value;
  }
}

/** @type {(stream: string, metric: 'stored' | 'bytes') => string} */
export const streamSeries = (stream, metric) => `stream ${stream} ${metric}`;

/** @type {(consumer: Consumer, metric: 'backlog' | 'unacked' | 'delivered') => string} */
export const consumerSeries = ({ stream_name, name }, metric) => `consumer ${stream_name} ${name} ${metric}`;

/**
 * @param {History} history
 * @param {Stream[]} streams
 */
export function recordStreams(history, streams, time = Date.now()) {
  for (const { config, state } of streams) {
    history.record(streamSeries(config.name, 'stored'), state.last_seq, time);
    history.record(streamSeries(config.name, 'bytes'), state.bytes, time);
  }
}

/**
 * @param {History} history
 * @param {Consumer[]} consumers
 */
export function recordConsumers(history, consumers, time = Date.now()) {
  for (const consumer of consumers) {
    history.record(consumerSeries(consumer, 'backlog'), consumer.num_pending, time);
    history.record(consumerSeries(consumer, 'unacked'), consumer.num_ack_pending, time);
    history.record(consumerSeries(consumer, 'delivered'), consumer.delivered.consumer_seq, time);
  }
}

/**
 * Records the sum of the present rates of some counters. Summing the counters instead would jump whenever one of them
 * appears or is missing.
 * @param {History} history
 * @param {string} key
 * @param {string[]} counters
 */
export function recordTotalRate(history, key, counters) {
  const rates = counters.map((counter) => history.rate(counter)).filter((rate) => rate !== undefined);
  if (rates.length > 0 || counters.length === 0)
    history.record(
      key,
      sum(rates, (rate) => rate),
    );
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} value
 */
export const sum = (items, value) => items.reduce((total, item) => total + value(item), 0);
