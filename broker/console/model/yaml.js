// Writes JSON documents as YAML.

/** Text that YAML reads as a string without quotes. */
const PLAIN = /^(?!(?:true|false|null|yes|no|on|off|y|n)$)[a-z_][\w./-]*$/i;

/** JSON leaves these as they are, but YAML refuses them or reads them as line breaks. */
const UNPRINTABLE = /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g;

/** @param {unknown} value */
function scalar(value) {
  if (typeof value === 'bigint' || (typeof value === 'string' && PLAIN.test(value))) return String(value);
  return JSON.stringify(value).replace(
    UNPRINTABLE,
    (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/**
 * @param {unknown} value
 * @returns {value is object}
 */
const isNested = (value) => typeof value === 'object' && value !== null && Object.keys(value).length > 0;

/**
 * @param {object} value
 * @returns {string[]}
 */
function lines(value) {
  if (Array.isArray(value)) {
    return value.flatMap((item) =>
      (isNested(item) ? lines(item) : [scalar(item)]).map((line, at) => (at ? '  ' : '- ') + line),
    );
  }
  return Object.entries(value).flatMap(([key, item]) =>
    isNested(item)
      ? [`${scalar(key)}:`, ...lines(item).map((line) => `  ${line}`)]
      : [`${scalar(key)}: ${scalar(item)}`],
  );
}

/** @param {object} document */
export const toYaml = (document) => `${lines(document).join('\n')}\n`;
