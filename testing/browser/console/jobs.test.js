// The states of jobs, the workers and the fairness keys on a consumer's page.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import {
  accessibilityFaults,
  act,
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
import { addConsumer, failJobs, take } from './jobs.js';
import { ACCOUNTS, Server, api, startSingle, until } from './servers.js';
import { store } from './shop.js';

const MARKUP = '<b>bold</b>';
const RETRY_LATER = `-NAK {"delay": ${3600e9}}`;
const [server, browser] = await Promise.all([startSingle(), launch()]);
after(() => Promise.all([browser.close(), server.kill()]));
const client = await server.connect('ops');

/** @type {(name: string, steps: (page: Page) => Promise<void>, change?: (document: any) => void) => Promise<void>} */
const scenario = (name, steps, change) =>
  test(name, () =>
    visit(browser, server.consoleUrl, async (page) => {
      if (change) await rewriteResponses(page, change);
      await logIn(page, 'ops');
      await steps(page);
    }),
  );

/** A stream with one job per key, and its consumer `w`. @type {(name: string, keys: string[], consumer?: object) => Promise<void>} */
async function create(name, keys, consumer) {
  await api(client, `STREAM.CREATE.${name}`, { name, subjects: [`${name}.>`] });
  for (const key of keys) await store(client, `${name}.${key}`, 'job');
  await addConsumer(client, name, 'w', consumer);
}

scenario('jobs are counted by state, worker and key, and names stay text', async (page) => {
  await create('FAIR', [MARKUP, 'b', MARKUP, MARKUP, MARKUP, 'b'], { fairness_key: 'tokens:2' });
  const worker = await server.connect('ops', MARKUP);
  await take(worker, 'FAIR.w');
  (await take(worker, 'FAIR.w')).respond(RETRY_LATER);
  await worker.flush();
  (await take(worker, 'FAIR.w')).respond('+ACK');
  await go(page, 'streams/FAIR/consumers/w', '1 of the last 2 attempts');
  for (const [label, value] of Object.entries({ Waiting: '3', Running: '1', 'Waiting for a retry': '1' })) {
    assert.equal(await figure(page, label).locator('.value').innerText(), value);
    await see(figure(page, label), /Oldest stored \d+ \w+ ago/);
  }
  await see(figure(page, 'Failure rate'), '50%');
  assert.equal(await figure(page, 'Unknown').count(), 0);
  await listed(page, 'Workers', [[MARKUP, '127.0.0.1', '1', '0']]);
  await listed(page, 'Largest fairness keys', [
    [MARKUP, '3', '1', '0'],
    ['b', '0', '0', '1'],
  ]);
  assert.equal(await page.locator('main b').count(), 0);
  assert.deepEqual(await accessibilityFaults(page), []);
});

scenario('a key whose retries have reached max_ack_pending says why it waits', async (page) => {
  await create('HELD', ['a', 'a', 'b', 'b'], { fairness_key: 'tokens:2', max_ack_pending: 1 });
  (await take(client, 'HELD.w')).respond(RETRY_LATER);
  await go(page, 'streams/HELD/consumers/w', 'Starts no new job');
  assert.match(await page.getByRole('row').filter({ hasText: 'Starts no new job' }).innerText(), /^a\n/);
});

scenario('many idle workers are listed on request', async (page) => {
  await create('IDLE', []);
  await go(page, 'streams/IDLE/consumers/w', 'No client has a job');
  await see(page, 'No recent attempt');
  const names = Array.from({ length: 11 }, (_, at) => `idle-${at}`);
  for (const name of names) {
    const worker = await server.connect('ops', name);
    worker.subscribe(name);
    worker.publish('$JS.API.CONSUMER.MSG.NEXT.IDLE.w', '', { reply: name });
  }
  await see(page, '0 busy, 11 idle');
  await see(page, '6 of 11');
  await page.getByRole('link', { name: 'Show all' }).click();
  await listed(
    page,
    'Workers',
    names.map((name) => [name, '127.0.0.1', '0', '1']),
  );
});

scenario('the oldest unfinished job of a fair consumer lies behind its position', async (page) => {
  await create('AHEAD', ['a', 'a', 'a', 'b'], { fairness_key: 'tokens:2' });
  (await take(client, 'AHEAD.w')).respond('+ACK');
  (await take(client, 'AHEAD.w')).respond('+ACK');
  await go(page, 'streams/AHEAD/consumers/w', '0 of the last 2 attempts');
  await see(page, /^Message 2$/);
  await see(page, 'Read up to');
  assert.equal(await page.getByText('Delivered up to').count(), 0);
});

scenario(
  'jobs in an unknown state or without a known worker are shown',
  async (page) => {
    await create('MOVED', ['a']);
    await take(client, 'MOVED.w');
    await go(page, 'streams/MOVED/consumers/w', 'the leader has changed');
    await listed(page, 'Workers', [
      ['In another account', '', '1', '0'],
      ['No known worker', '', '2', '0'],
    ]);
    assert.equal(await page.getByText('Oldest stored').count(), 0);
  },
  ({ health }) => {
    const workers = [{ id: 'x', running: 1, pulls: 0 }];
    if (health?.jobs) Object.assign(health.jobs, { unknown: 4, running: { count: 3, oldest: null }, workers });
  },
);

scenario(
  'a consumer without a report of its jobs still has its counters',
  async (page) => {
    await create('OLD', ['a', 'b', 'c']);
    await take(client, 'OLD.w');
    await go(page, 'streams/OLD/consumers/w', 'Waiting pulls');
    assert.deepEqual(await page.locator('.stats .value').allInnerTexts(), ['2', '1', '0', '0']);
    assert.equal(await page.getByRole('region', { name: 'Workers' }).count(), 0);
  },
  ({ health }) => delete health?.jobs,
);

scenario('a push consumer has no list of workers, and says that its subscriber is missing', async (page) => {
  await create('PUSHED', ['a'], { deliver_subject: 'pushed' });
  await go(page, 'streams/PUSHED/consumers/w', 'without a subscriber');
  assert.equal(await page.getByRole('region', { name: 'Workers' }).count(), 0);
});

scenario('a client that has left with its jobs is no worker', async (page) => {
  await create('LEFT', ['a', 'b', 'c']);
  for (let index = 0; index < 3; index++) {
    const worker = await server.connect('ops');
    await take(worker, 'LEFT.w');
    await worker.close();
  }
  await go(page, 'streams/LEFT/consumers/w', 'No client has a job');
  await see(figure(page, 'Unknown'), /^3$/);
  assert.equal(await figure(page, 'Running').locator('.value').innerText(), '0');
});

test('a worker behind a leafnode has a running job, and no name', async (context) => {
  const hub = await Server.start(
    'hub',
    `jetstream { store_dir: "%DIR%", domain: hub }\nleafnodes { listen: "127.0.0.1:-1" }\n${ACCOUNTS}`,
  );
  context.after(() => hub.kill());
  const port = await until('the hub listens', () => /leafnode connections on .*:(\d+)/.exec(hub.log)?.[1]);
  const remote = `url: "nats://ops:ops@127.0.0.1:${port}"`;
  const edge = await Server.start('edge', `leafnodes { remotes: [{ ${remote} }] }\ndefault_js_domain { "$G": hub }`);
  context.after(() => edge.kill());
  const [near, far] = await Promise.all([hub.connect(), edge.connect()]);
  await api(near, 'STREAM.CREATE.FAR', { name: 'FAR' });
  await store(near, 'FAR', 'job');
  await addConsumer(near, 'FAR', 'w');
  await until('the leafnode is connected', () => take(far, 'FAR.w').catch(() => undefined));
  await visit(browser, hub.consoleUrl, async (page) => {
    await logIn(page, 'ops');
    await go(page, 'streams/FAR/consumers/w', 'Workers');
    await listed(page, 'Workers', [['No known worker', '', '1', '0']]);
    await go(page, 'streams/FAR/consumers/w/jobs?job=1', 'Not known');
  });
});

scenario('dead letters count as failures, and their warnings end when they are discarded', async (page) => {
  await failJobs(
    client,
    'TERM',
    Array.from({ length: 27 }, () => ['a', '', 'bad']),
  );
  for (let index = 0; index < 3; index++) {
    await store(client, 'TERM.a', '');
    (await take(client, 'TERM.w')).respond('+ACK');
  }
  await go(page, 'streams/TERM/consumers/w', '27 of the last 30 attempts');
  await see(figure(page, 'Failure rate'), '90%');
  await see(page.locator('.notices'), 'Dead letters.');
  await go(page, 'streams/TERM_DEAD/dead-letters', 'Discard all');
  await (await act(page, 'Discard all', { confirm: 'TERM_DEAD' })).waitFor({ state: 'detached' });
  await go(page, 'streams/TERM/consumers/w', '27 of the last 30 attempts');
  await page.locator('.notices').getByText('Dead letters.').waitFor({ state: 'detached' });
  await go(page, '?problems=all', 'Account limits');
  await page.getByRole('link', { name: /Dead letters waiting.*TERM_DEAD/ }).waitFor({ state: 'detached' });
});

scenario('jobs whose dead letter no stream stores have a state', async (page) => {
  await create('UNSTORED', ['a', 'b', 'c'], { dead_letter_subject: 'nowhere' });
  for (let index = 0; index < 3; index++) (await take(client, 'UNSTORED.w')).respond('+TERM');
  await go(page, 'streams/UNSTORED/consumers/w', 'No stream stores that subject');
  await see(figure(page, 'Given up'), /^3$/);
  assert.equal(await page.getByText('workers have stopped').count(), 0);
});

scenario('giving up says whether the job had finished meanwhile', async (page) => {
  await create('ORDERED', ['a', 'a', 'a'], { ordering_key: 'subject' });
  for (const result of ['Message 1 had already finished.', 'Gave up on message 2.']) {
    const job = await take(client, 'ORDERED.w');
    await client.request('$JS.API.CONSUMER.MSG.NEXT.ORDERED.w', '{"no_wait": true}');
    await go(page, 'streams/ORDERED/consumers/w', 'Give up');
    await button(page, 'Give up').click();
    if (result.includes('finished')) await client.request(job.reply ?? '', '+ACK');
    await button(page.getByRole('dialog'), 'Give up').click();
    await see(page, result);
    await go(page, 'streams', 'ORDERED');
  }
});
