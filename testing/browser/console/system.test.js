// The system user's verdict, which covers the streams and consumers of all accounts.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { accessibilityFaults, launch, logIn, rewriteResponses, see, visit } from './browser.js';
import { ACCOUNTS, Server, api } from './servers.js';
import { store } from './shop.js';

const LIMITED = '{ user: limited, password: limited, permissions { publish: "$SYS.>" } }';
const accounts = ACCOUNTS.replace('{ user: admin, password: admin }', `$&, ${LIMITED}`);
const [server, browser] = await Promise.all([
  Server.start('solo', `jetstream { store_dir: "%DIR%" }\n${accounts}`),
  launch(),
]);
after(() => Promise.all([browser.close(), server.kill()]));

/** @type {(page: Page, reason: string | RegExp) => Promise<void>} */
async function unchecked(page, reason) {
  const verdict = page.getByRole('region', { name: 'Problems' });
  await see(verdict, reason);
  assert.equal(await verdict.getByRole('heading').innerText(), 'Not everything was checked');
  await see(page, 'Servers and links');
}

test('a user who may not ask for problems is told so', () =>
  visit(browser, server.consoleUrl, async (page) => {
    await logIn(page, 'limited');
    await unchecked(page, /were not checked.*\$JS\.API\.PROBLEMS/);
  }));

for (const [name, change, reason] of /** @type {const} */ ([
  ['an incomplete answer', { complete: false }, 'Checked only 0 streams'],
  ['an error', { error: { code: 503, description: 'too busy' } }, 'too busy'],
])) {
  test(`${name} does not pass for health`, () =>
    visit(browser, server.consoleUrl, async (page) => {
      await rewriteResponses(
        page,
        (response) => response.type?.endsWith('problems_response') && Object.assign(response, change),
      );
      await logIn(page, 'admin');
      await unchecked(page, reason);
    }));
}

test('a missing answer does not pass for health', async (context) => {
  const plain = await Server.start(
    'plain',
    'accounts { SYS { users: [{ user: admin, password: admin }] } }\nsystem_account: SYS',
  );
  context.after(() => plain.kill());
  await visit(browser, plain.consoleUrl, async (page) => {
    await logIn(page, 'admin');
    await unchecked(page, 'Streams and consumers were not checked.');
  });
});

test("each account's problems are listed with its name", () =>
  visit(browser, server.consoleUrl, async (page) => {
    await logIn(page, 'admin');
    await see(page, 'No problems found');
    for (const user of ['ops', 'newcomer']) {
      const client = await server.connect(user);
      await api(client, 'STREAM.CREATE.FULL', { name: 'FULL', discard: 'new', max_msgs: 1 });
      await store(client, 'FULL', 'a');
    }
    for (const text of [
      '2 problems need attention',
      'Account SHOP › FULL',
      'Account EMPTY › FULL',
      'Checked 2 streams',
    ])
      await see(page, text);
    assert.equal(await page.getByRole('region', { name: 'Problems' }).getByRole('link').count(), 0);
    assert.deepEqual(await accessibilityFaults(page), []);
  }));
