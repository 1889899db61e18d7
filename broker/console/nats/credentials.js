// The login methods. Each produces the authentication fields of CONNECT from the server's nonce.

import { concat, fromBase64, toBase64Url, toBytes } from './bytes.js';
import { Failure } from './failure.js';

const BASE32 = 'ABCDEFGHIJKLMNOPQRSTUVWXYZ234567';
const USER_KEY_PREFIX = 20 << 3;
/** The PKCS #8 encoding of an Ed25519 key, up to its 32 bytes (RFC 8410, section 7). */
const PKCS8_PREFIX = fromBase64('MC4CAQAwBQYDK2VwBCIEIA==');

/** @typedef {(nonce: string) => Promise<Record<string, string | undefined>>} Credentials */

/** For `no_auth_user`, and for the cookie of a single sign-on proxy. @type {Credentials} */
export const anonymous = async () => ({});

/** @type {(user: string, pass: string) => Credentials} */
export const password = (user, pass) => async () => ({ user, pass });

/** @type {(value: string) => Credentials} */
export const token = (value) => async () => ({ auth_token: value });

/**
 * Reads a credentials file, an nkey seed or a bearer JWT. Only the signature of the nonce is sent, never the seed.
 * @param {string} text
 * @returns {Promise<Credentials>}
 */
export async function fromKeyFile(text) {
  const jwt = /^\s*(eyJ[\w-]+\.[\w-]+\.[\w-]+)\s*$/m.exec(text)?.[1];
  const seed = /^\s*(SU[A-Z2-7]{56})\s*$/m.exec(text)?.[1];
  if (!seed) {
    if (jwt) return async () => ({ jwt });
    throw new Failure('invalid', 'This is neither a credentials file nor a user seed, which starts with "SU".');
  }
  if (!crypto.subtle) {
    throw new Failure('invalid', 'The browser signs with a key only on HTTPS or localhost. Open the console there.');
  }
  const { key, nkey } = await importSeed(seed);
  return async (nonce) => {
    const sig = toBase64Url(new Uint8Array(await crypto.subtle.sign('Ed25519', key, toBytes(nonce))));
    return jwt ? { jwt, sig } : { nkey, sig };
  };
}

/** @param {string} seed */
async function importSeed(seed) {
  const bytes = Uint8Array.from(
    regroup(
      Array.from(seed, (letter) => BASE32.indexOf(letter)),
      5,
      8,
    ),
  );
  if (String(checksum(bytes.subarray(0, 34))) !== String(bytes.subarray(34, 36))) {
    throw new Failure('invalid', 'The seed has a wrong checksum. Copy it again.');
  }
  const document = concat([PKCS8_PREFIX, bytes.subarray(2, 34)]);
  const load = (/** @type {boolean} */ isExtractable) =>
    crypto.subtle.importKey('pkcs8', document, 'Ed25519', isExtractable, ['sign']);
  // WebCrypto derives the public key only on export. The key that is kept cannot be exported.
  const { x = '' } = await crypto.subtle.exportKey('jwk', await load(true));
  const body = concat([Uint8Array.of(USER_KEY_PREFIX), fromBase64(x.replaceAll('-', '+').replaceAll('_', '/'))]);
  const nkey = regroup([...body, ...checksum(body)], 8, 5)
    .map((digit) => BASE32[digit])
    .join('');
  return { key: await load(false), nkey };
}

/**
 * Converts digits of `from` bits to digits of `to` bits, dropping an incomplete last one.
 * @param {number[]} digits
 * @param {number} from
 * @param {number} to
 */
function regroup(digits, from, to) {
  const bits = digits.map((digit) => digit.toString(2).padStart(from, '0')).join('');
  return Array.from({ length: Math.floor(bits.length / to) }, (_, at) =>
    parseInt(bits.slice(at * to, (at + 1) * to), 2),
  );
}

/**
 * CRC-16/XMODEM, low byte first.
 * @param {Uint8Array} bytes
 */
function checksum(bytes) {
  let crc = 0;
  for (const byte of bytes) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return [crc & 0xff, crc >> 8];
}
