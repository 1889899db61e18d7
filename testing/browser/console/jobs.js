// Work queues whose jobs fail.

/** @import { Msg, NatsConnection } from '@nats-io/transport-node' */
import { PATIENCE_MS, api, until } from './servers.js';
import { store } from './shop.js';

/** @type {(client: NatsConnection, stream: string, name: string, options?: object) => Promise<unknown>} */
export const addConsumer = (client, stream, name, options) =>
  api(client, `CONSUMER.CREATE.${stream}.${name}`, {
    stream_name: stream,
    config: { durable_name: name, ack_policy: 'explicit', ack_wait: 3600e9, ...options },
  });

/** The next message of a consumer, given as `stream.name`. @type {(client: NatsConnection, consumer: string) => Promise<Msg>} */
export async function take(client, consumer) {
  return client.request(`$JS.API.CONSUMER.MSG.NEXT.${consumer}`, '', { timeout: PATIENCE_MS, noMux: true });
}

/**
 * Creates a stream with the consumer `w`, which terminates each job. The stream `<name>_DEAD` stores the dead letters.
 * @param {NatsConnection} client
 * @param {string} name
 * @param {[token: string, payload: string, reason: string][]} jobs
 * @param {object} [options] Of the stream.
 * @param {object} [consumer] Options of the consumer.
 */
export async function failJobs(client, name, jobs, options, consumer) {
  const dead = `${name}_DEAD`;
  await api(client, `STREAM.CREATE.${name}`, { name, subjects: [`${name}.>`], ...options });
  await api(client, `STREAM.CREATE.${dead}`, { name: dead });
  await addConsumer(client, name, 'w', { dead_letter_subject: dead, ...consumer });
  for (const [token, payload, reason] of jobs) {
    await store(client, `${name}.${token}`, payload);
    (await take(client, `${name}.w`)).respond(`+TERM ${reason}`);
  }
  await until(
    'the dead letters are stored',
    async () => (await api(client, `CONSUMER.INFO.${name}.w`)).dead_letters.stored === jobs.length,
  );
}
