// The dialog in which the user confirms a change. Each confirmation makes one attempt.
//
// A change of many messages first counts them. Only the plan whose count is on the screen can be confirmed.

/** @import { Child } from './dom.js' */
import { describe } from '../nats/failure.js';
import { h, render, submitting, valuesOf } from './dom.js';
import { toast } from './toast.js';
import { commandLine, field, input, notice } from './widgets.js';

/** The pause in typing after which a dialog counts again. */
const RECOUNT_DELAY_MS = 250;

/**
 * @typedef {(name: string) => string} Values
 * @typedef {{signal: AbortSignal, report: (text: string) => void}} Progress Closing the dialog aborts the signal.
 *
 * @typedef {{summary: string, body: Child, next: Child}} Outcome A partial success, and a button for the rest.
 *
 * @typedef {object} Plan What a confirmation does. It covers the messages that were counted, and no others.
 * @property {string} summary States the count.
 * @property {string} command The equivalent command.
 * @property {((progress: Progress) => Promise<string | Outcome>) | false} run `false` if there is nothing to do.
 *
 * @typedef {object} Question
 * @property {string} title
 * @property {string} verb The label of the button.
 * @property {string} [dismissal] The label of the other button, where Cancel would be ambiguous.
 * @property {Child} body An explanation, and any fields.
 * @property {string} [name] For a change that destroys data: the name that the user must type.
 *
 * @typedef {object} Single A change of one thing, which the title names.
 * @property {(value: Values) => string} command The equivalent command.
 * @property {(value: Values, progress: Progress) => Promise<string>} run Resolves with a confirmation.
 *
 * @typedef {object} Counted A change of many messages.
 * @property {(value: Values, progress: Progress) => Promise<Plan>} plan Counts them, and changes nothing.
 *
 * @typedef {Question & (Single | Counted)} Action
 */

class Dialog {
  element = document.createElement('dialog');

  #action;
  #onDone;
  #closed = new AbortController();
  /** Set while a count is in progress. @type {AbortController | undefined} */
  #counting;
  /** @type {Plan | undefined} */
  #plan;
  #isBusy = false;
  #error = '';
  #progress = '';

  /**
   * @param {Action} action
   * @param {() => void} onDone
   */
  constructor(action, onDone) {
    this.#action = action;
    this.#onDone = onDone;
    this.element.setAttribute('aria-label', action.title);
    this.element.addEventListener('close', () => {
      this.element.remove();
      this.#closed.abort();
    });
    // The command and the count depend on the fields, which exist only after the first pass.
    this.#draw();
    void this.#count();
  }

  /** @returns {Values} */
  #values() {
    const form = this.element.querySelector('form');
    return form ? valuesOf(form) : () => '';
  }

  /** Replaces the plan. Until the new one is shown, nothing can be confirmed. */
  async #count(delay = 0) {
    if (!('plan' in this.#action)) return this.#draw();
    this.#counting?.abort();
    [this.#counting, this.#plan, this.#progress] = [new AbortController(), undefined, 'Counting…'];
    const signal = AbortSignal.any([this.#counting.signal, this.#closed.signal]);
    this.#draw();
    try {
      await new Promise((resolve) => setTimeout(resolve, delay));
      signal.throwIfAborted();
      const plan = await this.#action.plan(this.#values(), this.#reporter(signal));
      if (!signal.aborted) this.#plan = plan;
    } catch (failure) {
      if (!signal.aborted) this.#error ||= describe(failure);
    }
    if (signal.aborted) return;
    [this.#counting, this.#progress] = [undefined, ''];
    this.#draw();
  }

  /** @type {(signal: AbortSignal) => Progress} */
  #reporter(signal) {
    const report = (/** @type {string} */ text) => {
      if (signal.aborted) return;
      this.#progress = text;
      this.#draw();
    };
    return { signal, report };
  }

  /** @param {Values} value */
  #isReady(value) {
    const { name } = this.#action;
    const isConfirmed = name === undefined || value('confirmation') === name;
    return isConfirmed && !this.#isBusy && !this.#counting && this.#plan?.run !== false;
  }

  /** @param {Event} event */
  #edit({ target }) {
    if (!('plan' in this.#action) || this.#isBusy || Reflect.get(target ?? {}, 'name') === 'confirmation')
      return this.#draw();
    this.#error = '';
    void this.#count(RECOUNT_DELAY_MS);
  }

  /** @param {Values} value */
  async #submit(value) {
    if (!this.#isReady(value)) return;
    const action = this.#action;
    const run = 'plan' in action ? this.#plan?.run : (/** @type {Progress} */ progress) => action.run(value, progress);
    this.#error = '';
    // The count has failed, so the button only repeats it.
    if (!run) return this.#count();
    this.#isBusy = true;
    this.#draw();
    try {
      const result = await run(this.#reporter(this.#closed.signal));
      if (typeof result === 'object') return this.#conclude(result);
      toast(result);
      this.element.close();
    } catch (failure) {
      this.#error = describe(failure);
      if (!this.element.open) toast(this.#error, 'warn');
    }
    [this.#isBusy, this.#progress] = [false, ''];
    // A failed attempt may have done a part.
    if (this.element.open) void this.#count();
    this.#onDone();
  }

  /** Replaces the form. @param {Outcome} outcome */
  #conclude({ summary, body, next }) {
    render(
      this.element,
      h(
        'div.stack',
        {},
        h('h2', {}, this.#action.title),
        notice('warn', h('span', { role: 'alert' }, summary)),
        body,
        h('footer', {}, h('button.button', { type: 'button', onclick: () => this.element.close() }, 'Close'), next),
      ),
    );
    this.element.querySelector('button')?.focus();
    this.#onDone();
  }

  #draw() {
    const { title, verb, dismissal = 'Cancel', body, name } = this.#action;
    const value = this.#values();
    const command = 'plan' in this.#action ? this.#plan?.command : this.#action.command(value);
    const status = this.#progress || this.#plan?.summary;
    render(
      this.element,
      h(
        'form',
        { oninput: (event) => this.#edit(event), onsubmit: submitting((values) => this.#submit(values)) },
        h('h2', {}, title),
        h('div.stack', {}, body),
        status && notice('info', h('span', { role: 'status' }, status)),
        name !== undefined && field(`Type ${name} to confirm`, input('confirmation')),
        command && h('div.field', {}, h('span', {}, 'The same on the command line'), commandLine(command)),
        this.#error && notice('bad', this.#error),
        h(
          'footer',
          {},
          h('button.button', { type: 'button', onclick: () => this.element.close() }, dismissal),
          h(
            'button.button',
            { class: name === undefined ? 'primary' : 'destructive', disabled: !this.#isReady(value) },
            this.#isBusy ? 'Working…' : verb,
          ),
        ),
      ),
    );
  }
}

/**
 * @param {Action} action
 * @param {() => void} onDone
 */
export function openDialog(action, onDone) {
  closeDialogs();
  const { element } = new Dialog(action, onDone);
  document.body.append(element);
  element.showModal();
}

export function closeDialogs() {
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
}
