// The server's requests for a consumer's fairness keys and jobs: see docs/reference/job-requests.md.

/** @import { Session } from '../nats/session.js' */
/** @import { KeyJobs } from './types.js' */
import { Failure, describe, isFailure } from '../nats/failure.js';
import { checkFilter, hasWildcard } from '../nats/subjects.js';
import { apiSubject, checked } from './jetstream.js';

export const PAGE_ENTRIES = 50;
const COUNT_PAGE_ENTRIES = 1000;
/** The requests for one page of the view. Each examines up to 10,000 jobs, and may find none. */
const PAGE_REQUESTS_MAX = 5;
const JOB_NOT_FOUND = 20_015;

/**
 * @typedef {'waiting' | 'running' | 'retrying' | 'unknown' | 'given_up' | 'exhausted'} State
 * @typedef {'running' | 'rate' | 'retries' | 'order'} Hold
 * @typedef {{stream: string, consumer: string, key?: string}} Scope A consumer's jobs, or those of one fairness key.
 *
 * @typedef {'oldest_waiting' | 'oldest_unfinished' | 'attempts' | 'failures' | 'recent_attempts' | 'recent_failures'} Figure
 * @typedef {KeyJobs & Record<Figure, number> & {rule?: string, held_by?: Hold}} Key
 *
 * @typedef {object} Job
 * @property {number} seq
 * @property {string} subject
 * @property {string} [key]
 * @property {string} time
 * @property {State} state
 * @property {number} attempts
 * @property {boolean} [replayed]
 * @property {string} [worker_id]
 * @property {string} [worker_name]
 * @property {string} [next_attempt]
 * @property {Hold} [held_by]
 *
 * @typedef {{keys?: Key[], jobs?: Job[], cancelled?: number, next?: string, end_seq: number, complete: boolean}} JobPage
 */

/** @type {(action: 'KEYS' | 'LIST' | 'INFO' | 'CANCEL', scope: Scope) => string} */
export function jobsSubject(action, { stream, consumer, key }) {
  const subject = apiSubject(`CONSUMER.JOBS.${action}`, stream, consumer);
  if (!key) return subject;
  checkFilter(key);
  if (hasWildcard(key)) throw new Failure('invalid', `${JSON.stringify(key)} has a wildcard. Enter one key.`);
  return `${subject}.${key}`;
}

/** @type {(session: Session, action: 'KEYS' | 'LIST' | 'INFO', scope: Scope, body?: object) => Promise<JobPage>} */
export async function readJobs(session, action, scope, body) {
  const subject = jobsSubject(action, scope);
  // A refused request would be in the server's log after each poll.
  if (!session.mayPublish(subject)) throw new Failure('denied', `This user may not publish to "${subject}".`);
  try {
    return checked(await session.read(subject, body));
  } catch (error) {
    if (!isFailure(error, 'no-responders', 'timeout')) throw error;
    throw new Failure('no-responders', `${describe(error)} The server may be of a release that cannot list jobs.`);
  }
}

/**
 * A response, or the reason why the rest of a view has to do without it.
 * @template T
 * @param {Promise<T>} request
 */
export const orReason = (request) =>
  request.catch((error) => {
    if (isFailure(error, 'disconnected', 'login')) throw error;
    return describe(error);
  });

/** @type {(session: Session, scope: Scope, query: {state?: string, start?: string}) => Promise<JobPage>} */
export async function listJobs(session, scope, { state, start }) {
  let all = await readJobs(session, 'LIST', scope, { state, start, limit: PAGE_ENTRIES });
  for (let requests = 1; requests < PAGE_REQUESTS_MAX; requests++) {
    const { jobs = [], next, complete } = all;
    if (!next || jobs.length >= PAGE_ENTRIES) break;
    const page = await readJobs(session, 'LIST', scope, { state, start: next, limit: PAGE_ENTRIES - jobs.length });
    all = { ...page, jobs: [...jobs, ...(page.jobs ?? [])], complete: complete && page.complete };
  }
  return all;
}

/**
 * Every job that a query selects. Throws once the signal is aborted.
 * @param {Session} session
 * @param {Scope} scope
 * @param {{state?: State, end_seq: number}} query
 * @param {AbortSignal} signal
 */
export async function* allJobs(session, scope, query, signal) {
  /** @type {string | undefined} */
  let start;
  do {
    signal.throwIfAborted();
    const page = await readJobs(session, 'LIST', scope, { ...query, start, limit: COUNT_PAGE_ENTRIES });
    yield page.jobs ?? [];
    start = page.next;
  } while (start);
}

/**
 * An unfinished job, or the server's words for its absence.
 * @type {(session: Session, scope: Scope, query: {seq: number} | {subject: string}) => Promise<Job | string>}
 */
export async function findJob(session, scope, query) {
  try {
    return (await readJobs(session, 'INFO', scope, query)).jobs?.[0] ?? 'The server named no job.';
  } catch (error) {
    if (error instanceof Failure && error.code === JOB_NOT_FOUND) return error.message;
    throw error;
  }
}
