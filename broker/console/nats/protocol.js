// Parsing and encoding of the NATS client protocol.

import { concat, toBytes, toText } from './bytes.js';
import { Failure } from './failure.js';

const LINE_FEED = 10;
const CRLF = toBytes('\r\n');

/**
 * @typedef {[name: string, value: string][]} Headers
 * @typedef {{subject: string, reply: string, status: number, description: string, headers: Headers, data: Uint8Array, size: number}} Message
 * @typedef {{verb: string, argument: string, sid?: string, message?: Message}} Operation
 */

/** Splits the bytes from the server into operations. WebSocket frames can end anywhere. */
export class Parser {
  /** @type {Uint8Array[]} */
  #chunks = [];
  #size = 0;
  /** The size at which the next operation can be complete. It keeps a large message from being copied per frame. */
  #needed = 0;

  /**
   * @param {Uint8Array} chunk
   * @returns {Operation[]}
   */
  push(chunk) {
    this.#chunks.push(chunk);
    this.#size += chunk.length;
    if (this.#size < this.#needed) return [];
    let rest = concat(this.#chunks);
    const operations = [];
    this.#needed = 0;
    for (let end = rest.indexOf(LINE_FEED); end >= 0; end = rest.indexOf(LINE_FEED)) {
      const [verb = '', ...fields] = toText(rest.subarray(0, end - 1)).split(' ');
      let length = end + 1;
      if (verb === 'MSG' || verb === 'HMSG') {
        length += Number(fields.pop()) + CRLF.length;
        if (rest.length < length) {
          this.#needed = length;
          break;
        }
        const headerSize = verb === 'HMSG' ? Number(fields.pop()) : 0;
        operations.push(delivery(fields, rest.slice(end + 1, length - CRLF.length), headerSize));
      } else {
        operations.push({ verb, argument: fields.join(' ') });
      }
      rest = rest.subarray(length);
    }
    this.#chunks = [rest];
    this.#size = rest.length;
    return operations;
  }
}

/**
 * @param {string[]} fields
 * @param {Uint8Array} body
 * @param {number} headerSize
 * @returns {Operation}
 */
function delivery([subject = '', sid = '', reply = ''], body, headerSize) {
  const head = parseHeaders(body.subarray(0, headerSize));
  const message = { subject, reply, ...head, data: body.subarray(headerSize), size: body.length };
  return { verb: 'MSG', argument: '', sid, message };
}

/**
 * @param {Uint8Array} block
 * @returns {{status: number, description: string, headers: Headers}}
 */
export function parseHeaders(block) {
  const [version = '', ...lines] = toText(block).split('\r\n');
  const [, status, ...words] = version.split(' ');
  return { status: Number(status) || 0, description: words.join(' '), headers: lines.filter(Boolean).map(parseHeader) };
}

/** Empty for an ordinary message. @param {Message} message */
export const statusOf = ({ status, description }) => (status ? `${status} ${description}`.trim() : '');

/**
 * @param {string} line
 * @returns {[string, string]}
 */
export function parseHeader(line) {
  const colon = line.indexOf(':');
  return colon < 0 ? [line, ''] : [line.slice(0, colon), line.slice(colon + 1).trim()];
}

/**
 * The first value of a header. Names are case-sensitive.
 * @param {{headers: Headers}} message
 * @param {string} name
 */
export const header = (message, name) => message.headers.find(([candidate]) => candidate === name)?.[1];

/**
 * @param {string} target The subject, and the reply subject if there is one.
 * @param {Headers} headers
 * @param {Uint8Array} data
 * @param {number} sizeMax The server's `max_payload`. It closes a connection that exceeds it.
 */
export function encodePublish(target, headers, data, sizeMax) {
  const invalid = headers.find(([name, value]) => !/^[!-9;-~]+$/.test(name) || /[\r\n]/.test(value));
  if (invalid) {
    throw new Failure('invalid', `The header ${JSON.stringify(invalid[0])} is not valid. Write it as "Name: value".`);
  }
  const lines = headers.map(([name, value]) => `${name}: ${value}\r\n`).join('');
  const block = toBytes(lines && `NATS/1.0\r\n${lines}\r\n`);
  const size = block.length + data.length;
  if (size > sizeMax) {
    throw new Failure('invalid', `The message has ${size} bytes, and the server accepts at most ${sizeMax}.`);
  }
  const control = lines ? `HPUB ${target} ${block.length} ${size}` : `PUB ${target} ${size}`;
  return concat([toBytes(control), CRLF, block, data, CRLF]);
}
