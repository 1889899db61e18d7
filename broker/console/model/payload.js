// The ways to show a payload as text.

/** Only this much of a payload is rendered. */
export const RENDERED_BYTES_MAX = 64 << 10;
const PREVIEW_BYTES = 160;
const INDENT_DEPTH_MAX = 16;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g;

/** @typedef {'JSON' | 'Text' | 'Hex'} Format */

/**
 * The start of a payload, unless it is binary.
 * @param {Uint8Array} data
 */
export function asText(data, bytesMax = RENDERED_BYTES_MAX) {
  try {
    // As a stream, the decoder accepts a character that the limit has cut.
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    const text = decoder.decode(data.subarray(0, bytesMax), { stream: data.length > bytesMax });
    return /[^\P{Cc}\t\r\n]/u.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/**
 * The formats that suit a payload, best first.
 * @param {Uint8Array} data
 * @returns {[Format, ...Format[]]}
 */
export function formatsOf(data) {
  const text = asText(data);
  if (text === undefined) return ['Hex', 'Text'];
  try {
    JSON.parse(text);
    return ['JSON', 'Text', 'Hex'];
  } catch {
    return ['Text', 'Hex'];
  }
}

/** @param {Uint8Array} data */
export const preview = (data) => asText(data, PREVIEW_BYTES) ?? '(binary)';

/**
 * Indents valid JSON token by token. Parsing it would round large numbers and drop repeated keys.
 * @param {string} text
 * @returns {{text: string, kind?: 'key' | 'string' | 'literal'}[]}
 */
export function indentJson(text) {
  let depth = 0;
  const newline = () => `\n${'  '.repeat(Math.min(depth, INDENT_DEPTH_MAX))}`;
  return (text.match(JSON_TOKEN) ?? []).map((token, index, tokens) => {
    if (token === '{' || token === '[') {
      depth++;
      return { text: token + newline() };
    }
    if (token === '}' || token === ']') {
      depth--;
      return { text: newline() + token };
    }
    if (token === ',' || token === ':') return { text: token + (token === ',' ? newline() : ' ') };
    if (token.startsWith('"')) return { text: token, kind: tokens[index + 1] === ':' ? 'key' : 'string' };
    return { text: token, kind: 'literal' };
  });
}

/** @param {Uint8Array} data */
export function hexDump(data) {
  const lines = [];
  for (let offset = 0; offset < Math.min(data.length, RENDERED_BYTES_MAX); offset += 16) {
    const row = Array.from(data.subarray(offset, offset + 16));
    const digits = row.map((byte, index) => byte.toString(16).padStart(2, '0') + (index % 2 ? ' ' : '')).join('');
    const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    lines.push(`${offset.toString(16).padStart(4, '0')}  ${digits.padEnd(40)} ${letters}`);
  }
  return lines.join('\n');
}
