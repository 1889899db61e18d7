// Subject syntax, wildcards and permissions.

import { Failure } from './failure.js';

/** Leaves room for a reply subject in the server's default control line of 4,096 bytes. */
const SUBJECT_LENGTH_MAX = 1200;

/**
 * @typedef {{allow?: string[], deny?: string[]}} Rules
 * @typedef {{publish?: Rules, subscribe?: Rules}} Permissions
 */

/** @param {string} subject */
export const hasWildcard = (subject) => subject.split('.').some((token) => token === '*' || token === '>');

/**
 * Subjects come from URLs and message headers, so this check is what keeps them from adding protocol lines.
 * @param {string} filter
 */
export function checkFilter(filter) {
  const tokens = filter.split('.');
  if (filter.length > SUBJECT_LENGTH_MAX) {
    throw new Failure('invalid', `The subject is longer than ${SUBJECT_LENGTH_MAX} characters.`);
  }
  if (/[ \p{Cc}]/u.test(filter) || tokens.includes('') || tokens.slice(0, -1).includes('>')) {
    const rule = 'Use tokens without spaces, separated by dots, with ">" only at the end.';
    throw new Failure('invalid', `${JSON.stringify(filter)} is not a valid subject. ${rule}`);
  }
}

/** @param {string} subject */
export function checkLiteral(subject) {
  checkFilter(subject);
  if (hasWildcard(subject)) {
    throw new Failure('invalid', `${JSON.stringify(subject)} has a wildcard. Publish to a literal subject.`);
  }
}

/**
 * Whether a filter matches a literal subject.
 * @param {string} filter
 * @param {string} subject
 */
export function matches(filter, subject) {
  const wanted = filter.split('.');
  const tokens = subject.split('.');
  const fits = wanted.at(-1) === '>' ? tokens.length >= wanted.length : tokens.length === wanted.length;
  return fits && wanted.every((token, index) => token === '>' || token === '*' || token === tokens[index]);
}

/**
 * @param {Rules | undefined} rules
 * @param {string} subject If it ends in `>`, one permitted subject that it matches is enough.
 */
export function permits(rules, subject) {
  const tokens = subject.split('.');
  const isOpen = tokens.at(-1) === '>';
  /** @param {string} filter */
  const allows = (filter) => {
    const rest = isOpen ? filter.split('.').slice(tokens.length - 1) : [];
    return matches(filter, (rest.length > 0 ? [...tokens.slice(0, -1), ...rest] : tokens).join('.'));
  };
  const denies = (/** @type {string} */ filter) => matches(filter, subject) && (!isOpen || filter.endsWith('>'));
  return (rules?.allow?.some(allows) ?? true) && !rules?.deny?.some(denies);
}
