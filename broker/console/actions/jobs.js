// Cancels jobs, and edits the rules of their keys.

/** @import { Job, Scope, State } from '../api/jobs.js' */
/** @import { Consumer } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Session } from '../nats/session.js' */
/** @import { Plan, Progress } from '../ui/dialog.js' */
import { checkSameStream, checked, streamInfoIfPermitted, updateConfig, updateSubject } from '../api/jetstream.js';
import { allJobs, findJob, jobsSubject, readJobs } from '../api/jobs.js';
import { jobsCommand, optionCommand } from '../model/command.js';
import { count, plural } from '../model/format.js';
import { STATES, rulesOf } from '../model/jobs.js';
import { checkUnowned, ownerOf } from '../model/limits.js';
import { Failure, describe } from '../nats/failure.js';
import { h } from '../ui/dom.js';
import { facts, field, mono } from '../ui/widgets.js';
import { actionButton, resourceEdit } from './button.js';

const RULES_KEY = 'myelin.dev/key-rules';
const UNREAD = 'The leader has yet to read the keys of some jobs';
const EFFECT = h(
  'p',
  {},
  'A cancelled job is finished for this consumer, and gets no dead letter. ',
  'A work queue deletes its message for good, and so does an interest stream unless another consumer needs it. ',
  'A worker that has begun it goes on until it reports its progress.',
);

/** @typedef {{scope: Scope, state?: State}} Selection */

/** @type {(context: Context, scope: Scope, job: Job) => import('../ui/dom.js').Child} */
export function cancelJobButton(context, scope, { seq, time, subject: stored, key }) {
  const subject = jobsSubject('CANCEL', scope);
  return actionButton(
    context,
    { icon: 'remove', label: 'Cancel job', subject, obstacle: !key && 'The consumer has no fairness key.' },
    {
      title: `Cancel job ${seq}`,
      verb: 'Cancel job',
      dismissal: 'Close',
      name: scope.consumer,
      body: [EFFECT, facts([['Subject', mono(stored)]])],
      command: () => jobsCommand(scope, { seq }),
      async run() {
        // A stream that was created again reuses sequences, but not times.
        const now = await findJob(context.session, scope, { seq });
        if (typeof now === 'string' || now.time !== time) return `Job ${seq} had already finished.`;
        const { cancelled } = checked(await context.session.write(subject, { seq }));
        if (!cancelled) throw new Failure('api', `${UNREAD}, so nothing was cancelled. Try again.`);
        return `Cancelled job ${seq}.`;
      },
    },
  );
}

/** @type {(session: Session, selection: Selection, progress: Progress) => Promise<Plan>} */
async function plan(session, { scope, state }, { signal, report }) {
  const stream = await streamInfoIfPermitted(session, scope.stream);
  const { keys: [key] = [], end_seq, complete } = await readJobs(session, 'KEYS', scope);
  const { waiting = 0, running = 0, unknown = 0, retrying = 0 } = key ?? {};
  // A key's figures leave out its exhausted jobs, and add the given-up ones to its retries.
  const known = state ? Reflect.get({ waiting, running, unknown }, state) : waiting + running + unknown + retrying;
  let total = known ?? 0;
  if (!state || known === undefined) {
    for await (const jobs of allJobs(session, scope, { state: state ?? 'exhausted', end_seq }, signal))
      report(`Counting: ${count((total += jobs.length))} so far.`);
  }
  const amount = complete ? `${plural(total, 'job')}.` : `at least ${plural(total, 'job')}. ${UNREAD}.`;
  return {
    summary: `Cancels ${amount} Those after sequence ${count(end_seq)} stay.`,
    command: jobsCommand(scope, { state, end_seq }),
    run:
      total > 0 &&
      (async (progress) => {
        if (stream) await checkSameStream(session, stream);
        return cancelAll(session, scope, { state, end_seq }, progress);
      }),
  };
}

/** @type {(session: Session, scope: Scope, query: object, progress: Progress) => Promise<string>} */
async function cancelAll(session, scope, query, { signal, report }) {
  let [done, isComplete, start] = [0, true, undefined];
  const summary = () => `Cancelled ${plural(done, 'job')}.`;
  try {
    do {
      const page = checked(await session.write(jobsSubject('CANCEL', scope), { ...query, start }));
      [done, isComplete, start] = [done + (page.cancelled ?? 0), isComplete && page.complete, page.next];
      report(summary());
    } while (start && !signal.aborted);
  } catch (error) {
    throw done > 0 ? new Failure('api', `${summary()} ${describe(error)}`) : error;
  }
  if (start) return `Stopped. ${summary()}`;
  if (!isComplete) throw new Failure('api', `${summary()} ${UNREAD}, which have stayed. Repeat this for them.`);
  return summary();
}

/**
 * @param {Context} context
 * @param {() => Selection} selected The filter on the screen.
 */
export function cancelKeyButton(context, selected) {
  const subject = jobsSubject('CANCEL', selected().scope);
  return actionButton(context, { icon: 'remove', label: 'Cancel all', subject, isDestructive: true }, () => {
    const { scope, state } = selected();
    if (!scope.key) throw new Failure('invalid', 'Enter the key whose jobs you want to cancel.');
    return {
      title: `Cancel jobs of ${scope.key}`,
      verb: 'Cancel jobs',
      dismissal: 'Close',
      name: scope.key,
      body: [EFFECT, facts([['State', state ? `${STATES[state]}, at the moment when you confirm` : 'Any']])],
      plan: (_, progress) => plan(context.session, { scope, state }, progress),
    };
  });
}

/**
 * @param {Context} context
 * @param {Consumer} consumer
 */
export function rulesButton(context, consumer) {
  const { stream_name: stream, name, config } = consumer;
  const owner = ownerOf(config);
  if (owner) return h('span', {}, resourceEdit('Change', ['spec.keyRules'], owner));
  const entered = (/** @type {string} */ text) => rulesOf(text).join('; ');
  const editor = { name: 'rules', rows: 8, spellcheck: 'false', placeholder: 'acme weight=3 running=20\n> running=5' };
  return actionButton(
    context,
    { icon: 'edit', label: 'Edit rules', subject: updateSubject([stream, name]) },
    {
      title: `Edit the key rules of ${name}`,
      verb: 'Save',
      body: [
        h('p', {}, 'The first rule whose pattern matches a key counts. Saving interrupts and removes no job.'),
        field(
          'Rules, one on each line',
          h('textarea', editor, rulesOf(config.key_rules).join('\n')),
          'A pattern, then any of priority=1, weight=3, running=20, rate=10/s, burst=50 and backlog=10000.',
        ),
      ],
      command: (value) => optionCommand(consumer, RULES_KEY, entered(value('rules'))),
      async run(value) {
        await updateConfig(context.session, [stream, name], (present) => {
          checkUnowned(present);
          if (present.key_rules !== config.key_rules)
            throw new Failure(
              'invalid',
              'The rules have changed meanwhile, so nothing was saved. Cancel, and edit them again.',
            );
          const rules = entered(value('rules'));
          return { key_rules: rules, metadata: { ...present.metadata, [RULES_KEY]: rules } };
        });
        return `Saved ${plural(rulesOf(value('rules')).length, 'key rule')}.`;
      },
    },
  );
}
