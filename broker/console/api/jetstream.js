// JetStream's API for accounts, streams and consumers.

/** @import { Session } from '../nats/session.js' */
/** @import { Account, ApiError, Consumer, Report, Stream, Unavailable } from './types.js' */
import { Failure, describe, isFailure } from '../nats/failure.js';
import { exactly } from '../nats/json.js';

/** The entries of one list response. */
export const LIST_PAGE = 256;
export const SURVEY_STREAMS_MAX = 1024;
export const SURVEY_CONSUMERS_MAX = 4096;
const NAMES_MAX = 65_536;
const CONCURRENT_REQUESTS = 8;
const NO_ANSWER = 'It has no leader, or the leader did not answer.';

/**
 * @typedef {{streams: Stream[], unavailable: Unavailable[], total: number}} StreamList
 * @typedef {{consumers: Consumer[], unavailable: (Unavailable & {stream: string})[], isPartial: boolean}} ConsumerList
 */

/**
 * The subject of a request. Names come from the URL, so each must be one token.
 * @param {string} endpoint
 * @param {...string} names
 */
export function apiSubject(endpoint, ...names) {
  const invalid = names.find((name) => !/^[^ .*>\p{Cc}]+$/u.test(name));
  if (invalid !== undefined) throw new Failure('invalid', `${JSON.stringify(invalid)} is not a valid name.`);
  return ['$JS.API', endpoint, ...names].join('.');
}

/**
 * Throws the error of a response.
 * @template {{error?: ApiError}} T
 * @param {T} response
 */
export function checked(response) {
  if (!response.error) return response;
  const { code, err_code, description = `error ${code}` } = response.error;
  throw new Failure(code === 404 ? 'missing' : 'api', `The server answered: ${description}.`, err_code);
}

/**
 * @param {Session} session
 * @param {string} subject
 * @param {object} [body]
 */
export async function read(session, subject, body) {
  try {
    return checked(await session.read(subject, body, [['Myelin-Health', '1']]));
  } catch (error) {
    if (!isFailure(error, 'no-responders')) throw error;
    throw new Failure('no-responders', 'JetStream is not enabled for this account, or none of its servers is running.');
  }
}

/**
 * Maps items with a limited number of requests in flight.
 * @template T, R
 * @param {T[]} items
 * @param {(item: T) => Promise<R>} request
 */
export async function mapLimited(items, request) {
  /** @type {R[]} */
  const results = [];
  const queue = items.entries();
  const work = async () => {
    for (const [index, item] of queue) results[index] = await request(item);
  };
  await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, work));
  return results;
}

/** @type {(session: Session) => Promise<Report>} */
export const accountProblems = (session) => read(session, apiSubject('PROBLEMS'));

/** @type {(session: Session) => Promise<Account>} */
export const accountInfo = (session) => read(session, apiSubject('INFO'));

/** @type {(session: Session, stream: string, options?: object) => Promise<Stream>} */
export const streamInfo = (session, stream, options) => read(session, apiSubject('STREAM.INFO', stream), options);

/** @type {(session: Session, stream: string) => Promise<Stream | undefined>} */
export const streamInfoIfPermitted = async (session, stream) =>
  session.mayPublish(apiSubject('STREAM.INFO', stream)) ? streamInfo(session, stream) : undefined;

/**
 * Throws if the stream has started again since `earlier` was read, so that its sequences name other messages.
 * @type {(session: Session, earlier: Stream) => Promise<void>}
 */
export async function checkSameStream(session, { config: { name }, created, state }) {
  const now = await streamInfo(session, name);
  if (now.created !== created || now.state.last_seq < state.last_seq)
    throw new Failure('invalid', `${name} was created again, so nothing was changed. Check the new count.`);
}

/** @type {(session: Session, stream: string, name: string) => Promise<Consumer>} */
export const consumerInfo = (session, stream, name) => read(session, apiSubject('CONSUMER.INFO', stream, name));

/** @param {string[]} names Of a stream, or of a stream and its consumer. */
export const updateSubject = (names) => apiSubject(names.length === 1 ? 'STREAM.UPDATE' : 'CONSUMER.CREATE', ...names);

/**
 * Changes some options and no others. An update replaces the whole configuration, so this reads the present one first.
 * @param {Session} session
 * @param {string[]} names
 * @param {(present: any) => object} change
 */
export async function updateConfig(session, names, change) {
  const isStream = names.length === 1;
  const present = await read(session, apiSubject(isStream ? 'STREAM.INFO' : 'CONSUMER.INFO', ...names));
  const config = { ...exactly(present).config, ...change(present.config) };
  checked(
    await session.write(updateSubject(names), isStream ? config : { stream_name: names[0], config, action: 'update' }),
  );
}

/**
 * The stream that stores a subject, if any.
 * @param {Session} session
 * @param {string} subject
 * @returns {Promise<string | undefined>}
 */
export async function streamOf(session, subject) {
  return (await read(session, apiSubject('STREAM.NAMES'), { subject })).streams?.[0];
}

/**
 * @param {{missing?: string[], offline?: Record<string, string>}} page
 * @returns {Unavailable[]}
 */
function unavailable({ missing = [], offline = {} }) {
  const reasons = new Map(Object.entries(offline));
  return [...new Set([...missing, ...reasons.keys()])].map((name) => ({
    name,
    reason: reasons.get(name) ?? NO_ANSWER,
  }));
}

/**
 * @param {Session} session
 * @param {{offset?: number, count?: number, subject?: string}} range
 */
export async function listStreams(session, { offset = 0, count = SURVEY_STREAMS_MAX, subject }) {
  /** @type {StreamList} */
  const list = { streams: [], unavailable: [], total: Infinity };
  for (let at = offset; at < Math.min(offset + count, list.total); at += LIST_PAGE) {
    const page = await read(session, apiSubject('STREAM.LIST'), { offset: at, subject });
    list.streams.push(...(page.streams ?? []));
    list.unavailable.push(...unavailable(page));
    list.total = page.total;
  }
  return list;
}

/**
 * One page of the streams whose name contains a text, for accounts with more streams than one list response holds.
 * @param {Session} session
 * @param {string} text
 * @param {number} offset
 */
export async function searchStreams(session, text, offset) {
  /** @type {string[]} */
  const names = [];
  for (let total = 1; names.length < Math.min(total, NAMES_MAX);) {
    const page = await read(session, apiSubject('STREAM.NAMES'), { offset: names.length });
    names.push(...(page.streams ?? []));
    total = page.streams ? page.total : 0;
  }
  const found = names.filter((name) => name.toLowerCase().includes(text.toLowerCase()));
  /** @type {StreamList} */
  const list = { streams: [], unavailable: [], total: found.length };
  await mapLimited(found.slice(offset, offset + LIST_PAGE), (name) =>
    streamInfo(session, name).then(
      (stream) => list.streams.push(stream),
      (error) => list.unavailable.push({ name, reason: reasonOf(error) }),
    ),
  );
  return list;
}

/**
 * The consumers of some streams. A stream that fails does not hide the others.
 * @param {Session} session
 * @param {Stream[]} streams
 */
export async function listConsumers(session, streams) {
  /** @type {ConsumerList} */
  const list = { consumers: [], unavailable: [], isPartial: false };
  /** @param {string} stream */
  const add = async (stream) => {
    for (let offset = 0, total = 1; offset < total; offset += LIST_PAGE) {
      list.isPartial ||= list.consumers.length >= SURVEY_CONSUMERS_MAX;
      if (list.isPartial) return;
      const page = await read(session, apiSubject('CONSUMER.LIST', stream), { offset });
      list.consumers.push(...(page.consumers ?? []));
      list.unavailable.push(...unavailable(page).map((entry) => ({ ...entry, stream })));
      total = page.total;
    }
  };
  const names = streams.filter(({ state }) => state.consumer_count > 0).map(({ config }) => config.name);
  await mapLimited(names, (stream) =>
    add(stream).catch((error) => {
      if (!isFailure(error, 'missing')) list.unavailable.push({ stream, name: '', reason: reasonOf(error) });
    }),
  );
  return list;
}

/**
 * Describes the failure of one entry of a list, or throws it if it concerns the whole list.
 * @param {unknown} error
 */
function reasonOf(error) {
  if (isFailure(error, 'disconnected', 'login')) throw error;
  return describe(error);
}
