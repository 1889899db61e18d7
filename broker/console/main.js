// The console: a NATS client in the browser, with no rights beyond those of the user who logs in.
//
// A folder imports only from those before it: nats, api, model, ui, actions, views, app.

import { logIn } from './app/login.js';
import { browse } from './app/shell.js';
import { restoreTheme } from './app/theme.js';

const root = /** @type {HTMLElement} */ (document.getElementById('app'));

async function run() {
  for (let reason = ''; ;) reason = await browse(root, await logIn(root, reason));
}

restoreTheme();
void run();
