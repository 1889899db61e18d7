// The console on a cluster of three servers.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import {
  accessibilityFaults,
  button,
  figure,
  go,
  launch,
  listed,
  logIn,
  rewriteResponses,
  see,
  visit,
} from './browser.js';
import { addConsumer, take } from './jobs.js';
import { PATIENCE_MS, api, startCluster, until } from './servers.js';
import { store } from './shop.js';

const [servers, browser] = await Promise.all([startCluster(), launch()]);
after(() => Promise.all([browser.close(), ...servers.map((server) => server.kill())]));
const client = await servers[0].connect();
// On a busy machine a server can count as offline for a moment, and the stream then finds no place.
await until('the stream exists', () =>
  api(client, 'STREAM.CREATE.ORDERS', { name: 'ORDERS', num_replicas: 3 }).catch(console.error),
);

/**
 * Waits until the picture of the servers has a description.
 * @param {Page} page
 * @param {RegExp} name
 */
const picture = (page, name) => page.getByRole('img', { name }).waitFor();

test('the system account sees the servers, their links and rebalancing', () =>
  visit(browser, servers[0].consoleUrl, async (page) => {
    await logIn(page, 'admin');
    await picture(page, /^(?=.*meta leader)(?=.*leads 1)demo-0.*demo-1.*demo-2/);
    await see(page, '3 links');
    await see(page, /demo · Myelin \d/);
    await see(page.getByRole('region', { name: 'Meta group' }), /^(Balanced|Waiting)$/);
    assert.deepEqual(await accessibilityFaults(page), []);
    await go(page, 'streams', 'The system account has no streams');
  }));

// Only a bug quarantines a stream, so this test edits real responses.
test('quarantined streams and a move in progress are shown', () =>
  visit(browser, servers[0].consoleUrl, async (page) => {
    await rewriteResponses(page, (response) => {
      const { data, server } = response;
      const detail = 'Closed after an internal error: SHOP/ORDERS';
      if (server?.name === 'demo-1') data?.problems?.push({ severity: 'critical', kind: 'Quarantined', detail });
      const current = { account: 'SHOP', stream: 'ORDERS', from: 'demo-1', to: 'demo-3' };
      if (data?.meta_cluster?.rebalance)
        Object.assign(data.meta_cluster.rebalance, { state: 'moving', pending_moves: 4, current });
      if (response.type?.endsWith('problems_response'))
        response.problems.push({
          severity: 'critical',
          kind: 'Unavailable',
          stream: 'RETURNS',
          detail: 'the stream is quarantined after an internal error',
        });
    });
    await logIn(page, 'admin');
    await see(page, 'Closed after an internal error: SHOP/ORDERS');
    await see(page, 'A replica of SHOP/ORDERS moves from demo-1 to demo-3');
    await picture(page, /demo-1[^;]*Quarantined/);
    await button(page, 'Log out').click();
    await logIn(page, 'ops');
    await go(page, '', 'Quarantined');
  }));

test('after a leader change, jobs keep their states, and the figures agree with the keys', async () => {
  await until('the stream exists', () =>
    api(client, 'STREAM.CREATE.JOBS', { name: 'JOBS', subjects: ['jobs.>'], num_replicas: 3 }).catch(console.error),
  );
  await addConsumer(client, 'JOBS', 'w', { fairness_key: 'tokens:2' });
  await Promise.all(Array.from({ length: 35 }, () => store(client, 'jobs.acme', '')));
  for (let index = 0; index < 35; index++) {
    const job = await take(client, 'JOBS.w');
    if (index < 30) await client.request(job.reply ?? '', `-NAK {"delay": ${3600e9}}`, { timeout: PATIENCE_MS });
  }
  await api(client, 'STREAM.LEADER.STEPDOWN.JOBS');
  await visit(browser, servers[0].consoleUrl, async (page) => {
    await logIn(page, 'ops');
    await go(page, 'streams/JOBS/consumers/w', 'the leader has changed');
    await see(page, 'Failing.');
    assert.deepEqual(await page.locator('.stats .value').allInnerTexts(), ['0', '0', '30', '5', '100%']);
    await listed(page, 'Largest fairness keys', [['acme', '0', '0', '30', '5']]);
  });
  await api(client, 'STREAM.DELETE.JOBS');
});

test("the views recover when a stream's leader is killed", async () => {
  const leader = await until('the stream has a leader', async () => {
    const info = await api(client, 'STREAM.INFO.ORDERS').catch(console.error);
    const isCurrent =
      info?.cluster.replicas?.filter((/** @type {{current: boolean}} */ peer) => peer.current).length === 2;
    return isCurrent && servers.find(({ name }) => name === info.cluster.leader);
  });
  const survivor = servers.find((server) => server !== leader) ?? leader;
  let singles = 0;
  await until('that server has the only copy of a stream', async () => {
    const name = `SINGLE_${singles++}`;
    return (await api(client, `STREAM.CREATE.${name}`, { name })).cluster.leader === leader.name;
  });
  await addConsumer(client, 'ORDERS', 'w');
  await visit(browser, survivor.consoleUrl, async (page) => {
    await logIn(page, 'ops');
    await see(page.getByRole('region', { name: 'Backlog' }), 'Unacknowledged');
    await go(page, 'streams/ORDERS', 'Accepts writes');
    await leader.kill();
    await picture(page, new RegExp(`^(?=.*${leader.name}, Offline)(?=.*leader, Accepts writes)`));
    await store(await survivor.connect(), 'ORDERS', '');
    await go(page, '', 'Replica offline');
    await see(figure(page, 'Backlog'), 'At least 1');
    await see(page, /^Updated [\d:]+, incomplete$/);
    assert.equal(
      await page.getByRole('region', { name: 'Backlog', exact: true }).count(),
      0,
      'no chart ends in an old value',
    );
    await button(page, 'Log out').click();
    await logIn(page, 'admin');
    await picture(page, new RegExp(`${leader.name}, Offline`));
    await see(page.getByRole('row', { name: leader.name }), 'No answer');
    await servers.findLast((server) => server !== leader)?.kill();
    await button(page, 'Log out').click();
    await logIn(page, 'ops');
    await see(page, 'Start or reconnect a majority of the servers');
  });
});
