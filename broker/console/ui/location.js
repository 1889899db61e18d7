// The URL's fragment, which holds the view and its settings: `#/streams/ORDERS/messages?subject=orders.42.>`.

/** @typedef {Record<string, string | number | undefined>} Changes An empty value removes the parameter. */

export function currentLocation() {
  const [, path = '', query = ''] = /^#?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { path: path.split('/').filter(Boolean).map(decode), query: new URLSearchParams(query) };
}

/** @param {string} segment */
function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** @param {string} name */
export const param = (name) => currentLocation().query.get(name) ?? '';

/** A parameter that counts something; 0 if it is absent or malformed. @param {string} name */
export const numberParam = (name) => (/^\d{1,15}$/.test(param(name)) ? Number(param(name)) : 0);

/**
 * @param {string[]} path
 * @param {Changes} [query]
 */
export function href(path, query = {}) {
  const entries = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  const text = new URLSearchParams(entries.map(([name, value]) => [name, String(value)])).toString();
  return `#/${path.map(encodeURIComponent).join('/')}${text && `?${text}`}`;
}

/** A link to the present view with other parameters. @param {Changes} changes */
export function hrefWith(changes) {
  const { path, query } = currentLocation();
  return href(path, { ...Object.fromEntries(query), ...changes });
}

/** Changes parameters without adding to the browser's history. @param {Changes} changes */
export const setParams = (changes) => location.replace(hrefWith(changes));
