// The login form.

/** @import { Credentials } from '../nats/credentials.js' */
import { anonymous, fromKeyFile, password, token } from '../nats/credentials.js';
import { describe, isFailure } from '../nats/failure.js';
import { Session } from '../nats/session.js';
import { h, render, submitting } from '../ui/dom.js';
import { field, iconButton, input, notice, segments } from '../ui/widgets.js';
import { switchTheme } from './theme.js';

const METHODS = /** @type {const} */ (['Password', 'Token', 'Credentials']);
const KEY_FILE_BYTES_MAX = 64 << 10;
const FOOTNOTE = 'You log in as a NATS user, with its permissions. Credentials stay in this tab until you reload it.';
const LOOPBACK = /^(localhost|.+\.localhost|127(\.\d+){3}|\[::1\])$/;

/** @typedef {(typeof METHODS)[number]} Method */

/** @param {Method} method */
function fields(method) {
  if (method === 'Password') {
    return [
      field('User', input('user', { required: true, autocomplete: 'username' })),
      field('Password', input('password', { type: 'password', autocomplete: 'current-password' })),
    ];
  }
  if (method === 'Token') {
    const hint = 'A NATS token, or an OIDC or ServiceAccount token such as the output of kubectl create token.';
    return field('Token', input('token', { type: 'password', required: true }), hint);
  }
  const hint = 'The browser signs with the seed and never sends it. This needs HTTPS or localhost.';
  return [
    field('Credentials or nkey file', input('file', { type: 'file' })),
    field('Or paste a seed', input('seed', { type: 'password', placeholder: 'SU…' }), hint),
  ];
}

/**
 * @param {Method} method
 * @param {(name: string) => string} value
 * @param {HTMLFormElement} element
 * @returns {Promise<Credentials>}
 */
async function credentialsOf(method, value, element) {
  if (method === 'Password') return password(value('user'), value('password'));
  if (method === 'Token') return token(value('token').trim());
  const file = new FormData(element).get('file');
  return fromKeyFile(value('seed') || (file instanceof File ? await file.slice(0, KEY_FILE_BYTES_MAX).text() : ''));
}

/** @param {unknown} error */
function explain(error) {
  if (isFailure(error, 'login'))
    return 'The server did not accept these credentials. They may be wrong, expired or revoked.';
  if (isFailure(error, 'denied'))
    return `${describe(error)} If the user has its own inbox prefix, enter it under Advanced.`;
  if (!isFailure(error, 'disconnected')) return describe(error);
  return `${describe(error)} Check that it runs, and that its allowed_origins includes ${location.origin}.`;
}

/**
 * @param {{method: Method, isBusy: boolean, error: string}} state
 * @param {(event: SubmitEvent) => void} onsubmit
 * @param {(method: Method) => void} choose
 */
function form({ method, isBusy, error }, onsubmit, choose) {
  const isExposed = location.protocol === 'http:' && !LOOPBACK.test(location.hostname);
  const title = h('div', {}, h('h1', {}, 'Myelin console'), h('p.muted', {}, location.host));
  const inbox = field('Inbox prefix', input('inbox', { placeholder: '_INBOX' }), 'For a user with its own inboxes.');
  return h(
    'form.card',
    { onsubmit },
    h(
      'header',
      {},
      h('img', { src: 'icon.svg', alt: '' }),
      title,
      iconButton('theme', 'Switch the theme', switchTheme),
    ),
    isExposed && notice('warn', 'This page came over plain HTTP. Others on the network can read your credentials.'),
    segments('Login method', METHODS, method, choose),
    h('div.stack', { key: method }, fields(method)),
    h('details', {}, h('summary', {}, 'Advanced'), inbox),
    error && notice('bad', error),
    h('button.button.primary', { disabled: isBusy }, isBusy ? 'Connecting…' : 'Log in'),
    h('button.button', { name: 'anonymous', formnovalidate: true, disabled: isBusy }, 'Continue without credentials'),
    h('small', {}, 'For single sign-on, or a server that needs no login.'),
  );
}

/**
 * Shows the form until a login succeeds.
 * @param {HTMLElement} root
 * @param {string} reason Why the last session ended, unless the user ended it.
 * @returns {Promise<Session>}
 */
export function logIn(root, reason) {
  const { promise, resolve } = /** @type {PromiseWithResolvers<Session>} */ (Promise.withResolvers());
  /** @type {Method} */
  let method = 'Password';
  let [isBusy, error] = [false, reason];
  /** @type {Parameters<typeof submitting>[0]} */
  const submit = async (value, { target, submitter }) => {
    if (isBusy) return;
    [isBusy, error] = [true, ''];
    draw();
    try {
      const isAnonymous = submitter?.getAttribute('name') === 'anonymous';
      const credentials = isAnonymous
        ? anonymous
        : await credentialsOf(method, value, /** @type {HTMLFormElement} */ (target));
      const url = new URL('.', location.href).href.replace(/^http/, 'ws');
      resolve(await Session.open(url, credentials, value('inbox').trim() || '_INBOX'));
    } catch (failure) {
      [isBusy, error] = [false, explain(failure)];
      draw();
    }
  };
  /** @param {Method} chosen */
  const choose = (chosen) => {
    [method, error] = [chosen, ''];
    draw();
  };
  const draw = () =>
    render(
      root,
      h('main.login', {}, form({ method, isBusy, error }, submitting(submit), choose), h('p.muted', {}, FOOTNOTE)),
    );
  document.title = 'Myelin console';
  draw();
  root.querySelector('input')?.focus();
  return promise;
}
