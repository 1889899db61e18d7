// Numbers, sizes and times as text.

const NONE = '–';
const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
/** @type {[string, number][]} */
const TIME_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1000],
];

/** @param {number | bigint} value */
export const count = (value) => whole.format(value);

/** @param {number} value */
export const compact = (value) => short.format(value < 10 ? Math.round(value * 10) / 10 : Math.round(value));

/** @param {number | undefined} value */
export const rate = (value) => (value === undefined ? NONE : `${compact(value)}/s`);

/** @type {(value: number, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), BYTE_UNITS.length - 1);
  const scaled = value / 1024 ** power;
  return `${Number(scaled.toFixed(power > 0 && scaled < 100 ? 1 : 0))} ${BYTE_UNITS[power]}`;
}

/** @param {number} milliseconds */
export function duration(milliseconds) {
  const [unit, size] = TIME_UNITS.find(([, length]) => milliseconds >= 2 * length) ?? ['s', 1000];
  return `${Math.max(0, Math.round(milliseconds / size))} ${unit}`;
}

/**
 * A value in the largest unit that divides it. At least the last unit must.
 * @param {number | bigint} value
 * @param {[name: string, size: number][]} units
 * @returns {[amount: bigint, unit: string]}
 */
export function inUnits(value, units) {
  const [name = '', size = 1] = units.find(([, own]) => BigInt(value) % BigInt(own) === 0n) ?? [];
  return [BigInt(value) / BigInt(size), name];
}

/** A configured duration, which must not be rounded. @param {number | bigint} nanoseconds */
export function exactDuration(nanoseconds) {
  const [seconds, rest] = [BigInt(nanoseconds) / 10n ** 9n, BigInt(nanoseconds) % 10n ** 9n];
  if (rest > 0) return `${count(seconds)}.${String(rest).padStart(9, '0').replace(/0+$/, '')} s`;
  const [amount, unit] = inUnits(seconds * 1000n, seconds > 0 ? TIME_UNITS : TIME_UNITS.slice(-1));
  return `${count(amount)} ${unit}`;
}

/** A configured size. @param {number | bigint} value */
export function exactBytes(value) {
  const [amount, unit] = inUnits(
    value,
    BYTE_UNITS.map((name, power) => /** @type {[string, number]} */ ([name, 1024 ** power])).toReversed(),
  );
  return `${count(amount)} ${unit}`;
}

/** The server writes the year 1 for a time that is not set. @param {string | undefined} time */
const isSet = (time) => Date.parse(time ?? '') > 0;

/** @param {string | undefined} time */
export function ago(time) {
  if (!isSet(time)) return 'never';
  const age = Date.now() - Date.parse(time ?? '');
  return age < 2000 ? 'just now' : `${duration(age)} ago`;
}

/** In the browser's time zone, as `2026-01-31 13:05:09`. @param {string | number} time */
export function timestamp(time) {
  const date = new Date(time);
  if (!(date.getTime() > 0)) return NONE;
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace('T', ' ');
}

/** @param {string | number} time */
export const clock = (time) => timestamp(time).slice(-8);

/** Shortens a duration as Go prints it, such as `1.234567ms`. @param {string | undefined} text */
export function roundTrip(text) {
  const [, value, unit] = /^([\d.]+)(\D+)$/.exec(text ?? '') ?? [];
  return value ? `${compact(Number(value))} ${unit}` : text || NONE;
}

/** @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? '' : '.');

/** @param {string[]} names */
export function some(names) {
  return names.slice(0, 3).join(', ') + (names.length > 3 ? ` and ${count(names.length - 3)} more` : '');
}
