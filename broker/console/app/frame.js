// Everything around a view: navigation, title, and the states of loading and failure.

/** @import { Session } from '../nats/session.js' */
/** @import { IconName } from '../ui/icons.js' */
/** @import { Page } from './page.js' */
import { clock } from '../model/format.js';
import { describe, isFailure } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { icon } from '../ui/icons.js';
import { currentLocation, href } from '../ui/location.js';
import { button, empty, iconButton, link, notice } from '../ui/widgets.js';
import { switchTheme } from './theme.js';

/** @type {[section: IconName, label: string][]} */
const SECTIONS = [
  ['overview', 'Overview'],
  ['streams', 'Streams'],
  ['consumers', 'Consumers'],
  ['buckets', 'Buckets'],
  ['live', 'Live'],
  ['connections', 'Connections'],
  ['servers', 'Servers'],
];

/**
 * @param {Session} session
 * @param {string} current
 * @param {() => void} logOut
 */
export function sidebar({ user, connection, isConnected }, current, logOut) {
  const { server_name: server, cluster, remote_account: account } = connection.info;
  const name = user.user_name || user.user;
  return h(
    'header.sidebar',
    {},
    h('button.skip', { type: 'button', onclick: () => document.querySelector('main')?.focus() }, 'Skip to the content'),
    h(
      'a.brand',
      { href: href([]) },
      h('img', { src: 'icon.svg', alt: '' }),
      h('span', {}, h('strong', {}, 'Myelin'), h('small', {}, cluster)),
    ),
    h(
      'nav',
      { 'aria-label': 'Views' },
      SECTIONS.map(([section, label]) =>
        h(
          'a',
          { href: href(section === 'overview' ? [] : [section]), 'aria-current': section === current && 'page' },
          icon(section),
          label,
        ),
      ),
    ),
    h(
      'div.identity',
      {},
      h(
        'div.who',
        {},
        h('strong', { title: name }, [name, user.account_name || account].filter(Boolean).join(' · ') || 'Logged in'),
        h(
          'small.state',
          { class: isConnected ? 'good' : 'bad', title: server },
          isConnected ? `on ${server}` : 'Reconnecting…',
        ),
      ),
      iconButton('theme', 'Switch the theme', switchTheme),
      iconButton('logout', 'Log out', logOut),
    ),
  );
}

/** @param {Page<unknown>} page */
function failure({ error, context }) {
  const retry = button('replay', 'Try again', { onclick: context.refresh });
  if (isFailure(error, 'denied')) return empty('lock', 'Not permitted', describe(error), retry);
  if (isFailure(error, 'missing'))
    return empty('search', 'Not found', describe(error), 'It may have been deleted, or belong to another account.');
  if (isFailure(error, 'invalid'))
    return empty('warn', 'Invalid request', describe(error), link(currentLocation().path, 'Start again'));
  if (context.session.isSystem && !isFailure(error, 'timeout', 'disconnected')) {
    return empty(
      'lock',
      'The system account has no streams',
      'Log in as a user of another account to browse its data.',
      link(['servers'], 'Go to the servers'),
    );
  }
  return empty('warn', 'Cannot load this view', describe(error), 'The console keeps trying.', retry);
}

/** A document of an unexpected shape must not leave the last view on the screen. @param {Page<unknown>} page */
function body({ view, data, context }) {
  try {
    return view.render(data, context);
  } catch (error) {
    reportError(error);
    return h(
      'div.card',
      {},
      empty('bad', 'The console cannot show this data', `This is a bug in the console: ${describe(error)}`),
    );
  }
}

const skeleton = () =>
  h(
    'div.skeleton',
    { role: 'status', 'aria-label': 'Loading' },
    h('div.short'),
    h('div.columns', {}, h('div'), h('div')),
    h('div'),
  );

/**
 * @param {Page<unknown>} page
 * @param {boolean} isStale
 */
function freshness({ view, data, loadedAt, isPolled, context }, isStale) {
  if (!loadedAt || view.updates === 'none') return undefined;
  const isComplete = view.isComplete?.(data) ?? true;
  return [
    h(
      'span.state',
      { class: isStale || !isComplete ? 'warn' : isPolled ? 'good' : 'plain' },
      `${isStale ? 'Stale since' : 'Updated'} ${clock(loadedAt)}${isComplete ? '' : ', incomplete'}`,
    ),
    !isPolled && button('replay', 'Refresh', { onclick: context.refresh }),
  ];
}

/** @param {Page<unknown>} page */
export function content(page) {
  const { view, context, data, error } = page;
  const { title, parents = [], tabs } = view.heading(context.names, data);
  const here = href(currentLocation().path);
  const problem = context.session.isConnected
    ? error !== undefined && describe(error)
    : 'The connection to the server is lost.';
  const hasData = data !== undefined;
  return h(
    'main',
    { key: here, tabindex: -1, 'aria-busy': String(page.isOutdated) },
    h(
      'div.titlebar',
      {},
      h(
        'div',
        {},
        parents.length > 0 &&
          h(
            'nav.parents',
            { 'aria-label': 'Breadcrumb' },
            parents.map(([label, path]) => [link(path, label), icon('next')]),
          ),
        h('h1', {}, title),
      ),
      h('div.actions', {}, hasData && freshness(page, Boolean(problem)), hasData && view.actions?.(data, context)),
    ),
    tabs &&
      h(
        'nav.tabs',
        { 'aria-label': 'Sections' },
        tabs.map(([label, path]) => h('a', { href: href(path), 'aria-current': href(path) === here && 'page' }, label)),
      ),
    h(
      'div.notices',
      { role: 'status' },
      problem &&
        (hasData || !error) &&
        notice(
          'warn',
          h('strong', {}, hasData && 'This data is stale. '),
          problem,
          !isFailure(error, 'denied') && ' Retrying…',
        ),
    ),
    hasData
      ? h('div.view', { class: problem && 'stale' }, body(page))
      : error
        ? h('div.card', {}, failure(page))
        : skeleton(),
  );
}
