// A position in a stream, as the user types it. Times have the same forms as on the command line.

import { Failure } from '../nats/failure.js';
import { count, timestamp } from './format.js';

export const POSITION_EXAMPLES = '42, 2h or YYYY-MM-DD …';

/** @type {Record<string, number>} */
const UNIT_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const AGE_PART = /(\d+(?:\.\d+)?)(ms|s|m|h|d)/g;
const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d)(:\d\d)?)?$/i;
const RFC_3339 = /^(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d:\d\d)(\.\d{1,9})?(Z|[+-]\d\d:\d\d)$/i;

/** `undefined` for an invalid date. @param {number | string} time */
const iso = (time) => /** @type {string | null} */ (new Date(time).toJSON()) ?? undefined;

/** @type {(text: string, now: number) => string | undefined} */
function parseAge(text, now) {
  if (!text || text.replace(AGE_PART, '')) return undefined;
  const parts = [...text.matchAll(AGE_PART)].map(([, number, unit = '']) => Number(number) * (UNIT_MS[unit] ?? NaN));
  const time = now - parts.reduce((total, part) => total + part, 0);
  return time >= 0 ? iso(time) : undefined;
}

/** @param {string} text */
function parseLocalTime(text) {
  const [, date, clock = '00:00', seconds = ':00'] = LOCAL_TIME.exec(text) ?? [];
  const wanted = `${date}T${clock}${seconds}`;
  const time = new Date(wanted);
  // `Date` moves February 30, or an hour that daylight saving time skips, to another time.
  const shown = iso(time.getTime() - time.getTimezoneOffset() * 60_000);
  const isDayOnly = text === date;
  return date && shown?.startsWith(isDayOnly ? date : wanted) ? iso(time.getTime()) : undefined;
}

/** Keeps the nanoseconds, so that a message's own time selects that message. @param {string} text */
function parseRfc3339(text) {
  const [, date, clock, fraction = '', zone = ''] = RFC_3339.exec(text) ?? [];
  const wanted = `${date}T${clock}`;
  if (!date || !iso(`${wanted}Z`)?.startsWith(wanted)) return undefined;
  return iso(wanted + zone.toUpperCase())?.replace('.000', fraction);
}

/** Takes a number as the console prints it, such as `5,000`. @param {string} text */
export const plainNumber = (text) =>
  text.trim().replace(/^\d{1,3}(,\d{3})+(?![\d,])/, (digits) => digits.replaceAll(',', ''));

/** Ten digits can be a Unix time in seconds, and thirteen in milliseconds. @param {number} seq */
export function unixTimeHint(seq) {
  const time = { 10: seq * 1000, 13: seq }[String(seq).length];
  return time ? ` If that is a Unix time, enter ${timestamp(time)}.` : '';
}

/**
 * Reads a sequence, an age such as `1h30m`, a time in RFC 3339, or a date with an optional time in the browser's zone.
 * @param {string} entered
 * @param {number} lastSeq The stream's. A number beyond it is refused if it looks like a Unix time.
 * @param {number} [now] The end of an age.
 * @returns {{seq: number, time?: undefined} | {seq?: undefined, time: string}}
 */
export function parsePosition(entered, lastSeq, now = Date.now()) {
  const text = plainNumber(entered);
  if (/^\d{1,15}$/.test(text)) {
    const seq = Number(text);
    const hint = seq > lastSeq && unixTimeHint(seq);
    if (hint) throw new Failure('invalid', `The stream ends before sequence ${count(seq)}.${hint}`);
    return { seq };
  }
  const time = parseAge(text, now) ?? parseLocalTime(text) ?? parseRfc3339(text);
  if (time) return { time };
  throw new Failure(
    'invalid',
    `"${text}" is neither a sequence nor a time such as ${timestamp(now)}, nor an age such as 1h30m.`,
  );
}

/** @param {string} text */
export const isAge = (text) => parseAge(text.trim(), Date.now()) !== undefined;

/**
 * Reads the end of a range. Its time is exclusive, and lies after the second, or the fraction, that the text names.
 * A message's own time thus selects it, as the console shows it or in full.
 * @type {typeof parsePosition}
 */
export function parseEnd(text, lastSeq, now) {
  const position = parsePosition(text, lastSeq, now);
  const [hasSeconds, fraction = ''] = /\d\d:\d\d:\d\d(?:\.(\d+))?/.exec(text) ?? [];
  if (position.time === undefined || !hasSeconds) return position;
  const [second, next] = [position.time.slice(0, 19), String(Number(`1${fraction}`) + 1)];
  const isCarried = next.startsWith('2');
  return { time: isCarried ? new Date(Date.parse(`${second}Z`) + 1000).toISOString() : `${second}.${next.slice(1)}Z` };
}
