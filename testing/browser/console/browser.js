// Opens the console in Chromium, and records what a page must never do.

/** @import { Browser, BrowserContextOptions, Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
import { PATIENCE_MS, until } from './servers.js';

const SOURCE = join(import.meta.dirname, '../../../broker/console');

export function launch() {
  const onPath = (process.env.PATH ?? '').split(delimiter).map((directory) => join(directory, 'chromium'));
  const executablePath = process.env.MYELIN_CHROMIUM ?? onPath.find((path) => existsSync(path));
  assert.ok(executablePath, 'install chromium, or set MYELIN_CHROMIUM to the path of a Chromium or Chrome');
  const args = [
    '--disable-gpu',
    '--disable-quic',
    '--no-proxy-server',
    '--host-resolver-rules=MAP console.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
  ];
  return chromium.launch({ executablePath, args, timeout: PATIENCE_MS });
}

/**
 * Runs steps in a new browser profile. Fails if a script threw, broke the content security policy, opened an alert,
 * or requested anything from another origin.
 * @param {Browser} browser
 * @param {string} url
 * @param {(page: Page) => Promise<void>} steps
 * @param {BrowserContextOptions} [options]
 */
export async function visit(browser, url, steps, options = {}) {
  const context = await browser.newContext({
    viewport: { width: 1360, height: 860 },
    reducedMotion: 'reduce',
    ...options,
  });
  context.setDefaultTimeout(PATIENCE_MS);
  // Tries out an edit without building the broker. The files then lack the server's headers.
  if (process.env.MYELIN_CONSOLE_FROM_DISK && url.includes('127.0.0.1')) {
    await context.grantPermissions(['local-network-access']);
    await context.route('**/console/**', (route) =>
      route.fulfill({ path: join(SOURCE, route.request().url().split('/console/')[1] || 'index.html') }),
    );
  }
  const page = await context.newPage();
  /** @type {string[]} */
  const faults = [];
  const check = (/** @type {string} */ target) =>
    new URL(target).host === new URL(url).host || faults.push(`request to ${target}`);
  page.on('pageerror', (error) => faults.push(String(error.stack)));
  page.on('console', (message) => message.text().includes('Content Security Policy') && faults.push(message.text()));
  page.on('dialog', (dialog) => faults.push(`alert: ${dialog.message()}`));
  page.on('request', (request) => request.url().startsWith('blob:') || check(request.url()));
  page.on('websocket', (socket) => check(socket.url()));
  try {
    await page.goto(url);
    await steps(page);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(
      `At ${page.url()}, with the faults [${faults.join(', ')}], the page showed:\n`,
      await page.locator('body').innerText(),
    );
    throw error;
  } finally {
    await context.close();
  }
}

/**
 * Fills in the form for a user whose password is its name.
 * @param {Page} page
 * @param {string} user
 */
export async function submitLogin(page, user, { password = user, inbox = '' } = {}) {
  await page.getByLabel('User').fill(user);
  await page.getByLabel('Password').fill(password);
  if (inbox) {
    await page.getByText('Advanced').click();
    await page.getByLabel('Inbox prefix').fill(inbox);
  }
  await page.getByLabel('Password').press('Enter');
}

/** @type {typeof submitLogin} */
export async function logIn(page, user, options) {
  await submitLogin(page, user, options);
  await button(page, 'Log out').waitFor();
}

/** @type {(scope: Page | import('playwright-core').Locator, name: string) => import('playwright-core').Locator} */
export const button = (scope, name) => scope.getByRole('button', { name, exact: true });

/**
 * Waits until some text is visible.
 * @param {Page | import('playwright-core').Locator} scope
 * @param {string | RegExp} text
 */
export const see = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();

/**
 * Follows a link within the console, as pasting it would, and waits for some text of the view.
 * @param {Page} page
 * @param {string} path
 * @param {string | RegExp} text
 */
export async function go(page, path, text) {
  await page.evaluate(
    (hash) =>
      new Promise((resolve) => {
        addEventListener('hashchange', () => resolve(undefined), { once: true });
        if (location.hash === hash) resolve(undefined);
        location.hash = hash;
      }),
    `#/${path}`,
  );
  await see(page.locator('main'), text);
}

/**
 * Opens an action's dialog, fills in its fields by their labels, and confirms.
 * @param {Page} page
 * @param {string} action
 * @param {Record<string, string>} [fields]
 */
export async function act(page, action, fields = {}) {
  await button(page.locator('main'), action).click();
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await dialog.locator('footer button').last().click();
  return dialog;
}

/** @type {(page: Page, label: string) => import('playwright-core').Locator} */
export const figure = (page, label) =>
  page.locator('.stats > div').filter({ has: page.getByText(label, { exact: true }) });

/** @type {(page: Page, label: string) => Promise<string>} */
export const fact = (page, label) => page.locator(`dt:text-is("${label}") + dd`).innerText();

/** Waits for the cells of a card's table. @type {(page: Page, title: string, rows: string[][]) => Promise<unknown>} */
export const listed = (page, title, rows) =>
  until(`${title} lists ${JSON.stringify(rows)}`, async () => {
    const lines = await page.getByRole('region', { name: title, exact: true }).locator('tbody tr').allInnerTexts();
    return isDeepStrictEqual(
      lines.map((line) => line.split('\t')),
      rows,
    );
  });

/**
 * Changes the JSON documents that the page receives.
 * @param {Page} page
 * @param {(document: any) => void} change
 */
export async function rewriteResponses(page, change) {
  await page.routeWebSocket(/./, (near) => {
    let rest = '';
    near.connectToServer().onMessage((frame) => {
      const lines = (rest + frame.toString()).split('\r\n');
      rest = lines.splice(lines.at(-2)?.startsWith('MSG ') ? -2 : -1).join('\r\n');
      const text = lines
        .map((line) => `${line}\r\n`)
        .join('')
        .replace(/^(MSG .*) \d+\r\n(\{.*)\r\n/gm, (_, head, body) => {
          const document = JSON.parse(body);
          change(document);
          return `${head} ${Buffer.byteLength(JSON.stringify(document))}\r\n${JSON.stringify(document)}\r\n`;
        });
      if (text) near.send(Buffer.from(text));
    });
  });
  await page.reload();
}

/**
 * The serious and critical findings of axe-core.
 * @param {Page} page
 */
export async function accessibilityFaults(page) {
  await page.evaluate(`if (!window.axe) { ${axe.source} }`);
  const { violations } = /** @type {axe.AxeResults} */ (
    await page.evaluate('axe.run({resultTypes: ["violations"], preload: false})')
  );
  const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical');
  return serious.flatMap(({ id, nodes }) =>
    nodes.map(({ html, failureSummary }) => `${id}: ${html}: ${failureSummary}`),
  );
}
