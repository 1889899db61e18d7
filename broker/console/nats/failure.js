// The one error type of the console. Its message is written for the user.

/**
 * @typedef {'login' | 'denied' | 'invalid' | 'timeout' | 'no-responders' | 'disconnected' | 'missing' | 'api'} Kind
 */

export class Failure extends Error {
  /**
   * @param {Kind} kind
   * @param {string} message
   * @param {number} [code] JetStream's `err_code`.
   */
  constructor(kind, message, code = 0) {
    super(message);
    this.kind = kind;
    this.code = code;
  }
}

/**
 * @param {unknown} error
 * @param {...Kind} kinds
 * @returns {boolean}
 */
export function isFailure(error, ...kinds) {
  return error instanceof Failure && kinds.includes(error.kind);
}

/** @param {unknown} error */
export function describe(error) {
  return error instanceof Error ? error.message : String(error);
}
