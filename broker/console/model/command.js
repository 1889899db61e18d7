// The `nats` command that is equivalent to an action. Users paste it into a shell, and its words are untrusted.

import { toBytes } from '../nats/bytes.js';
import { ownMetadata } from './resource.js';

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

/**
 * @param {string} command Such as `dead-letters replay`.
 * @param {string[]} operands
 * @param {string[]} flags
 */
export const myelinCommand = (command, operands, flags) =>
  natsCommand(command, operands, flags).replace('nats', 'myelin');

/**
 * Sets an option of Myelin. The flag replaces all metadata that is no option, so the command repeats that.
 * @type {(consumer: import('../api/types.js').Consumer, key: string, value: string) => string}
 */
export function optionCommand({ stream_name, name, config }, key, value) {
  const entries = Object.entries({ ...ownMetadata(config), [key]: value });
  return natsCommand(
    'consumer edit',
    [stream_name, name],
    entries.map((entry) => `--metadata=${entry.join('=')}`),
  );
}

/** @param {{kind: string, namespace: string, name: string}} resource */
export const kubectlGet = ({ kind, namespace, name }) =>
  `kubectl get ${quote(`${kind.toLowerCase()}.jetstream.nats.io/${name}`)} ${quote(`--namespace=${namespace}`)} -o yaml`;

/** @type {(scope: import('../api/jobs.js').Scope, query: {seq?: number, state?: string, end_seq?: number}) => string} */
export function jobsCommand({ stream, consumer, key }, query) {
  const flags = Object.entries({ fairness_key: key, ...query }).filter(([, value]) => value);
  return myelinCommand(
    'jobs cancel',
    [stream, consumer],
    [...flags.map(([name, value]) => `--${name.replace('_', '-')}=${value}`), '--force'],
  );
}

/** @param {[string, string][]} headers */
export const headerFlags = (headers) => headers.map(([name, value]) => `--header=${name}:${value}`);
