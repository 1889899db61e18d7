// The headers and payload of one message.

/** @import { Format } from '../model/payload.js' */
/** @import { Headers } from '../nats/protocol.js' */
import { bytes } from '../model/format.js';
import { RENDERED_BYTES_MAX, formatsOf, hexDump, indentJson } from '../model/payload.js';
import { PUBLISHER_HEADER, publisherOf } from '../model/publisher.js';
import { toText } from '../nats/bytes.js';
import { h } from './dom.js';
import { param, setParams } from './location.js';
import { codeBlock, facts, muted, segments } from './widgets.js';

const HEADERS_MAX = 200;
const HEADER_LENGTH_MAX = 2048;

/**
 * @param {Uint8Array} data
 * @param {Format} format
 */
function content(data, format) {
  if (format === 'Hex') return hexDump(data);
  const text = toText(data.subarray(0, RENDERED_BYTES_MAX));
  return format === 'Text'
    ? text
    : indentJson(text).map((token) => (token.kind ? h('span', { class: token.kind }, token.text) : token.text));
}

/** @param {{headers: Headers, data: Uint8Array}} message */
export function messageBody({ headers, data }) {
  const formats = formatsOf(data);
  const format = formats.find((name) => name === param('format')) ?? formats[0];
  const publisher = publisherOf({ headers });
  return h(
    'div.message',
    {},
    h(
      'div.heading',
      {},
      h('h3', {}, 'Payload ', muted(bytes(data.length))),
      data.length > 0 && segments('Payload format', formats, format, (name) => setParams({ format: name })),
    ),
    data.length > 0 &&
      h('div', { class: format === 'Hex' && 'unwrapped' }, codeBlock('Payload', content(data, format))),
    data.length > RENDERED_BYTES_MAX &&
      muted(`Only the first ${bytes(RENDERED_BYTES_MAX)} are shown. Download it to see the rest.`),
    publisher && [
      h('h3', {}, 'Publisher ', muted(`according to ${PUBLISHER_HEADER}`)),
      facts(publisher),
      h(
        'small',
        {},
        'Rely on this only if the account had the option stamp at the time. Otherwise any client can write that header.',
      ),
    ],
    headers.length > 0 && [
      h('h3', {}, 'Headers ', headers.length > HEADERS_MAX && muted(`first ${HEADERS_MAX} of ${headers.length}`)),
      h(
        'dl.headers.mono',
        {},
        headers
          .slice(0, HEADERS_MAX)
          .map((parts) =>
            parts.map((text, index) =>
              h(index ? 'dd' : 'dt', {}, text.slice(0, HEADER_LENGTH_MAX), text.length > HEADER_LENGTH_MAX && '…'),
            ),
          ),
      ),
    ],
  );
}
