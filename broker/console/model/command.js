// The `nats` command that is equivalent to an action. Users paste it into a shell, and its words are untrusted.

import { toBytes } from '../nats/bytes.js';

/** @param {string} word */
export function quote(word) {
  if (/^[\w.,:=/+-]+$/.test(word)) return word;
  if (!/\p{C}/u.test(word)) return `'${word.replaceAll("'", String.raw`'\''`)}'`;
  const escape = (/** @type {string} */ letter) =>
    Array.from(toBytes(letter), (byte) => `\\x${byte.toString(16).padStart(2, '0')}`).join('');
  return `$'${word.replace(/[\p{C}'\\]/gu, escape)}'`;
}

/**
 * @param {string} command Such as `stream purge`.
 * @param {string[]} operands
 * @param {(string | false)[]} [flags]
 */
export function natsCommand(command, operands, flags = []) {
  const options = flags.filter((flag) => flag !== false);
  const words = operands.some((operand) => /^[-@]/.test(operand))
    ? [...options, '--', ...operands]
    : [...operands, ...options];
  return ['nats', command, ...words.map(quote)].join(' ');
}

/** @param {[string, string][]} headers */
export const headerFlags = (headers) => headers.map(([name, value]) => `--header=${name}:${value}`);
