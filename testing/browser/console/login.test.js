// Each login method, and what happens when a login or its connection ends.

/** @import { Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { nkeys } from '@nats-io/transport-node';
import { accessibilityFaults, button, go, launch, logIn, see, submitLogin, visit } from './browser.js';
import { Server, startSingle } from './servers.js';

const REFUSED = 'did not accept these credentials';
const browser = await launch();
after(() => browser.close());

/** @typedef {ReturnType<typeof nkeys.createUser>} KeyPair */

const encode = (/** @type {object} */ value) => Buffer.from(JSON.stringify(value)).toString('base64url');

/** @param {KeyPair} key */
const seedOf = (key) => new TextDecoder().decode(key.getSeed());

/**
 * @param {KeyPair} issuer
 * @param {KeyPair} subject
 * @param {object} nats
 */
function issue(issuer, subject, nats, claims = {}) {
  const body = {
    iss: issuer.getPublicKey(),
    sub: subject.getPublicKey(),
    iat: 1000,
    nats: { version: 2, ...nats },
    ...claims,
  };
  const signed = `${encode({ typ: 'JWT', alg: 'ed25519-nkey' })}.${encode(body)}`;
  return `${signed}.${Buffer.from(issuer.sign(Buffer.from(signed))).toString('base64url')}`;
}

/** @type {(page: Page, method: string, label: string, value: string) => Promise<void>} */
async function submit(page, method, label, value) {
  await button(page, method).click();
  if (label.endsWith('file'))
    await page
      .getByLabel(label)
      .setInputFiles({ name: 'user.creds', mimeType: 'text/plain', buffer: Buffer.from(value) });
  else await page.getByLabel(label, { exact: true }).fill(value);
  await button(page, 'Log in').click();
}

test('a password or an nkey logs in, and neither is stored nor is the seed sent', async (t) => {
  const key = nkeys.createUser();
  const users = `{ user: ann, password: s3cret }, { nkey: ${key.getPublicKey()} },
    { user: bob, password: bob, permissions { subscribe: "bob.>" } }`;
  const server = await Server.start('login', `authorization { timeout: 180, users: [${users}] }`);
  t.after(() => server.kill());
  await visit(browser, server.consoleUrl, async (page) => {
    let sent = '';
    page.on('websocket', (socket) => socket.on('framesent', ({ payload }) => (sent += String(payload))));
    await submitLogin(page, 'ann', { password: 'wrong' });
    await see(page, REFUSED);
    assert.deepEqual(await accessibilityFaults(page), []);
    await submitLogin(page, 'bob');
    await see(page, /may not subscribe to "_INBOX.*inbox prefix/);
    await logIn(page, 'ann', { password: 's3cret' });
    await see(page, 'JetStream is not enabled');
    await button(page, 'Switch the theme').click();
    const kept = await page.evaluate(() => [
      location.hash + location.search,
      document.cookie,
      window.sessionStorage.length,
      { ...localStorage },
    ]);
    assert.deepEqual(kept, ['', '', 0, { 'myelin-theme': 'dark' }]);

    await page.reload();
    await submit(page, 'Credentials', 'Or paste a seed', seedOf(nkeys.createUser()));
    await see(page, REFUSED);
    await submit(page, 'Credentials', 'Or paste a seed', seedOf(key));
    await button(page, 'Log out').waitFor();
    assert.ok(sent.includes(key.getPublicKey()) && !sent.includes(seedOf(key)));
  });
});

test('a token or a cookie logs in, and plain HTTP from another host is pointed out', async (t) => {
  const server = await Server.start('login', 'authorization { timeout: 180, token: s3cret }', 'token_cookie: session');
  t.after(() => server.kill());
  // Chromium maps this name to the loopback address.
  const url = server.consoleUrl.replace('127.0.0.1', 'console.test').replace('/console/', '/prefix/console/');
  await visit(browser, url, async (page) => {
    await see(page, 'came over plain HTTP');
    await submit(page, 'Token', 'Token', 'wrong');
    await see(page, REFUSED);
    await submit(page, 'Token', 'Token', 's3cret');
    await button(page, 'Log out').click();
    await button(page, 'Continue without credentials').click();
    await see(page, REFUSED);
    await page.context().addCookies([{ name: 'session', value: 's3cret', url, httpOnly: true }]);
    await button(page, 'Continue without credentials').click();
    await button(page, 'Log out').waitFor();
  });
});

test('over TLS, an OIDC token logs in as its user, pasted or from the cookie of a sign-on proxy', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'myelin-console-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const request =
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=console -keyout key -out cert';
  execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'pipe' });
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  writeFileSync(join(directory, 'jwks'), JSON.stringify({ keys: [publicKey.export({ format: 'jwk' })] }));
  const tokenOf = (/** @type {string} */ sub) => {
    const claims = { iss: 'https://login.test', aud: 'nats', sub, exp: Math.floor(Date.now() / 1000) + 3600 };
    const signed = `${encode({ typ: 'JWT', alg: 'EdDSA' })}.${encode(claims)}`;
    return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}`;
  };
  const server = await Server.start(
    'login',
    `oidc { issuer: "https://login.test", audiences: [nats], jwks_file: "${directory}/jwks" }
    accounts { SHOP { users: [{ user: ann, oidc { subject: ann-7 } }] } }
    authorization { timeout: 180 }`,
    `token_cookie: session, tls { cert_file: "${directory}/cert", key_file: "${directory}/key", timeout: 180 }`,
  );
  t.after(() => server.kill());
  const url = server.consoleUrl.replace('http://127.0.0.1', 'https://console.test');
  /** @param {Page} page */
  const steps = async (page) => {
    await submit(page, 'Token', 'Token', tokenOf('stranger'));
    await see(page, REFUSED);
    assert.equal(await page.getByText('plain HTTP').count(), 0);
    await submit(page, 'Token', 'Token', `${tokenOf('ann-7')} `);
    await see(page, 'ann · SHOP');
    await button(page, 'Log out').click();
    await page.context().addCookies([{ name: 'session', value: tokenOf('ann-7'), url, httpOnly: true, secure: true }]);
    await button(page, 'Continue without credentials').click();
    await see(page, 'ann · SHOP');
  };
  await visit(browser, url, steps, { ignoreHTTPSErrors: true });
});

test('a credentials file or a JWT cookie logs in until it expires or is revoked', async (t) => {
  const [operator, account, user] = [nkeys.createOperator(), nkeys.createAccount(), nkeys.createUser()];
  const unlimited = { subs: -1, data: -1, payload: -1 };
  /** A server takes an account's JWT only if it is newer than the last. @param {object} revocations */
  const accountJwt = (revocations) =>
    issue(
      operator,
      account,
      { type: 'account', limits: { ...unlimited, conn: -1 }, revocations },
      { iat: 3000 + Object.keys(revocations).length },
    );
  const config = (/** @type {object} */ revocations) => `authorization { timeout: 180 }
    operator: "${issue(operator, operator, { type: 'operator' })}"
    resolver: MEMORY
    resolver_preload { ${account.getPublicKey()}: "${accountJwt(revocations)}" }`;
  const file = (/** @type {object} */ claims) =>
    `-----BEGIN NATS USER JWT-----\n${issue(account, user, { type: 'user', ...unlimited }, claims)}\n------END NATS USER JWT------\n\n` +
    `-----BEGIN USER NKEY SEED-----\n${seedOf(user)}\n------END USER NKEY SEED------\n`;
  const server = await Server.start('login', config({}), 'jwt_cookie: session');
  t.after(() => server.kill());
  await visit(browser, server.consoleUrl, async (page) => {
    const bearer = issue(account, user, { type: 'user', bearer_token: true, ...unlimited });
    await page.context().addCookies([{ name: 'session', value: bearer, url: server.consoleUrl, httpOnly: true }]);
    await button(page, 'Continue without credentials').click();
    await button(page, 'Log out').click();
    await page.context().clearCookies();
    await submit(page, 'Credentials', 'nkey file', file({ exp: 2000 }));
    await see(page, REFUSED);
    await submit(page, 'Credentials', 'nkey file', file({}));
    await button(page, 'Log out').waitFor();
    server.reload(config({ [user.getPublicKey()]: 2000 }));
    await see(page, 'Log in again');
    await submit(page, 'Credentials', 'nkey file', file({}));
    await see(page, REFUSED);
  });
});

test('without a connection the data is marked stale, and the view recovers', async (t) => {
  const server = await startSingle();
  /** @type {Set<import('node:net').Socket>} */
  const sockets = new Set();
  let isCut = false;
  const proxy = createServer((near) => {
    if (isCut) return void near.destroy();
    const far = connect(server.port('websocket'), '127.0.0.1');
    for (const socket of [near, far]) sockets.add(socket.on('error', () => near.destroy()));
    near.pipe(far).pipe(near);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.after(() => Promise.all([server.kill(), proxy.close()]));
  const { port } = /** @type {import('node:net').AddressInfo} */ (proxy.address());
  await visit(browser, `http://127.0.0.1:${port}/console/`, async (page) => {
    await logIn(page, 'newcomer');
    await go(page, 'connections', 'Myelin console');
    isCut = true;
    for (const socket of sockets) socket.destroy();
    await see(page, 'This data is stale');
    await see(page.locator('main'), 'Myelin console');
    await server.connect('newcomer', 'latecomer');
    isCut = false;
    await see(page, 'latecomer');
    await page.getByText('This data is stale').waitFor({ state: 'detached' });
  });
});
