// JSON whose integers can exceed 2^53, as those of a configuration do.

/** @type {WeakMap<object, string>} */
const sources = new WeakMap();

/** Rounds large integers, which suits counts and ages. @param {string} text */
export function parseJson(text) {
  const document = JSON.parse(text);
  sources.set(document, text);
  return document;
}

/**
 * A document from `parseJson` again, with a `bigint` for each large integer.
 * @param {object} document
 * @returns {any}
 */
export function exactly(document) {
  /** @type {(key: string, value: unknown, context?: {source?: string}) => unknown} */
  const revive = (_, value, { source = '' } = {}) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value;
  return JSON.parse(sources.get(document) ?? '', revive);
}

/** @param {unknown} document */
export const toJson = (document) =>
  JSON.stringify(document, (_, value) =>
    typeof value === 'bigint' ? Reflect.get(JSON, 'rawJSON')(String(value)) : value,
  );
