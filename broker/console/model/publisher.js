// The publisher that a message's header names. Any client can write that header in an account without `stamp`.

/** @import { Headers } from '../nats/protocol.js' */
import { header } from '../nats/protocol.js';

export const PUBLISHER_HEADER = 'Myelin-Publisher';
const LINKS = ['leafnode', 'route', 'gateway'];
const LENGTH_MAX = 2048;

/**
 * `undefined` without a header in the server's form.
 * @param {{headers: Headers}} message
 * @returns {[label: string, value: string | undefined][] | undefined}
 */
export function publisherOf(message) {
  try {
    const text = header(message, PUBLISHER_HEADER) ?? '';
    const { account, login, user = '', name = '' } = JSON.parse(text);
    if (text.length > LENGTH_MAX || [account, login, user, name].some((part) => typeof part !== 'string'))
      return undefined;
    return [
      ['Account', account],
      [LINKS.includes(login) ? 'Link' : 'User', user],
      ['Name', name],
      [LINKS.includes(login) || login === 'import' ? 'Came through' : 'Login', login],
    ];
  } catch {
    return undefined;
  }
}
