// The page shows values exactly, with the time at which it read them, and says what a search has covered.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { act, button, fact, go, launch, logIn, see, visit } from './browser.js';
import { addConsumer, failJobs, take } from './jobs.js';
import { ACCOUNTS, PATIENCE_MS, Server, api, until } from './servers.js';
import { store } from './shop.js';

const TEAM =
  '{ user: team, password: team, permissions { publish: ["$KV.settings.team.>", "$JS.API.STREAM.>", "$JS.API.CONSUMER.INFO.>", "$JS.API.CONSUMER.RESET.>", "$SYS.REQ.USER.INFO"] } }';
const accounts = ACCOUNTS.replace('{ user: ops, password: ops }', (ops) => `${ops}, ${TEAM}`);
const [server, browser] = await Promise.all([
  Server.start('solo', `jetstream { store_dir: "%DIR%" }\n${accounts}`),
  launch(),
]);
after(() => Promise.all([browser.close(), server.kill()]));
const client = await server.connect('ops');

/** @type {(name: string, steps: (page: Page) => Promise<void>, user?: string) => Promise<void>} */
const scenario = (name, steps, user = 'ops') =>
  test(name, () =>
    visit(browser, server.consoleUrl, async (page) => {
      await logIn(page, user);
      await steps(page);
    }),
  );

/** @type {(name: string, options?: object) => Promise<unknown>} */
const addStream = (name, options) => api(client, `STREAM.CREATE.${name}`, { name, ...options });
/** @type {(name: string) => Promise<unknown>} */
const addBucket = (name) => addStream(`KV_${name}`, { subjects: [`$KV.${name}.>`], max_msgs_per_subject: 64 });
/** Its text, because parsing would round large numbers. @type {(subject: string, body?: string) => Promise<string>} */
const rawApi = async (subject, body) =>
  (await client.request(`$JS.API.${subject}`, body, { timeout: PATIENCE_MS })).string();

/** @type {(page: Page, fields: Record<string, string>) => Promise<void>} */
async function show(page, fields) {
  for (const [label, text] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(text);
  await button(page, 'Show').click();
}

/** @type {(page: Page, sequences: string) => Promise<unknown>} */
const lists = (page, sequences) =>
  until(`the list has ${sequences}`, async () => {
    const table = page.getByRole('group', { name: /^Table of (messages|dead letters)$/ });
    return String(await table.locator('tbody a').allInnerTexts()) === sequences;
  });

scenario('configured values are exact on the page, in the YAML, and after an edit', async (page) => {
  const limits = `"max_age":${60 * 3600e9},"duplicate_window":${150e9},"max_bytes":1000000,"max_msgs":2`;
  await rawApi(
    'STREAM.CREATE.Exact_1',
    `{"name":"Exact_1","discard":"new",${limits},"max_msgs_per_subject":9223372036854775807}`,
  );
  await Promise.all([store(client, 'Exact_1', ''), store(client, 'Exact_1', '')]);
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write', 'local-network-access']);
  await go(page, 'streams/Exact_1', 'of 1,000,000 B');
  assert.equal(await fact(page, 'Age limit'), '60 h');
  await button(page, 'Copy as YAML').click();
  await see(page, 'Copied.');
  const yaml = await page.evaluate(() => navigator.clipboard.readText());
  assert.match(
    yaml,
    /^apiVersion: jetstream.nats.io\/v1beta2\nkind: Stream\nmetadata:\n  name: exact-1\nspec:\n  clusterRef:\n    name: solo\n    account: SHOP\n  adoptionPolicy: IfMatching\n  name: Exact_1\n/,
  );
  for (const line of ['maxAge: "60h"', 'duplicateWindow: "150s"', 'maxMsgsPerSubject: 9223372036854775807'])
    assert.ok(yaml.includes(`\n  ${line}\n`), line);
  await act(page, 'Raise the limit', { max_msgs: '5,000' });
  await see(page, 'of 5,000');
  assert.match(await rawApi('STREAM.INFO.Exact_1'), /"max_msgs":5000,.*"max_msgs_per_subject":9223372036854775807/);

  // A copy of an existing resource would lack its connection and its policies.
  await addStream('OWNED', { metadata: { 'myelin.dev/owner': 'c1/shop/Stream/mine/5f0c' } });
  await go(page, 'streams/OWNED', 'kubectl get stream.jetstream.nats.io/mine --namespace=shop -o yaml');
  assert.equal(await button(page, 'Copy as YAML').count(), 0);
});

scenario("Live shows a response's status and no earlier response, and searches whole payloads", async (page) => {
  await addStream('DIRECT', { allow_direct: true });
  await go(page, 'live?subject=long', 'Subscribe');
  await act(page, 'Request', { Subject: '$JS.API.DIRECT.GET.DIRECT.missing' });
  await see(page.getByRole('region', { name: 'Response' }), '404 Message Not Found');
  await see(await act(page, 'Request', { Subject: 'absent' }), 'No responders');
  await page.getByRole('region', { name: 'Response', includeHidden: true }).waitFor({ state: 'detached' });
  await button(page, 'Cancel').click();

  await button(page, 'Subscribe').click();
  await see(page, /^Subscribed$/);
  for (const end of ['other', 'wanted']) client.publish('long', 'x'.repeat(70_000) + end);
  await lists(page, '2,1');
  await page.getByRole('searchbox').fill('wanted');
  await lists(page, '2');
});

/** An interest stream whose consumer `w` has acknowledged 7 of 11 messages, which another consumer keeps. @param {string} name */
async function acknowledgeSome(name) {
  await addStream(name, { retention: 'interest' });
  await Promise.all(['w', 'other'].map((consumer) => addConsumer(client, name, consumer)));
  await Promise.all(Array.from({ length: 11 }, () => store(client, name, '')));
  for (let seq = 1; seq <= 10; seq++) {
    const { reply = '' } = await take(client, `${name}.w`);
    if (seq > 3) await client.request(reply, '+ACK', { timeout: PATIENCE_MS });
  }
}

scenario('a reset counts only unfinished messages, and knows the deliver policy', async (page) => {
  await acknowledgeSome('ACKED');
  await go(page, 'streams/ACKED/consumers/w', 'Reset');
  await button(page, 'Reset').click();
  await page.getByLabel('Start at').fill('11 ');
  await see(page, 'Skips 3 messages.');

  await addStream('LATER');
  await store(client, 'LATER', '');
  for (const [name, options, refusal] of /** @type {const} */ ([
    ['new', {}, 'can only start again after its ack floor'],
    ['by_start_sequence', { opt_start_seq: 5 }, 'cannot start before sequence 5'],
    ['by_start_time', { opt_start_time: '2200-01-02T00:00:00Z' }, 'cannot start before 2200'],
  ])) {
    await addConsumer(client, 'LATER', name, { deliver_policy: name, ...options });
    await go(page, `streams/LATER/consumers/${name}`, 'Reset');
    await button(page, 'Reset').click();
    await page.getByLabel('Start at').fill('1');
    await see(page, refusal);
  }
});

scenario(
  'a user who may not list jobs gets an upper bound for a reset',
  async (page) => {
    await acknowledgeSome('BOUNDED');
    await go(
      page,
      'streams/BOUNDED/consumers/w',
      'Pause: This user may not publish to $JS.API.CONSUMER.PAUSE.BOUNDED.w',
    );
    await button(page, 'Reset').click();
    await page.getByLabel('Start at').fill('11');
    await see(page, 'Skips up to 4 messages.');
  },
  'team',
);

scenario('counts that were not read again keep their time, and Show reads again', async (page) => {
  await failJobs(client, 'AGED', [
    ['a', '', 'first'],
    ['a', '', 'first'],
    ['a', '', 'second'],
  ]);
  const at = (/** @type {string} */ time) => page.clock.setFixedTime(new Date(`2200-01-01T${time}`));
  await at('10:00:00');
  await go(page, 'streams/AGED_DEAD/dead-letters', /^3 dead letters by reason/);
  await api(client, 'STREAM.MSG.DELETE.AGED_DEAD', { seq: 1 });
  await at('11:00:00');
  await page.getByRole('link', { name: 'terminated first' }).click();
  await lists(page, '2');
  assert.equal(await page.locator('.titlebar .state').innerText(), 'Updated 10:00:00');
  await show(page, {});
  await Promise.all([see(page, /^2 dead letters by reason/), see(page, 'Updated 11:00:00')]);

  await go(page, 'streams/AGED/messages?subject=AGED.late', 'No message matches');
  await store(client, 'AGED.late', '');
  await show(page, {});
  await lists(page, '4');
});

scenario("a search starts at the first page, says what it covered, and finds a message's own time", async (page) => {
  await addStream('FOUND');
  await Promise.all(Array.from({ length: 60 }, (_, at) => store(client, 'FOUND', `text ${at + 1}.`)));
  await go(page, 'streams/FOUND/messages', '50 messages.');
  await page.getByRole('link', { name: 'Older' }).click();
  await see(page, '10 messages.');
  await show(page, { 'Payload contains': 'text 60.' });
  await see(page, 'Found 1 in 60 messages, which is all.');
  await show(page, { 'Sequence or time': '20' });
  await see(page, 'Found 0 in 20 messages, from sequence 20 to 1. This search left out what "20" excludes.');

  await go(page, 'streams/FOUND/messages?text=text+60.&seq=60', 'Download');
  const { message } = await api(client, 'STREAM.MSG.GET.FOUND', { seq: 60 });
  for (const text of [await fact(page, 'Stored'), message.time, '2h ']) {
    await show(page, { 'Sequence or time': '1' });
    await see(page, 'Found 0 in 1 message');
    await show(page, { 'Sequence or time': text });
    await lists(page, '60');
  }
});

scenario('dead letters are found by the reason as shown, and an action uses the typed filter', async (page) => {
  await failJobs(client, 'TYPED', [
    ['a', 'apple', 'timeout'],
    ['a', 'pear', 'no  stock'],
    ['a', 'plum', 'timeout'],
  ]);
  await go(page, 'streams/TYPED_DEAD/dead-letters?seq=2&exact_reason=terminated+timeout', 'Download');
  assert.equal(await fact(page, 'Nats-Dead-Letter-Term-Reason'), 'no  stock');
  await show(page, { 'Reason contains': await fact(page, 'Dead letter') });
  await lists(page, '2');

  await go(page, 'streams/TYPED_DEAD/dead-letters?exact_reason=terminated+timeout', 'Reason: terminated timeout');
  await page.getByLabel('From').fill('soon');
  await button(page, 'Discard all').click();
  await see(page.locator('main'), 'neither a sequence nor a time');
  assert.equal(await page.getByRole('dialog').count(), 0);
  await show(page, { From: '' });
  await lists(page, '1,3');
  await page.getByLabel('Payload contains').fill('l');
  await page.getByLabel('From').fill('2');
  await act(page, 'Discard all', { confirm: 'TYPED_DEAD' });
  await see(page, 'Discarded 1 dead letter.');
  await go(page, 'streams/TYPED_DEAD/dead-letters', 'All reasons');
  await lists(page, '1,2');
});

scenario('an edit leaves the key of a bucket that was created again', async (page) => {
  await addBucket('again');
  await store(client, '$KV.again.key', 'first');
  await go(page, 'buckets/kv/again?key=key', 'Edit');
  await api(client, 'STREAM.DELETE.KV_again');
  await addBucket('again');
  await store(client, '$KV.again.key', 'other');
  await see(await act(page, 'Edit', { Value: 'mine' }), 'The key has changed');
  assert.equal((await api(client, 'STREAM.INFO.KV_again')).state.last_seq, 1);
});

scenario(
  'a user with a part of a bucket adds a key, and every revision can be opened',
  async (page) => {
    await addBucket('settings');
    await Promise.all(Array.from({ length: 64 }, (_, at) => store(client, '$KV.settings.many', `value ${at + 1}`)));
    await go(page, 'buckets/kv/settings', 'Add key');
    await act(page, 'Add key', { Key: 'team.lead', Value: 'x' });
    await see(page, 'Added team.lead as revision 65.');
    await go(page, 'buckets/kv/settings?key=many&revision=2', 'Superseded');
    await see(page.getByRole('group', { name: 'Payload', exact: true }), /^value 2$/);
    await page.getByRole('link', { name: 'Older revisions' }).click();
    await page.getByRole('link', { name: '1', exact: true }).click();
    await see(page.getByRole('group', { name: 'Payload', exact: true }), /^value 1$/);
    await go(page, 'buckets/kv/settings?key=many&revision=65', 'does not have revision 65 of this key');
  },
  'team',
);

scenario('long names are shown to their end', async (page) => {
  const long = (/** @type {string} */ end) => `${'long-name-'.repeat(12)}${end}`;
  const name = long('stream');
  await page.setViewportSize({ width: 1280, height: 800 });
  await addStream(name, { subjects: ['names.>'] });
  await addConsumer(client, name, 'w', { fairness_key: 'tokens:2' });
  await store(client, `names.${long('key')}`, '');
  await take(await server.connect('ops', long('worker')), `${name}.w`);
  for (const [path, text] of Object.entries({
    streams: name,
    consumers: name,
    [`streams/${name}/consumers/w`]: long('worker'),
  })) {
    await go(page, path, text);
    const cut = await page
      .locator('td, td *')
      .evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.textContent));
    assert.deepEqual(cut, [], path);
  }
});

test('a script that does not load is not blamed on the browser', () =>
  visit(browser, server.consoleUrl, async (page) => {
    await page.route('**/views/keys.js', (route) => route.fulfill({ status: 502 }));
    await page.reload();
    await see(page, 'A file of the console did not load');
    await page.route('**/views/keys.js', (route) =>
      route.fulfill({ contentType: 'text/javascript', body: 'future syntax' }),
    );
    await page.reload();
    await see(page, 'needs a browser from 2025');
  }));
