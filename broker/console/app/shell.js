// Shows the view that the URL names, for as long as a session lasts.

/** @import { Session } from '../nats/session.js' */
import { History } from '../model/history.js';
import { closeDialogs } from '../ui/dialog.js';
import { h, render } from '../ui/dom.js';
import { currentLocation, href } from '../ui/location.js';
import { content, sidebar } from './frame.js';
import { Page } from './page.js';
import { resolve } from './routes.js';

/**
 * Resolves when the session ends: with the reason, unless the user logged out.
 * @param {HTMLElement} root
 * @param {Session} session
 */
export async function browse(root, session) {
  const end = /** @type {PromiseWithResolvers<string>} */ (Promise.withResolvers());
  const listeners = new AbortController();
  const history = new History();
  let frame = 0;
  const draw = () => {
    const panel = root.querySelector('.detail');
    cancelAnimationFrame(frame);
    frame = 0;
    if (listeners.signal.aborted) return;
    render(
      root,
      h(
        'div.shell',
        {},
        sidebar(session, current.section, () => end.resolve('')),
        content(current.page),
      ),
    );
    const opened = root.querySelector('.detail');
    if (opened instanceof HTMLElement && opened !== panel) opened.focus({ preventScroll: true });
  };
  const redraw = () => (frame ||= requestAnimationFrame(draw));
  const open = () => {
    const { path } = currentLocation();
    const { section, view, names } = resolve(session.isSystem && path.length === 0 ? ['servers'] : path);
    document.title = `${view.heading(names).title} · Myelin`;
    return { section, path: href(path), page: new Page(view, { session, history, names, redraw }) };
  };
  const navigate = () => {
    if (current.path === href(currentLocation().path)) {
      current.page.follow();
      return draw();
    }
    closeDialogs();
    current.page.close();
    current = open();
    draw();
    scrollTo(0, 0);
    root.querySelector('main')?.focus({ preventScroll: true });
  };
  let current = open();
  draw();
  addEventListener('hashchange', navigate, { signal: listeners.signal });
  document.addEventListener('visibilitychange', () => current.page.resume(), { signal: listeners.signal });
  session.onChange = () => {
    current.page.resume();
    redraw();
  };
  session.onExpired = (reason) => end.resolve(`${reason.message} Log in again.`);

  const reason = await end.promise;
  listeners.abort();
  closeDialogs();
  current.page.close();
  session.close();
  return reason;
}
