// How problems are named, and the remedies that they offer.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { createConnection } from 'node:net';
import { after, test } from 'node:test';
import { accessibilityFaults, act, button, go, launch, logIn, see, visit } from './browser.js';
import { addConsumer, take } from './jobs.js';
import { ACCOUNTS, Server, api, until } from './servers.js';
import { store } from './shop.js';

const start = (domain = '') =>
  Server.start('solo', `jetstream { store_dir: "%DIR%"\n${domain} }\nmqtt { listen: "127.0.0.1:-1" }\n${ACCOUNTS}`);
const [server, browser] = await Promise.all([start(), launch()]);
after(() => Promise.all([browser.close(), server.kill()]));
const client = await server.connect('ops');

/** @type {(name: string, steps: (page: Page) => Promise<void>) => Promise<void>} */
const scenario = (name, steps) =>
  test(name, () =>
    visit(browser, server.consoleUrl, async (page) => {
      await logIn(page, 'ops');
      await steps(page);
    }),
  );

/** A stream that got two messages after its consumer `w`. @type {(name: string, stream?: object, consumer?: object) => Promise<void>} */
async function create(name, stream, consumer) {
  await api(client, `STREAM.CREATE.${name}`, { name, ...stream });
  await addConsumer(client, name, 'w', consumer);
  await Promise.all([store(client, name, 'a'), store(client, name, 'b')]);
}

const ownedBy = (/** @type {string} */ kind) => ({ metadata: { 'myelin.dev/owner': `c1/shop/${kind}/mine/5f0c` } });
const configOf = async (/** @type {string} */ request) => (await api(client, request)).config;

// Their problem takes 30 s to appear, during which the other tests run.
for (const [name, options] of Object.entries({
  ACKS: { dead_letter_subject: 'dead' },
  OWNED_ACKS: ownedBy('Consumer'),
})) {
  await create(name, {}, { max_ack_pending: 1, ...options });
  (await take(client, `${name}.w`)).respond('-NAK');
  await take(client, `${name}.w`);
}

scenario('a consumer shows its deadline, its terminated jobs and an unknown option', async (page) => {
  await create('LATE', {}, { metadata: { 'myelin.dev/deadline': '1500ms', 'myelin.dev/ordering-kee': 'subject' } });
  (await take(client, 'LATE.w')).respond('+TERM');
  await go(page, '?problems=all', 'Deadline missed');
  await page.getByRole('link', { name: /Terminated.*LATE › w/ }).click();
  for (const text of [
    /^1\.5 s$/,
    '1 without a dead letter',
    'Deadline missed.',
    'Unknown option.',
    'myelin.dev/ordering-key',
  ])
    await see(page, text);
});

scenario('a reset refuses a Unix time, and repairs a consumer that is ahead of its stream', async (page) => {
  for (const retention of ['limits', 'workqueue', 'interest']) {
    await create(retention, { retention });
    await go(page, `streams/${retention}/consumers/w`, 'Reset');
    const dialog = await act(page, 'Reset', { confirm: 'w', sequence: '1798758000' });
    await see(dialog, /ends before sequence 1,798,758,000\. If that is a Unix time, enter 202.*To skip all, enter 3\./);
    assert.equal((await api(client, `CONSUMER.INFO.${retention}.w`)).num_pending, 2);
  }
  await api(client, 'CONSUMER.RESET.limits.w', { seq: 1_798_758_000 });
  await go(page, 'streams/limits/consumers/w', 'Ahead of stream.');
  await act(page, 'Reset', { confirm: 'w', sequence: '1' });
  await page.getByText('Ahead of stream.').waitFor({ state: 'detached' });
});

scenario("a stream's limit is raised, never lowered, and nothing else changes", async (page) => {
  await create('FULL', { discard: 'new', max_msgs: 2, max_bytes: 1 << 20, max_age: 365 * 86_400e9 });
  await go(page, 'streams/FULL', 'At 100% of max_msgs');
  const dialog = await act(page, 'Raise the limit', { max_msgs: '1' });
  await see(dialog, 'only raises limits');
  assert.deepEqual(await accessibilityFaults(page), []);
  await dialog.getByLabel('max_msgs').fill('many');
  await button(dialog, 'Raise').click();
  await see(dialog, '"many" is not valid for max_msgs');
  const { config } = await api(client, 'STREAM.UPDATE.FULL', {
    ...(await configOf('STREAM.INFO.FULL')),
    description: 'Changed meanwhile',
  });
  await dialog.getByLabel('max_msgs').fill('10');
  await dialog.getByLabel('max_bytes').fill('1.5 MiB');
  await see(dialog, 'nats stream edit FULL --max-bytes=1572864 --max-msgs=10');
  await button(dialog, 'Raise').click();
  await dialog.waitFor({ state: 'detached' });
  assert.deepEqual(await configOf('STREAM.INFO.FULL'), { ...config, max_msgs: 10, max_bytes: 1_572_864 });

  await create('LOSSY', { max_msgs: 1, max_age: 3600e9 });
  await go(page, 'streams/LOSSY/consumers/w', 'Removed unread.');
  await (await act(page, 'Raise the limit', { max_age: '2d' })).waitFor({ state: 'detached' });
  assert.equal((await configOf('STREAM.INFO.LOSSY')).max_age, 48 * 3600e9);
});

/** An MQTT 3.1.1 packet of under 128 bytes. @type {(type: number, ...parts: (string | number)[]) => Uint8Array} */
function packet(type, ...parts) {
  const body = parts.flatMap((part) => (typeof part === 'string' ? [0, part.length, ...Buffer.from(part)] : part));
  return Uint8Array.of(type, body.length, ...body);
}

for (const domain of ['', 'domain: hub']) {
  test(`an MQTT session goes by its client id, ${domain ? 'with' : 'without'} a domain`, async (context) => {
    const [own, id] = [await start(domain), '<b>sensor-7</b>'];
    const port = await until('MQTT listens', () => /MQTT.*127\.0\.0\.1:(\d+)/.exec(own.log)?.[1]);
    const socket = createConnection(Number(port), '127.0.0.1');
    context.after(() => socket.destroy() && own.kill());
    let received = '';
    socket.on('data', (data) => (received += String(data)));
    // A persistent session subscribes and publishes with QoS 1, and never acknowledges its own message.
    socket.write(packet(0x10, 'MQTT', 4, 0xc0, 0, 0, id, 'ops', 'ops'));
    socket.write(packet(0x82, 0, 1, 'alarms', 1));
    socket.write(packet(0x32, 'alarms', 0, 2, 'fire'));
    await until('the message is delivered', () => received.includes('fire'));
    await visit(browser, own.consoleUrl, async (page) => {
      await logIn(page, 'viewer', { inbox: '_INBOX_viewer' });
      await go(page, 'connections?q=sensor', id);
      socket.destroy();
      await go(page, 'consumers?q=sensor', `MQTT client ${id}`);
      await go(page, 'streams/$MQTT_msgs', `MQTT client ${id}`);
      if (!domain) await go(page, '', 'Client offline');
      await page
        .getByRole('link', { name: `MQTT client ${id}` })
        .first()
        .click();
      await see(page.locator('h1'), `MQTT client ${id}`);
      assert.equal(await page.locator('main b').count(), 0);
    });
  });
}

scenario('max_ack_pending is raised, and the other options stay', async (page) => {
  const config = await configOf('CONSUMER.INFO.ACKS.w');
  await go(page, 'streams/ACKS/consumers/w', 'Ack limit reached.');
  await (await act(page, 'Raise the limit', { max_ack_pending: '5' })).waitFor({ state: 'detached' });
  assert.deepEqual(await configOf('CONSUMER.INFO.ACKS.w'), { ...config, max_ack_pending: 5 });
});

scenario('a limit that a Kubernetes resource sets names that resource and its field', async (page) => {
  await create('OWNED', { discard: 'new', max_msgs: 2, ...ownedBy('Stream') });
  await create('EXPIRING', { max_age: 1e9, ...ownedBy('KeyValue') });
  for (const [path, field, kind] of [
    ['OWNED', 'maxMsgs', 'Stream'],
    ['EXPIRING/consumers/w', 'ttl', 'KeyValue'],
    ['OWNED_ACKS/consumers/w', 'maxAckPending', 'Consumer'],
  ]) {
    await go(page, `streams/${path}`, `Raise spec.${field} in the Kubernetes resource ${kind} shop/mine.`);
    assert.equal(await button(page, 'Raise the limit').count(), 0);
  }
});

scenario('failing jobs are listed before a consumer without readers', async (page) => {
  await create('SORTED_A');
  await api(client, 'STREAM.CREATE.SORTED_B', { name: 'SORTED_B' });
  await addConsumer(client, 'SORTED_B', 'w');
  for (let index = 0; index < 20; index++) {
    await store(client, 'SORTED_B', '');
    (await take(client, 'SORTED_B.w')).respond(`-NAK {"delay": ${3600e9}}`);
  }
  await go(page, '?problems=all', 'SORTED_B');
  const rows = await page.locator('.problem', { hasText: 'SORTED_' }).allInnerTexts();
  assert.match(rows.join(), /^Failing\s+SORTED_B.*,No readers\s+SORTED_A/s);
});
