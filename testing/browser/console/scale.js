// Measures the time to the first page of each view, with 10,000 streams and 10 million messages on one server.
// Set MYELIN_BROKER to a release build.

import { go, launch, logIn, visit } from './browser.js';
import { api, startSingle } from './servers.js';
import { store } from './shop.js';

const [server, browser] = await Promise.all([startSingle(), launch()]);
const client = await server.connect('newcomer');
for (let first = 10_000; first < 20_000; first += 200) {
  const names = Array.from({ length: 200 }, (_, index) => `s${first + index}`);
  await Promise.all(names.map((name) => api(client, `STREAM.CREATE.${name}`, { name, storage: 'memory' })));
}
await api(client, 'STREAM.CREATE.big', { name: 'big', subjects: ['big.*'] });
for (let batch = 0; batch < 500; batch++) {
  for (let index = 1; index < 20_000; index++) client.publish('big.often', '0123456789');
  await store(client, 'big.rarely', '0123456789');
}

/**
 * Runs in the page: the milliseconds from following a link until a frame with some text is drawn.
 * @param {readonly [path: string, text: string]} view
 */
async function timeUntilShown([path, text]) {
  const start = performance.now();
  location.hash = `#/${path}`;
  while (!document.querySelector('main')?.textContent?.includes(text)) await new Promise(requestAnimationFrame);
  await new Promise(requestAnimationFrame);
  return Math.round(performance.now() - start);
}

await visit(browser, server.consoleUrl, async (page) => {
  await logIn(page, 'newcomer');
  for (const view of /** @type {const} */ ([
    ['', 'Checked 10,001 streams'],
    ['streams', '1–256 of 10,001'],
    ['streams?q=s1999', 's19999'],
    ['streams/big/messages', '10000000'],
    ['streams/big/messages?from=5000000&order=oldest', '5000001'],
    ['streams/big/messages?subject=big.rarely', '9980000'],
  ])) {
    const times = [];
    while (times.length < 3) {
      await go(page, 'nowhere', 'no such page');
      times.push(await page.evaluate(timeUntilShown, view));
    }
    console.log(`#/${view[0]}: ${times.join(', ')} ms`);
  }
});
await Promise.all([browser.close(), server.kill()]);
