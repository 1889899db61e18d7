// The views and actions of an account, on one server. The tests share the shop and run in order.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { accessibilityFaults, act, button, go, launch, logIn, see, visit } from './browser.js';
import { failJobs } from './jobs.js';
import { api, startSingle, until } from './servers.js';
import { openShop, store } from './shop.js';

const [server, browser] = await Promise.all([startSingle(), launch()]);
after(() => Promise.all([browser.close(), server.kill()]));
const { client, worker, poison } = await openShop(server, 1);

/** @type {(name: string, steps: (page: Page) => Promise<void>, user?: string) => Promise<void>} */
const scenario = (name, steps, user = 'ops') =>
  test(name, () =>
    visit(browser, server.consoleUrl, async (page) => {
      await logIn(page, user, { inbox: user === 'viewer' ? '_INBOX_viewer' : '' });
      await steps(page);
    }),
  );

/** @type {(page: Page, column?: number) => Promise<string[]>} */
const cells = (page, column = 1) =>
  page.locator(`main .card:first-of-type tbody td:nth-child(${column}) a`).allInnerTexts();

/** @type {(page: Page, first: string, length: number) => Promise<unknown>} */
const rowsAre = (page, first, length) =>
  until(
    `${length} rows from ${first}`,
    async () => String([(await cells(page))[0], (await cells(page)).length]) === `${first},${length}`,
  );

/** What browsing and refused actions must leave alone. */
async function state() {
  const streams = await Promise.all(
    ['EMAILS', 'KV_settings', 'ORDERS'].map(async (name) => {
      const { messages, bytes, last_seq } = (await api(client, `STREAM.INFO.${name}`)).state;
      return { messages, bytes, last_seq };
    }),
  );
  const { consumers } = await api(client, 'CONSUMER.NAMES.EMAILS');
  const { ts: _, ...mailer } = await api(client, 'CONSUMER.INFO.EMAILS.mailer');
  return { streams, consumers, mailer };
}

scenario(
  'every view works for the read-only user, is accessible, and changes nothing',
  async (page) => {
    const before = await state();
    const views = /** @type {const} */ ([
      ['', 'Key blocked'],
      ['streams', 'PAYMENTS'],
      ['streams/ORDERS', 'Stream shop/orders'],
      ['streams/EMAILS/messages?seq=3', '"order"'],
      ['streams/DEAD/dead-letters', 'holds no dead letters'],
      ['consumers', 'No readers'],
      ['streams/EMAILS/consumers/mailer', 'Oldest unfinished'],
      ['streams/EMAILS/consumers/mailer/keys', 'has no fairness key'],
      ['streams/EMAILS/consumers/mailer/jobs?job=12', 'Read message'],
      ['buckets', 'Object store'],
      ['buckets/kv/settings?key=checkout.limits&revision=1', 'Superseded'],
      ['buckets/objects/invoices', '2026/invoice-1002.pdf'],
      ['live', 'Watch messages'],
      ['connections', 'fulfilment-7d9f'],
      ['servers', 'needs a user of the system account'],
      ['streams/RETURNS', 'stream not found'],
    ]);
    for (const [index, [path, text]] of views.entries()) {
      await page.emulateMedia({ colorScheme: index % 2 ? 'dark' : 'light' });
      await go(page, path, text);
      assert.deepEqual(await accessibilityFaults(page), [], path);
      await page.setViewportSize({ width: 380, height: 800 });
      assert.equal(
        await page.evaluate(() => document.documentElement.scrollWidth),
        380,
        `${path} fits a narrow window`,
      );
      await page.setViewportSize({ width: 1360, height: 860 });
    }
    assert.deepEqual(await state(), before);
    assert.doesNotMatch(server.log, /Violation/);
  },
  'viewer',
);

scenario('lists can be searched, sorted and paged', async (page) => {
  await go(page, 'streams', 'PAYMENTS');
  await button(page, 'Messages').click();
  await until('the largest streams come first', async () => (await cells(page)).slice(0, 2).includes('ORDERS'));
  await page.getByRole('searchbox').fill('emails.');
  await rowsAre(page, 'EMAILS', 1);
  await page.getByRole('searchbox').fill('nothing');
  await see(page, 'Nothing matches');

  await go(page, 'streams/ORDERS/messages', 'consumes nothing');
  await rowsAre(page, '101', 50);
  await page.getByRole('link', { name: 'Older' }).click();
  await rowsAre(page, '51', 50);
  await page.getByLabel('Subject', { exact: true }).fill('orders.1042.*');
  await page.getByLabel('Sequence or time').fill('2020-01-01');
  await page.getByLabel('Order').selectOption('oldest');
  await button(page, 'Show').click();
  await rowsAre(page, '43', 32);
  await go(page, 'streams/ORDERS/messages?subject=a%0D%0APING', 'is not a valid subject');
  await go(page, 'streams/ORDERS%201%0D%0APING', 'is not a valid name');
});

scenario('an incident: find the consumer, read the message that blocks it, replay its dead letter', async (page) => {
  await page.getByRole('link', { name: /Key blocked.*ORDERS › fulfilment/ }).press('Enter');
  await see(page.getByRole('row', { name: /^1042 30 / }), 'orders.1042.paid');
  await page.getByRole('link', { name: `Read message ${poison}` }).press('Enter');
  await see(page.getByRole('group', { name: 'Payload', exact: true }), '"XXX"');
  assert.equal(await page.locator('.detail:focus').count(), 1);

  worker.isFixed = true;
  await page.goBack();
  // A key press does not wait for the dialog, which keeps the focus, or for the cards above the link to go.
  await (await act(page, 'Give up')).waitFor({ state: 'hidden' });
  await see(page, '1 message sent to dead.orders');
  await page.getByRole('link', { name: 'Browse and replay' }).press('Enter');
  await page.getByRole('link', { name: '1', exact: true }).press('Enter');
  await see(page, 'Deliveries');
  await button(page, 'Replay').press('Enter');
  await see(page.getByRole('dialog'), 'Replays 1 dead letter.');
  assert.deepEqual(await accessibilityFaults(page), []);
  await button(page.getByRole('dialog'), 'Replay').press('Enter');
  await see(page, 'Replayed 1 dead letter.');

  await until('the worker has processed it', () => worker.processed.includes('orders.1042.paid'));
  assert.equal((await api(client, 'STREAM.INFO.ORDERS')).state.last_seq, 101);
  assert.equal((await api(client, 'STREAM.INFO.DEAD')).state.messages, 0);
});

test('two jobs fail, for the actions that follow', () =>
  failJobs(client, 'TASKS', [
    ['a', '', 'first'],
    ['a', '', 'second'],
  ]));

/** Each action: its view, its button, its fields, and the subject that it needs. */
const ACTIONS = /** @type {const} */ ([
  [
    'streams/EMAILS/consumers/mailer',
    'Reset',
    { confirm: 'mailer', sequence: '5' },
    '$JS.API.CONSUMER.RESET.EMAILS.mailer',
  ],
  ['streams/EMAILS/consumers/mailer', 'Pause', {}, '$JS.API.CONSUMER.PAUSE.EMAILS.mailer'],
  ['streams/EMAILS/messages?seq=12', 'Delete', { confirm: 'EMAILS' }, '$JS.API.STREAM.MSG.DELETE.EMAILS'],
  ['streams/ORDERS', 'Purge', { confirm: 'ORDERS', subject: 'orders.1001.*' }, '$JS.API.STREAM.PURGE.ORDERS'],
  ['streams/TASKS_DEAD/messages?seq=2', 'Replay', {}, '$JS.API.STREAM.MSG.DELETE.TASKS_DEAD'],
  ['streams/TASKS_DEAD/dead-letters', 'Discard all', { confirm: 'TASKS_DEAD' }, '$JS.API.STREAM.MSG.DELETE.TASKS_DEAD'],
  ['buckets/kv/settings', 'Add key', { Key: 'motto', Value: 'Grüße' }, '$KV.settings.motto'],
  ['buckets/kv/settings?key=banner', 'Edit', { Value: 'Closed' }, '$KV.settings.banner'],
  [
    'buckets/kv/settings?key=shipping.carrier',
    'Delete',
    { confirm: 'shipping.carrier' },
    '$KV.settings.shipping.carrier',
  ],
  ['live', 'Publish', { Subject: 'emails.sent', Payload: 'hello', Headers: 'A: b' }, 'emails.sent'],
  ['live', 'Request', { Subject: 'emails.asked' }, 'emails.asked'],
]);

/** @type {(page: Page, path: string, action: string) => Promise<void>} */
async function open(page, path, action) {
  await go(page, 'nowhere', 'no such page');
  await go(page, path, action);
}

scenario(
  'the server refuses every action of the read-only user, even with the buttons enabled',
  async (page) => {
    const before = await state();
    for (const [path, action, fields, subject] of ACTIONS) {
      await open(page, path, action);
      const control = button(page.locator('main'), action);
      assert.equal(await control.isDisabled(), path !== 'live', action);
      await control.evaluate((element) => element.removeAttribute('disabled'));
      await see(await act(page, action, fields), `may not publish to "${subject}"`);
    }
    await open(page, 'live?subject=orders.>', 'Subscribe');
    await button(page, 'Subscribe').click();
    await see(page, 'may not subscribe to "orders.>"');
    assert.deepEqual(await state(), before);
  },
  'viewer',
);

scenario('every action has its effect', async (page) => {
  for (const [path, action, fields] of ACTIONS) {
    await open(page, path, action);
    await (await act(page, action, fields)).waitFor({ state: 'detached' });
  }
  await see(page.getByRole('region', { name: 'Response' }), '"EMAILS"');
  const last = async (/** @type {string} */ stream, /** @type {string} */ subject) => {
    const { message } = await api(client, `STREAM.MSG.GET.${stream}`, { last_by_subj: subject });
    return Buffer.from(message.hdrs ?? '', 'base64').toString() + Buffer.from(message.data ?? '', 'base64').toString();
  };
  assert.deepEqual([(await api(client, 'CONSUMER.INFO.TASKS.w')).num_pending, await stored('TASKS_DEAD')], [1, 0]);
  const { mailer } = await state();
  assert.deepEqual([mailer.paused, mailer.delivered.stream_seq], [true, 4]);
  await assert.rejects(api(client, 'STREAM.MSG.GET.EMAILS', { seq: 12 }), /no message found/);
  await assert.rejects(last('ORDERS', 'orders.1001.*'), /no message found/);
  assert.match(await last('ORDERS', 'orders.1002.*'), /1002/);
  assert.match(await last('KV_settings', '$KV.settings.motto'), /Grüße$/);
  assert.match(await last('KV_settings', '$KV.settings.banner'), /Closed$/);
  assert.match(await last('KV_settings', '$KV.settings.shipping.carrier'), /KV-Operation: DEL/);
  assert.equal(await last('EMAILS', 'emails.sent'), 'NATS/1.0\r\nA: b\r\n\r\nhello');

  await open(page, 'streams/EMAILS/consumers/mailer', 'Resume');
  await act(page, 'Resume');
  await button(page, 'Pause').waitFor();
  await open(page, 'streams/EMAILS/messages?seq=13', 'Download');
  const [download] = await Promise.all([page.waitForEvent('download'), button(page, 'Download').click()]);
  assert.equal(readFileSync(await download.path(), 'utf8'), 'hello');
});

scenario('guards: a wrong name and a changed key', async (page) => {
  await go(page, 'streams/EMAILS', 'Purge');
  await button(page, 'Purge').click();
  await page.getByLabel('to confirm').fill('EMAIL');
  assert.ok(await button(page.getByRole('dialog'), 'Purge').isDisabled());
  await see(page, 'nats stream purge EMAILS');

  await go(page, 'buckets/kv/settings?key=banner', 'Edit');
  await store(client, '$KV.settings.banner', 'Newer');
  await see(await act(page, 'Edit', { Value: 'Older' }), 'The key has changed');
});

scenario('markup in subjects, headers, payloads and names stays text', async (page) => {
  const markup = '<img/src=x/onerror=alert(1)><b>bold</b>';
  (await server.connect('ops', markup)).subscribe(markup, { queue: markup });
  const seq = await store(client, `payments.${markup}`, `<script>alert(1)</script>${markup}`, { 'X-Note': markup });
  await store(client, `$O.invoices.M.${btoa(markup).replaceAll('+', '-').replaceAll('/', '_')}`, {
    description: { tag: 'img' },
    size: markup,
  });
  const isText = async (/** @type {number} */ places) => {
    await page
      .getByText(markup)
      .nth(places - 1)
      .waitFor();
    assert.equal(await page.locator('main :is(img, b, script)').count(), 0);
  };
  await go(page, `streams/PAYMENTS/messages?seq=${seq}`, 'X-Note');
  await isText(5);
  await go(page, 'buckets/objects/invoices', markup);
  await isText(1);
  await go(page, 'connections?q=bold', markup);
  await page.getByRole('link', { name: markup }).click();
  await isText(4);
  await go(page, `streams?q=${encodeURIComponent(markup)}`, 'Nothing matches');
  await isText(1);
});

scenario('the live view ends its subscription at the limit', async (page) => {
  await go(page, 'live?subject=noise.*', 'Subscribe');
  await button(page, 'Subscribe').click();
  await see(page, /^Subscribed$/);
  for (let index = 0; index < 1100; index++) client.publish('noise.tick', String(index));
  await see(page, 'Unsubscribed at the limit of 1,000 messages');
  await see(page, '1–100 of 1,000');
  await assert.rejects(client.request('noise.tick', '', { timeout: 180_000 }), /no responders/);
});

scenario(
  'an account with more streams than one list holds is paged and searched',
  async (page) => {
    await see(page, 'No streams yet');
    const newcomer = await server.connect('newcomer');
    await Promise.all(
      Array.from({ length: 260 }, (_, at) =>
        api(newcomer, `STREAM.CREATE.s${1000 + at}`, { name: `s${1000 + at}`, storage: 'memory' }),
      ),
    );
    await go(page, 'streams', '1–256 of 260');
    await page.getByRole('link', { name: 'Next' }).click();
    await rowsAre(page, 's1256', 4);
    await page.getByRole('searchbox').fill('125');
    await rowsAre(page, 's1125', 11);
  },
  'newcomer',
);

scenario('the back button restores a filter that has the focus', async (page) => {
  await go(page, 'streams/ORDERS/messages', '50 messages.');
  const subject = page.getByLabel('Subject', { exact: true });
  await subject.fill('absent');
  await subject.press('Enter');
  await see(page, 'No message matches');
  await page.goBack();
  await see(page, '50 messages.');
  assert.equal(await subject.inputValue(), '');
});

scenario('the next page starts at its top', async (page) => {
  await go(page, 'streams/ORDERS/messages', '50 messages.');
  await page.getByRole('link', { name: 'Older' }).click();
  await page.getByRole('link', { name: '30', exact: true }).waitFor();
  assert.equal(await page.evaluate(() => scrollY), 0);
});

scenario('a link to a page of streams that no longer exists shows the first page', async (page) => {
  await go(page, 'streams?offset=256', /^\d+ streams$/);
  assert.ok((await cells(page)).includes('ORDERS'));
});

scenario('a letter that names the API, a counter or a bucket is neither replayed nor republished', async (page) => {
  await createQueue({ name: 'HITS', allow_msg_counter: true });
  const before = await state();
  for (const [Stream, Subject] of Object.entries({
    EMAILS: '$JS.API.STREAM.PURGE.EMAILS',
    HITS: 'HITS',
    KV_settings: '$KV.settings.banner',
    OBJ_invoices: '$O.invoices.M.YQ==',
  })) {
    const parts = Object.entries({
      Stream,
      Subject,
      Consumer: 'gone',
      Sequence: '1',
      'Time-Stamp': '2026-01-01T00:00:00Z',
    });
    await store(
      client,
      'dead.forged',
      '',
      Object.fromEntries(parts.map(([name, value]) => [`Nats-Dead-Letter-${name}`, value])),
    );
  }
  await go(page, 'streams/DEAD/dead-letters?subject=dead.forged', 'Replay all');
  const dialog = await act(page, 'Replay all');
  await see(dialog, 'Replayed 0 dead letters, and kept 4.');
  await button(dialog, 'Republish to all consumers').click();
  await button(dialog, 'Republish').click();
  await see(dialog, 'Republished 0 dead letters, and kept 4.');
  assert.deepEqual([(await state()).streams, await stored('HITS')], [before.streams, 0]);
});

scenario('an edit warns that the key loses its TTL, and a sealed bucket is not full', async (page) => {
  const config = { name: 'KV_locks', subjects: ['$KV.locks.>'], max_msgs: 1, allow_msg_ttl: true };
  await api(client, 'STREAM.CREATE.KV_locks', config);
  await store(client, '$KV.locks.import', 'worker-1', { 'Nats-TTL': '1h' });
  await go(page, 'buckets/kv/locks?key=import', 'Edit');
  await button(page, 'Edit').click();
  await see(page.getByRole('dialog'), 'TTL of its own (1h)');

  await api(client, 'STREAM.UPDATE.KV_locks', { ...config, sealed: true });
  await go(page, 'streams/KV_locks', 'Sealed: takes no new messages');
  assert.doesNotMatch(await page.locator('main').innerText(), /Full/);
});

/** @type {(name: string) => Promise<number>} */
const stored = async (name) => (await api(client, `STREAM.INFO.${name}`)).state.messages;

/** A stream with the consumer `w`. @param {{name: string} & Record<string, unknown>} config */
async function createQueue(config) {
  await api(client, `STREAM.CREATE.${config.name}`, config);
  await api(client, `CONSUMER.CREATE.${config.name}.w`, {
    stream_name: config.name,
    config: { durable_name: 'w', ack_policy: 'explicit' },
  });
}

scenario('a search of payloads covers several pages', async (page) => {
  await Promise.all(Array.from({ length: 200 }, (_, at) => store(client, 'clicks.found', at % 5 ? 'old' : 'wanted')));
  await go(page, 'streams/CLICKS/messages?subject=clicks.found&text=wanted', 'Found 40 in 200 messages, which is all');
});

scenario('a reset to a time says what it deletes', async (page) => {
  for (const [name, text, kept] of /** @type {const} */ ([
    ['limits', 'No message is deleted', 2],
    ['workqueue', 'Skipped jobs stay', 2],
    ['interest', 'deletes the skipped', 1],
  ])) {
    await createQueue({ name, retention: name });
    await store(client, name, 'earlier');
    await open(page, `streams/${name}/consumers/w`, 'Reset');
    const { message } = await api(client, `STREAM.MSG.GET.${name}`, { seq: await store(client, name, 'later') });
    const dialog = await act(page, 'Reset', { confirm: 'w', time: '2200-01-01' });
    await Promise.all([see(dialog, text), see(dialog, 'has no message since')]);
    await dialog.getByLabel('time').fill(message.time);
    await button(dialog, 'Reset').click();
    await dialog.waitFor({ state: 'detached' });
    assert.deepEqual([(await api(client, `CONSUMER.INFO.${name}.w`)).num_pending, await stored(name)], [1, kept], name);
  }
});
