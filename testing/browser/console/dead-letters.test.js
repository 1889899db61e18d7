// Finding, replaying and republishing dead letters. `removal.test.js` covers what a discard counts.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, test } from 'node:test';
import { accessibilityFaults, act, button, go, launch, logIn, see, visit } from './browser.js';
import { addConsumer, failJobs, take } from './jobs.js';
import { BROKER, api, startSingle, until } from './servers.js';
import { store } from './shop.js';

const [server, browser] = await Promise.all([startSingle(), launch()]);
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

/** @type {(name: string) => Promise<number>} */
const stored = async (name) => (await api(client, `STREAM.INFO.${name}`)).state.messages;
/** @type {(consumer: string) => Promise<number>} */
const pending = async (consumer) => (await api(client, `CONSUMER.INFO.${consumer}`)).num_pending;
/** @type {(page: Page, table: string) => import('playwright-core').Locator} */
const rows = (page, table) => page.getByRole('group', { name: `Table of ${table}` }).locator('tbody tr');
/** @type {(page: Page, sequences: string) => Promise<unknown>} */
const listed = (page, sequences) =>
  until(
    `the list has ${sequences}`,
    async () => String(await rows(page, 'dead letters').locator('a').allInnerTexts()) === sequences,
  );

const MARKUP = "<b>it's</b> <img/src=x/onerror=alert(1)>";
/** @type {[string, string, string][]} */
const JOBS = [
  ['eu', 'apple', 'timeout'],
  ['us', 'pear', 'timeout'],
  ['eu', 'pear', 'timeout again'],
  ['us', 'plum', MARKUP],
  ['eu', 'plum', 'timeout'],
];

scenario('letters are grouped by reason, and a group or any filter narrows the list', async (page) => {
  await failJobs(client, 'FIND', JOBS);
  await page.getByRole('link', { name: /Dead letters waiting.*FIND_DEAD/ }).click();
  await see(page, /^5 dead letters by reason/);
  assert.match(await rows(page, 'reasons').first().innerText(), /^terminated timeout\s+FIND › w\s+3$/);
  await page.getByRole('link', { name: 'terminated timeout', exact: true }).click();
  await listed(page, '1,2,5');
  assert.deepEqual(await accessibilityFaults(page), []);
  await page.getByRole('link', { name: MARKUP }).click();
  await listed(page, '4');
  assert.equal(await page.locator('main :is(img, b)').count(), 0);
  await page.getByRole('link', { name: 'Show all reasons' }).click();

  for (const [label, text, sequences] of /** @type {const} */ ([
    ['Reason contains', 'timeout', '1,2,3,5'],
    ['Original subject', '*.us', '2,4'],
    ['Payload contains', 'pear', '2,3'],
    ['Dead-letter subject', 'other', ''],
    ['Original stream', 'other', ''],
    ['Consumer', 'other', ''],
    ['From', '4', '4,5'],
    ['Up to', '2', '1,2'],
    ['From', '2200-01-01', ''],
    ['Up to', '2020-01-01', ''],
    ['Up to', '1h30m', ''],
    ['From', '2200-01-01T00:00:00.123456789+01:00', ''],
  ])) {
    await listed(page, '1,2,3,4,5');
    await page.getByLabel(label, { exact: true }).fill(text);
    await button(page, 'Show').click();
    await (sequences ? listed(page, sequences) : see(page, 'No dead letter matches'));
    await page.goBack();
  }
  await go(page, 'streams/FIND_DEAD/dead-letters?from=soon', 'neither a sequence nor a time');
  assert.equal(await button(page, 'Discard all').count(), 0);
  await go(page, 'streams/FIND_DEAD/dead-letters?to=1798758000', 'If that is a Unix time, enter 202');
  assert.equal(await button(page, 'Discard all').count(), 0);
  await go(page, 'streams/FIND_DEAD/messages?from=1798758000', 'If that is a Unix time, enter 202');
  await go(page, 'streams/FIND_DEAD/dead-letters?from=1d', '5 dead letters by reason');
  await go(page, 'streams/FIND_DEAD/dead-letters?original_subject=a..b', 'has the invalid subject filter "a..b"');
});

scenario('letters are grouped, filtered and replayed by their fairness key', async (page) => {
  await failJobs(client, 'KEYED', JOBS, {}, { fairness_key: 'tokens:2' });
  await store(client, 'KEYED_DEAD', '', { 'Nats-Dead-Letter-Subject': 'old' });
  await go(page, 'streams/KEYED_DEAD/dead-letters?seq=2', '6 dead letters by reason');
  await see(page.locator('.detail'), /^us$/);
  await button(page, 'Key').click();
  await see(page, /^6 dead letters by key/);
  const groups = await rows(page, 'keys').allInnerTexts();
  assert.deepEqual(
    groups.map((row) => row.replace(/\s.*\s/s, ' ')),
    ['eu 3', 'us 2', 'None 1'],
  );
  await page.getByRole('link', { name: 'us', exact: true }).click();
  await listed(page, '2,4');
  assert.equal(await page.getByLabel('Fairness key').inputValue(), 'us');
  await button(page, 'Replay all').click();
  await see(page, 'myelin dead-letters replay KEYED_DEAD --fairness-key=us');
  await button(page.getByRole('dialog'), 'Replay').click();
  await see(page, 'Replayed 2 dead letters.');
  assert.deepEqual([await pending('KEYED.w'), await stored('KEYED_DEAD')], [2, 4]);
});

scenario('the command in the dialog selects the same letters', async (page) => {
  await failJobs(client, 'SAME', JOBS);
  const query = new URLSearchParams({
    exact_reason: `terminated ${MARKUP}`,
    reason: 'it',
    original_subject: 'SAME.>',
    contains: 'p',
    subject: '*',
    stream: 'SAME',
    consumer: 'w',
    from: '2',
    to: '2200-01-01',
  });
  await go(page, `streams/SAME_DEAD/dead-letters?${query}`, 'Discard all');
  await button(page, 'Discard all').click();
  await see(page, 'Discards 1 dead letter.');
  const env = { BROKER, NATS_URL: `nats://ops:ops@127.0.0.1:${server.port('nats')}` };
  execFileSync('bash', ['-c', `myelin() { "$BROKER" "$@"; }; ${await page.locator('dialog code').innerText()}`], {
    env,
  });
  await button(page, 'Cancel').click();
  await go(page, 'streams/SAME_DEAD/dead-letters', 'All reasons');
  await listed(page, '1,2,3,5');
});

scenario('a replay reaches only the consumer that gave up, and its subject is not transformed twice', async (page) => {
  await failJobs(client, 'ONE', JOBS, { retention: 'interest', subject_transform: { src: 'ONE.>', dest: 'ONE.v1.>' } });
  await addConsumer(client, 'ONE', 'healthy');
  await go(page, 'streams/ONE_DEAD/dead-letters?contains=pear', 'Replay all');
  await (await act(page, 'Replay all')).waitFor({ state: 'detached' });
  await see(page, 'No dead letter matches');
  assert.deepEqual([await pending('ONE.w'), await pending('ONE.healthy'), await stored('ONE_DEAD')], [2, 0, 3]);
  const job = await take(client, 'ONE.w');
  assert.deepEqual([job.subject, job.string()], ['ONE.v1.us', 'pear']);
  job.respond('+ACK');
  await go(page, 'streams/ONE/consumers/w', '2 replayed, 1 still replaying');

  await store(client, 'ONE.eu', 'new');
  await button(page, 'Reset').click();
  await page.getByLabel('sequence').fill('7');
  await see(page, 'Skips 1 message. Delivers 1 replayed job again.');
  await page.getByLabel('confirm').fill('w');
  await button(page.getByRole('dialog'), 'Reset').click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal(await pending('ONE.w'), 1);
});

scenario('kept letters are explained, and republished only by choice', async (page) => {
  await failJobs(client, 'KEPT', JOBS);
  await addConsumer(client, 'KEPT', 'w', { dead_letter_subject: 'KEPT_DEAD', filter_subject: 'KEPT.eu' });
  await addConsumer(client, 'KEPT', 'other', { deliver_policy: 'new' });
  await go(page, 'streams/KEPT_DEAD/dead-letters', 'Replay all');
  const dialog = await act(page, 'Replay all');
  await see(dialog, 'Replayed 3 dead letters, and kept 2.');
  await see(dialog, 'filter no longer matches');
  assert.deepEqual(await accessibilityFaults(page), []);
  (await take(client, 'KEPT.w')).respond('+TERM again');
  await until('a job has failed again', async () => (await stored('KEPT_DEAD')) === 3);
  await button(dialog, 'Republish to all consumers').click();
  await see(dialog, 'Republishes 2 dead letters.');
  await see(dialog, 'Every consumer of its subject');
  assert.equal(await pending('KEPT.other'), 0);
  await button(dialog, 'Republish').click();
  await dialog.waitFor({ state: 'detached' });
  assert.deepEqual([await pending('KEPT.other'), await stored('KEPT_DEAD')], [2, 1]);
});

scenario('a waiting replay says why, can be cancelled, and continues as workers finish', async (page) => {
  await failJobs(
    client,
    'BIG',
    Array.from({ length: 10 }, () => ['a', 'x'.repeat(1_000_000), 'large']),
  );
  await go(page, 'streams/BIG_DEAD/dead-letters', 'Replay all');
  const dialog = await act(page, 'Replay all');
  await see(dialog, 'Replayed 8 of 10. Waiting: BIG/w: the consumer holds 8 MiB');
  await button(dialog, 'Cancel').click();
  await listed(page, '9,10');
  (await take(client, 'BIG.w')).respond('+ACK');
  await see(await act(page, 'Replay all'), 'Replayed 1 of 2. Waiting');
  (await take(client, 'BIG.w')).respond('+ACK');
  await dialog.waitFor({ state: 'detached' });
  assert.deepEqual([await pending('BIG.w'), await stored('BIG_DEAD')], [8, 0]);
});

scenario("the server's refusal is shown in its own words", async (page) => {
  await failJobs(client, 'SEALED', JOBS);
  await go(page, 'streams/SEALED_DEAD/dead-letters', 'Replay all');
  await api(client, 'STREAM.UPDATE.SEALED_DEAD', { name: 'SEALED_DEAD', sealed: true });
  await see(await act(page, 'Replay all'), /cannot replay: .*; source the letters into a stream that allows deletes/);
  assert.equal(await stored('SEALED_DEAD'), 5);
});

scenario('100,000 letters with a reason each can be paged, searched and discarded', async (page) => {
  await api(client, 'STREAM.CREATE.MANY', { name: 'MANY' });
  const letter = (/** @type {number} */ id) =>
    store(client, 'MANY', '', {
      'Nats-Dead-Letter-Subject': 'jobs',
      'Nats-Dead-Letter-Stream': 'JOBS',
      'Nats-Dead-Letter-Consumer': 'w',
      'Nats-Dead-Letter-Reason': `job ${id} failed`,
    });
  for (let first = 1; first <= 100_000; first += 1000)
    await Promise.all(Array.from({ length: 1000 }, (_, at) => letter(first + at)));
  await letter(99_000);
  await go(page, 'streams/MANY/dead-letters', '50 on this page');
  await page.getByRole('link', { name: 'Newer' }).click();
  await see(page, 'job 100 failed');
  await see(page, /^100,001 dead letters by reason/);
  await see(page, '99,992 more with other reasons');
  assert.equal(await page.locator('tbody tr').count(), 58);
  await rows(page, 'reasons').first().getByRole('link').click();
  await listed(page, '99000,100001');
  await go(page, 'streams/MANY/dead-letters?from=99001', /^1,001 dead letters by reason/);
  await (await act(page, 'Discard all', { confirm: 'MANY' })).waitFor({ state: 'detached' });
  assert.equal(await stored('MANY'), 99_000);
});
