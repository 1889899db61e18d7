// The console on a server whose bucket refuses it.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { accessibilityFaults, launch, logIn, see, visit } from './browser.js';
import { ACCOUNTS, Server, api } from './servers.js';

const bucket = createServer((_, response) => response.writeHead(404).end('<Error><Code>NoSuchBucket</Code></Error>'));
await once(bucket.listen(0, '127.0.0.1').unref(), 'listening');
const { port } = /** @type {import('node:net').AddressInfo} */ (bucket.address());
const backup = `url: "s3://absent", endpoint: "http://127.0.0.1:${port}", access_key_id: a, secret_access_key: b`;
const config = `jetstream { store_dir: "%DIR%", backup { ${backup}, interval: "10s" } }\n${ACCOUNTS}`;
const [server, browser] = await Promise.all([Server.start('solo', config), launch()]);
after(() => Promise.all([browser.close(), server.kill()]));
await api(await server.connect(), 'STREAM.CREATE.ORDERS', { name: 'ORDERS' });

test('the system account sees the age of the backup, and why it fails', () =>
  visit(browser, server.consoleUrl, async (page) => {
    await logIn(page, 'admin');
    await see(page, /404 NoSuchBucket; create the bucket/);
    await see(page.getByRole('region', { name: 'Backup' }), /^[1-9]\d* (s|min), at an interval of 10 s$/);
    assert.deepEqual(await accessibilityFaults(page), []);
  }));
