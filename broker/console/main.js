// The console: a NATS client in the browser, with no rights beyond those of the user who logs in.
//
// A folder imports only from those before it: nats, api, model, ui, actions, views, app.

const root = /** @type {HTMLElement} */ (document.getElementById('app'));

/** A static import that fails would leave the page without a word on why. */
function loadModules() {
  return Promise.all([import('./app/login.js'), import('./app/shell.js'), import('./app/theme.js')]).catch((error) => {
    const advice =
      error instanceof SyntaxError
        ? 'The console needs a browser from 2025 or later.'
        : 'A file of the console did not load. Reload the page, and check any proxy before the server.';
    root.firstElementChild?.replaceChildren(`${advice} ${error}`);
  });
}

async function run() {
  const modules = await loadModules();
  if (!modules) return;
  const [{ logIn }, { browse }, { restoreTheme }] = modules;
  restoreTheme();
  for (let reason = ''; ;) reason = await browse(root, await logIn(root, reason));
}

void run();
