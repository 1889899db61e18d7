// Key rules, the lists of keys and jobs, cancelling, and a message's publisher.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, test } from 'node:test';
import {
  accessibilityFaults,
  act,
  button,
  fact,
  figure,
  go,
  launch,
  logIn,
  rewriteResponses,
  see,
  visit,
} from './browser.js';
import { addConsumer, take } from './jobs.js';
import { ACCOUNTS, BROKER, PATIENCE_MS, Server, api, until } from './servers.js';
import { store } from './shop.js';

const MARKUP = '<b>bold</b>';
const RETRY_LATER = `-NAK {"delay": ${3600e9}}`;
const TENANT = '{ user: acme, password: acme, permissions { publish: "$JS.API.CONSUMER.JOBS.*.SHARED.w.acme" } }';
const accounts = ACCOUNTS.replace('{ user: ops, password: ops }', `$&, ${TENANT}`).replace(
  'EMPTY {',
  '$& stamp: jobs,',
);
const [server, browser] = await Promise.all([
  Server.start('solo', `jetstream { store_dir: "%DIR%" }\n${accounts}`),
  launch(),
]);
after(() => Promise.all([browser.close(), server.kill()]));
const client = await server.connect('ops', 'worker-1');

/** @type {(name: string, steps: (page: Page) => Promise<void>, options?: {user?: string, change?: (document: any) => void}) => Promise<void>} */
const scenario = (name, steps, { user = 'ops', change } = {}) =>
  test(name, () =>
    visit(browser, server.consoleUrl, async (page) => {
      if (change) await rewriteResponses(page, change);
      await logIn(page, user, { inbox: user === 'viewer' ? '_INBOX_viewer' : '' });
      await steps(page);
    }),
  );

/** A work queue with one job per key, and its fair consumer `w`. @type {(name: string, keys: string[], consumer?: object) => Promise<void>} */
async function create(name, keys, consumer) {
  await api(client, `STREAM.CREATE.${name}`, { name, subjects: [`${name}.>`], retention: 'workqueue' });
  await Promise.all(keys.map((key, at) => store(client, `${name}.${key}.${at + 1}`, 'job')));
  await addConsumer(client, name, 'w', { fairness_key: 'tokens:2', ...consumer });
}

/** @type {(name: string) => Promise<any>} */
const configOf = async (name) => (await api(client, `CONSUMER.INFO.${name}.w`)).config;
/** @type {(name: string) => Promise<number[]>} */
const unfinished = async (name) =>
  ((await api(client, `CONSUMER.JOBS.LIST.${name}.w`)).jobs ?? []).map((/** @type {any} */ job) => job.seq);

/** Waits until the rows of the view's table match. @type {(page: Page, ...rows: RegExp[]) => Promise<unknown>} */
const rowsMatch = (page, ...rows) =>
  until(`the rows match ${rows.join(', ')}`, async () => {
    const lines = await page.locator('main tbody tr').allInnerTexts();
    return lines.length === rows.length && rows.every((row, at) => row.test(lines[at]?.replace(/\s+/g, ' ') ?? ''));
  });

/** @type {(page: Page, label: string, text: string) => Promise<void>} */
async function lookUp(page, label, text) {
  await page.getByLabel(label).fill(text);
  await button(page, 'Look up').click();
}

scenario('jobs that a rule holds back are told from those that need a worker', async (page) => {
  await create('RULED', ['acme', 'acme', 'acme', MARKUP, MARKUP], { key_rules: 'acme running=1; idle weight=2' });
  await take(client, 'RULED.w');
  await client.request((await take(client, 'RULED.w')).reply ?? '', RETRY_LATER, { timeout: PATIENCE_MS });
  await go(page, 'streams/RULED/consumers/w', 'Key rules hold back jobs of acme. More workers would not start those.');
  await see(figure(page, 'Waiting'), '2 held back by their key or its rule');
  await see(page.getByRole('row', { name: /^acme/ }), 'Held back by its rule');
  await page.getByRole('link', { name: '2 rules' }).click();
  await rowsMatch(
    page,
    /^<b>bold<\/b> 1 0 1 0 \d+ \w+ 100%$/,
    /^acme acme running=1 Its rule: running 2 1 0 0 \d+ \w+ –$/,
    /^idle idle weight=2 0 0 0 0 – –$/,
  );
  assert.equal(await page.locator('main b').count(), 0);
  assert.deepEqual(await accessibilityFaults(page), []);
  await lookUp(page, 'Name of a key', 'acme');
  await rowsMatch(page, /^1 RULED.acme.1 Running 1/, /^2 .* Waiting Its rule: running 0/, /^3 /);
  await see(page.getByRole('region', { name: 'Key acme' }), 'More workers would not start its next job');
  assert.deepEqual(await accessibilityFaults(page), []);

  await addConsumer(client, 'RULED', 'w', { fairness_key: 'tokens:2', key_rules: 'acme running=9' });
  await go(page, 'streams/RULED/consumers/w', '1 rule');
  assert.doesNotMatch(await page.locator('main').innerText(), /hold back|held back/i);
});

scenario('rules are edited, refused with their place, and removed, and nothing else changes', async (page) => {
  const metadata = { team: 'billing', 'myelin.dev/key-rules': 'acme weight=3' };
  await create('EDITED', [], { metadata, backoff: [1e9, 5e9], max_deliver: 4, nak_policy: 'backoff' });
  await api(client, 'CONSUMER.PAUSE.EDITED.w', { pause_until: '2200-01-01T00:00:00Z' });
  const before = await configOf('EDITED');
  await go(page, 'streams/EDITED/consumers/w/keys', 'acme weight=3');
  const dialog = await act(page, 'Edit rules', { Rules: 'acme weight=3\n\nbolt wait=2' });
  await see(dialog.getByRole('alert'), /rule 2.*wait/);
  await dialog.getByLabel('Rules').fill('acme weight=4\n> running=5\n');
  await see(dialog, "--metadata=team=billing '--metadata=myelin.dev/key-rules=acme weight=4; > running=5'");
  await button(dialog, 'Save').click();
  await see(page, 'Saved 2 key rules.');
  const rules = 'acme weight=4; > running=5';
  const expected = { ...before, key_rules: rules, metadata: { ...before.metadata, 'myelin.dev/key-rules': rules } };
  assert.deepEqual(await configOf('EDITED'), expected);

  await see(page.locator('main'), '> running=5');
  await button(page, 'Edit rules').click();
  const config = { ...expected, key_rules: 'bolt weight=2' };
  await api(client, 'CONSUMER.CREATE.EDITED.w', { stream_name: 'EDITED', config });
  await button(dialog, 'Save').click();
  await see(dialog, 'The rules have changed meanwhile');
  await button(dialog, 'Cancel').click();
  await see(page.locator('main'), 'bolt weight=2');
  await act(page, 'Edit rules', { Rules: '' });
  await see(page, 'There are none');
  assert.equal((await configOf('EDITED')).key_rules, undefined);

  await create('OWNED', [], { metadata: { 'myelin.dev/owner': 'c1/shop/Consumer/mine/5f0c' } });
  await go(
    page,
    'streams/OWNED/consumers/w/keys',
    'Change spec.keyRules in the Kubernetes resource Consumer shop/mine.',
  );
  assert.equal(await button(page, 'Edit rules').count(), 0);
});

scenario('backoff values are ack waits, unless the NAK policy makes them delays', async (page) => {
  for (const [name, nak_policy, ackWait, afterNak] of /** @type {const} */ ([
    ['PLAIN', '', '1 s, then 90 s', 'Retries at once'],
    ['DELAYED', 'backoff', '1 h', 'Waits 1 s, then 90 s'],
  ])) {
    await create(name, [], { backoff: [1e9, 90e9], max_deliver: 4, nak_policy });
    await go(page, `streams/${name}/consumers/w`, 'After a plain NAK');
    assert.deepEqual([await fact(page, 'Ack wait'), await fact(page, 'After a plain NAK')], [ackWait, afterNak]);
  }
});

scenario('keys and jobs come in pages, and one job is found by sequence or subject', async (page) => {
  await create(
    'PAGED',
    Array.from({ length: 52 }, (_, at) => `k${100 + at}`),
  );
  await take(client, 'PAGED.w');
  await client.request((await take(client, 'PAGED.w')).reply ?? '', RETRY_LATER, { timeout: PATIENCE_MS });
  await go(page, 'streams/PAGED/consumers/w/keys', '50 keys on this page');
  await page.getByRole('link', { name: 'Next' }).click();
  await rowsMatch(page, /^k150 /, /^k151 /);
  await go(page, 'streams/PAGED/consumers/w/jobs', '50 jobs on this page');
  await page.getByRole('link', { name: 'Next' }).click();
  await rowsMatch(page, /^51 /, /^52 /);
  await page.getByLabel('State').selectOption('retrying');
  await button(page, 'Show').click();
  await rowsMatch(page, /^2 PAGED.k101.2 Waiting for a retry 1/);

  await lookUp(page, 'Sequence or subject', '1');
  await see(page, 'Job 1');
  assert.deepEqual([await fact(page, 'State'), await fact(page, 'Worker')], ['Running', 'worker-1']);
  await see(page, 'Ack wait ends');
  await lookUp(page, 'Sequence or subject', 'PAGED.k101.2');
  await see(page, 'Next attempt');
  await lookUp(page, 'Sequence or subject', '1,000');
  await see(page, 'sequence 1000 was never published');
  await go(page, 'streams/PAGED/consumers/w/jobs?key=k1.*', 'has a wildcard. Enter one key.');
  await go(page, 'streams/PAGED/consumers/w/jobs?key=a%0D%0APING', 'is not a valid subject');
});

scenario("one job is cancelled, and a key's jobs as they were counted", async (page) => {
  await create('CANCEL', ['acme', 'bolt', 'acme', 'acme', 'bolt', 'bolt', 'cask'], { max_deliver: 1 });
  await client.request((await take(client, 'CANCEL.w')).reply ?? '', '-NAK', { timeout: PATIENCE_MS });
  const running = await take(client, 'CANCEL.w');
  await go(page, 'streams/CANCEL/consumers/w/jobs?job=4', 'Out of attempts');
  await act(page, 'Cancel job', { confirm: 'w' });
  await see(page, 'Cancelled job 4.');
  await see(page, 'No job to show');

  // The filter on the screen counts, although it was not submitted.
  await go(page, 'streams/CANCEL/consumers/w/jobs?key=bolt', 'Key bolt');
  await page.getByLabel('Fairness key').fill('acme');
  await button(page, 'Cancel all').click();
  const dialog = page.getByRole('dialog');
  await see(dialog, 'Cancels 2 jobs. Those after sequence 7 stay.');
  assert.deepEqual(await accessibilityFaults(page), []);
  await store(client, 'CANCEL.acme.8', 'job');
  await dialog.getByLabel('Type acme to confirm').fill('acme');
  await button(dialog, 'Cancel jobs').click();
  await see(page, 'Cancelled 2 jobs.');
  assert.deepEqual(await unfinished('CANCEL'), [2, 5, 6, 7, 8]);

  await go(page, 'streams/CANCEL/consumers/w/jobs?key=bolt&state=waiting', 'Key bolt');
  await act(page, 'Cancel all', { confirm: 'bolt' });
  await see(page, 'No unfinished job matches');
  assert.deepEqual(await unfinished('CANCEL'), [2, 7, 8]);

  await go(page, 'streams/CANCEL/consumers/w/jobs?job=2', 'Job 2');
  await button(page, 'Cancel job').click();
  await client.request(running.reply ?? '', '+ACK', { timeout: PATIENCE_MS });
  await dialog.getByLabel('confirm').fill('w');
  await button(dialog, 'Cancel job').click();
  await see(page, 'Job 2 had already finished.');
});

scenario('a cancellation leaves the jobs of a stream that was created again', async (page) => {
  const fill = async () => {
    await create('AGAIN', ['acme', 'acme']);
    await client.request((await take(client, 'AGAIN.w')).reply ?? '', RETRY_LATER, { timeout: PATIENCE_MS });
  };
  await fill();
  await go(page, 'streams/AGAIN/consumers/w/jobs?key=acme&state=retrying&job=2', 'Job 2');
  const dialog = page.getByRole('dialog');
  for (const [action, name, shown, result] of /** @type {const} */ ([
    ['Cancel job', 'w', 'AGAIN.acme.2', 'Job 2 had already finished.'],
    ['Cancel all', 'acme', 'Cancels 1 job.', 'AGAIN was created again'],
  ])) {
    await button(page, action).click();
    await see(dialog, shown);
    await api(client, 'STREAM.DELETE.AGAIN');
    await fill();
    await dialog.getByLabel('confirm').fill(name);
    await dialog.locator('footer button').last().click();
    await see(page, result);
    assert.deepEqual(await unfinished('AGAIN'), [1, 2]);
  }
});

scenario('the commands in the dialogs cancel the same jobs', async (page) => {
  await create('COMMAND', ['acme', 'acme', 'bolt', 'bolt']);
  const env = { BROKER, NATS_URL: `nats://ops:ops@127.0.0.1:${server.port('nats')}` };
  await take(client, 'COMMAND.w');
  for (const [query, action] of Object.entries({
    'key=acme&state=waiting': 'Cancel all',
    'key=bolt&job=4': 'Cancel job',
  })) {
    await go(page, `streams/COMMAND/consumers/w/jobs?${query}`, action);
    await button(page, action).click();
    const command = await page.locator('dialog code').innerText();
    execFileSync('bash', ['-c', `myelin() { "$BROKER" "$@"; }; ${command}`], { env });
    await button(page.getByRole('dialog'), 'Close').click();
  }
  assert.deepEqual(await unfinished('COMMAND'), [1, 3]);
});

scenario(
  'a tenant sees and cancels its own jobs, and no others',
  async (page) => {
    await create('SHARED', ['acme', 'bolt', 'acme']);
    await go(
      page,
      'streams/SHARED/consumers/w/jobs?key=bolt',
      'may not publish to "$JS.API.CONSUMER.JOBS.LIST.SHARED.w.bolt"',
    );
    await go(page, 'streams/SHARED/consumers/w/jobs?key=acme&job=2', 'has no unfinished job of the key "acme"');
    await go(page, 'streams/SHARED/consumers/w/jobs?key=acme&job=3', 'Job 3');
    await act(page, 'Cancel job', { confirm: 'w' });
    await rowsMatch(page, /^1 SHARED.acme.1/);
    assert.deepEqual(await unfinished('SHARED'), [1, 2]);
  },
  { user: 'acme' },
);

scenario(
  'the read-only user sees keys and jobs, and can change none',
  async (page) => {
    await create('VIEWED', ['acme']);
    await go(page, 'streams/VIEWED/consumers/w/keys', '1 key on this page');
    assert.ok(await button(page, 'Edit rules').isDisabled());
    await go(page, 'streams/VIEWED/consumers/w/jobs?key=acme&job=1', 'Job 1');
    for (const action of ['Cancel all', 'Cancel job']) assert.ok(await button(page, action).isDisabled(), action);
  },
  { user: 'viewer' },
);

scenario(
  'an incomplete answer is no full list, count or cancellation',
  async (page) => {
    await create('UNREAD', ['acme', 'acme']);
    await go(page, 'streams/UNREAD/consumers/w/keys', 'yet to read the keys of some jobs');
    await see(page, /^Updated [\d:]+, incomplete$/);
    await go(page, 'streams/UNREAD/consumers/w/jobs?key=acme', 'yet to read the keys of some jobs');
    await button(page, 'Cancel all').click();
    const dialog = page.getByRole('dialog');
    await see(dialog, 'Cancels at least 2 jobs.');
    await dialog.getByLabel('confirm').fill('acme');
    await button(dialog, 'Cancel jobs').click();
    await see(dialog, /Cancelled 2 jobs.*Repeat this for them/);
    await see(page, '0 jobs on this page');
    assert.equal(await page.getByText('No unfinished job matches').count(), 0);
  },
  { change: (response) => response.type?.endsWith('jobs_response') && (response.complete = false) },
);

test('a server without these requests leaves the rest of the page working', () =>
  visit(browser, server.consoleUrl, async (page) => {
    await page.routeWebSocket(/./, (near) => {
      const far = near.connectToServer();
      near.onMessage((frame) => far.send(Buffer.from(String(frame).replace('$JS.API.CONSUMER.JOBS', 'absent'))));
    });
    await page.reload();
    await logIn(page, 'ops');
    await create('OLDER', ['acme'], { key_rules: 'acme weight=2' });
    await go(page, 'streams/OLDER/consumers/w', 'Largest fairness keys');
    await go(page, 'streams/OLDER/consumers/w/keys', 'a release that cannot list jobs');
    await see(page, 'acme weight=2');
    await go(page, 'streams/OLDER/consumers/w/jobs', 'a release that cannot list jobs');
  }));

scenario("a publisher's header is readable, and not called verified", async (page) => {
  await api(client, 'STREAM.CREATE.STAMPED', { name: 'STAMPED' });
  const stamps = [
    { account: 'ACME', user: MARKUP, login: 'password' },
    { account: 'ACME', user: 'edge', login: 'leafnode' },
    { account: {}, login: 1 },
  ];
  for (const stamp of stamps) await store(client, 'STAMPED', '', { 'Myelin-Publisher': JSON.stringify(stamp) });
  await go(page, 'streams/STAMPED/messages?seq=1', 'Otherwise any client can write that header');
  assert.deepEqual(
    [await fact(page, 'Account'), await fact(page, 'User'), await fact(page, 'Login')],
    ['ACME', MARKUP, 'password'],
  );
  assert.doesNotMatch(await page.locator('main').innerText(), /verified/i);
  await go(page, 'streams/STAMPED/messages?seq=2', 'Came through');
  assert.equal(await fact(page, 'Link'), 'edge');
  await go(page, 'streams/STAMPED/messages?seq=3', '"login":1');
  assert.equal(await page.getByRole('heading', { name: 'Publisher' }).count(), 0);
});

scenario(
  "the server's own stamp is readable",
  async (page) => {
    const publisher = await server.connect('newcomer');
    await api(publisher, 'STREAM.CREATE.jobs', { name: 'jobs' });
    await store(publisher, 'jobs', '');
    await go(page, 'streams/jobs/messages?seq=1', 'according to Myelin-Publisher');
    assert.deepEqual([await fact(page, 'Account'), await fact(page, 'User')], ['EMPTY', 'newcomer']);
  },
  { user: 'newcomer' },
);
