// A small shop's streams, consumers and buckets, in the middle of an incident: the fulfilment worker cannot process
// one message of order 1042, so the later messages of that order wait.

/** @import { Msg, NatsConnection } from '@nats-io/transport-node' */
/** @import { Server } from './servers.js' */
import { createInbox, headers } from '@nats-io/transport-node';
import { PATIENCE_MS, api, until } from './servers.js';

const HOUR_NS = 3600e9;
const CITIES = ['Lisbon', 'Graz', 'Tartu', 'Lyon', 'Turku'];

/**
 * Publishes to a stream, and resolves with the sequence.
 * @param {NatsConnection} client
 * @param {string} subject
 * @param {string | Uint8Array | object} body
 * @param {Record<string, string>} [fields]
 * @returns {Promise<number>}
 */
export async function store(client, subject, body, fields = {}) {
  const block = headers();
  for (const [name, value] of Object.entries(fields)) block.set(name, value);
  const data = typeof body === 'string' || body instanceof Uint8Array ? body : JSON.stringify(body);
  const options = { timeout: PATIENCE_MS, headers: block.keys().length > 0 ? block : undefined };
  const ack = /** @type {any} */ ((await client.request(subject, data, options)).json());
  if (ack.error) throw new Error(`${subject}: ${ack.error.description}`);
  return ack.seq;
}

/** @param {number} id */
export const order = (id) => ({
  order: id,
  total: 19.9 + (id % 7) * 10,
  currency: 'EUR',
  ship_to: { city: CITIES[id % CITIES.length] },
});

/**
 * Pulls messages until the connection closes.
 * @param {NatsConnection} client
 * @param {string} consumer As `stream.name`.
 * @param {(message: Msg) => void} handle
 */
export function work(client, consumer, handle) {
  const reply = createInbox();
  const pull = () =>
    client.publish(`$JS.API.CONSUMER.MSG.NEXT.${consumer}`, '{"batch": 1000, "expires": 2000000000}', { reply });
  client.subscribe(reply, { callback: (_, message) => void (message.reply && handle(message)) });
  const timer = setInterval(() => client.isClosed() || pull(), 1000);
  void client.closed().then(() => clearInterval(timer));
  pull();
}

/**
 * @param {NatsConnection} client
 * @param {number} replicas
 */
async function createStreams(client, replicas) {
  const bucket = { allow_rollup_hdrs: true, allow_direct: true, discard: 'new' };
  const metadata = { 'myelin.dev/owner': 'c1/shop/Stream/orders/5f0c' };
  const streams = [
    {
      name: 'ORDERS',
      subjects: ['orders.>'],
      description: 'The events of each order',
      max_bytes: 256 << 20,
      max_age: 720 * HOUR_NS,
      metadata,
    },
    { name: 'PAYMENTS', subjects: ['payments.>'] },
    { name: 'CLICKS', subjects: ['clicks.>'], storage: 'memory', num_replicas: 1, max_msgs: 50_000 },
    { name: 'EMAILS', subjects: ['emails.>'], retention: 'workqueue' },
    { name: 'DEAD', subjects: ['dead.>'] },
    { name: 'AUDIT', sources: [{ name: 'ORDERS' }, { name: 'PAYMENTS' }] },
    {
      name: 'KV_settings',
      subjects: ['$KV.settings.>'],
      description: 'Feature flags and limits',
      max_msgs_per_subject: 10,
      deny_delete: true,
      ...bucket,
    },
    {
      name: 'OBJ_invoices',
      subjects: ['$O.invoices.C.>', '$O.invoices.M.>'],
      description: 'Invoices as PDF',
      ...bucket,
    },
  ];
  for (const config of streams)
    await api(client, `STREAM.CREATE.${config.name}`, { num_replicas: replicas, ...config });
  /** @type {[string, string, object?][]} */
  const consumers = [
    ['ORDERS', 'fulfilment', { ordering_key: 'tokens:2', max_deliver: 20, dead_letter_subject: 'dead.orders' }],
    ['ORDERS', 'search-index'],
    ['PAYMENTS', 'ledger'],
    ['CLICKS', 'analytics'],
    ['EMAILS', 'mailer'],
  ];
  for (const [stream, name, options] of consumers) {
    const config = { durable_name: name, ack_policy: 'explicit', ack_wait: HOUR_NS, ...options };
    await api(client, `CONSUMER.DURABLE.CREATE.${stream}.${name}`, { stream_name: stream, config });
  }
}

/** @param {NatsConnection} client */
async function fillBuckets(client) {
  const settings = [
    ['checkout.limits', '{"items_max": 50, "total_max": 2000}'],
    ['checkout.limits', '{"items_max": 80, "total_max": 2000}'],
    ['checkout.limits', '{"items_max": 80, "total_max": 5000, "countries": ["AT", "EE", "FI", "FR", "PT"]}'],
    ['flags.express-delivery', 'true'],
    ['flags.gift-cards', 'false'],
    ['shipping.carrier', 'parcel-north'],
    ['banner', 'Free delivery until Sunday'],
  ];
  await Promise.all(settings.map(([key, value = '']) => store(client, `$KV.settings.${key}`, value)));
  await Promise.all(
    [1001, 1002, 1003].map(async (id) => {
      const [name, size] = [`2026/invoice-${id}.pdf`, 30_000 + (id % 5) * 9000];
      await store(client, `$O.invoices.C.n${id}`, new Uint8Array(size));
      const token = Buffer.from(name).toString('base64').replaceAll('+', '-').replaceAll('/', '_');
      await store(client, `$O.invoices.M.${token}`, { name, bucket: 'invoices', nuid: `n${id}`, size, chunks: 1 });
    }),
  );
}

/**
 * @param {Server} server
 * @param {number} replicas
 */
export async function openShop(server, replicas) {
  const client = await server.connect('ops', 'checkout');
  await createStreams(client, replicas);
  await fillBuckets(client);
  await Promise.all(Array.from({ length: 12 }, (_, index) => store(client, 'emails.receipt', { order: 1000 + index })));
  await Promise.all(
    Array.from({ length: 60 }, (_, index) => store(client, `orders.${1000 + index}.created`, order(1000 + index))),
  );
  const trace = { 'Content-Type': 'application/json', 'Trace-Id': '4bf92f3577b34da6' };
  const poison = await store(client, 'orders.1042.paid', { ...order(1042), currency: 'XXX' }, trace);
  await Promise.all(
    Array.from({ length: 40 }, (_, index) =>
      store(client, `orders.${index % 4 ? 1042 : 1000 + index}.updated`, order(1042)),
    ),
  );

  const worker = {
    isFixed: false,
    processed: /** @type {string[]} */ ([]),
    held: /** @type {Msg | undefined} */ (undefined),
  };
  let hasFailed = false;
  work(await server.connect('ops', 'fulfilment-7d9f'), 'ORDERS.fulfilment', (message) => {
    if (worker.isFixed || !message.string().includes('XXX')) {
      worker.processed.push(message.subject);
      message.respond('+ACK');
    } else if (hasFailed) {
      worker.held = message;
    } else {
      hasFailed = true;
      message.respond('-NAK');
    }
  });
  for (const [consumer, name] of /** @type {const} */ ([
    ['ORDERS.search-index', 'indexer-0'],
    ['PAYMENTS.ledger', 'ledger-5c44'],
    ['CLICKS.analytics', 'analytics-0'],
  ])) {
    work(await server.connect('ops', name), consumer, (message) => message.respond('+ACK'));
  }
  await until('only order 1042 waits', async () => {
    const info = await api(client, 'CONSUMER.INFO.ORDERS.fulfilment');
    return worker.held && info.num_pending === 30 && info.num_ack_pending === 1;
  });
  return { client, worker, poison };
}
