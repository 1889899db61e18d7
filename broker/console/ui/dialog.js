// The dialog in which the user confirms a change. Each confirmation makes one attempt.

/** @import { Child } from './dom.js' */
import { describe } from '../nats/failure.js';
import { h, render, submitting, valuesOf } from './dom.js';
import { toast } from './toast.js';
import { commandLine, field, input, notice } from './widgets.js';

/**
 * @typedef {(name: string) => string} Values
 * @typedef {{signal: AbortSignal, report: (text: string) => void}} Progress Closing the dialog aborts the signal.
 *
 * @typedef {object} Action
 * @property {string} title
 * @property {string} verb The label of the button.
 * @property {Child} body An explanation, and any fields.
 * @property {string} [name] For a change that destroys data: the name that the user must type.
 * @property {(value: Values) => string} command The equivalent command.
 * @property {(value: Values, progress: Progress) => Promise<string>} run Resolves with a confirmation.
 */

/**
 * @param {Action} action
 * @param {() => void} onDone
 */
export function openDialog({ title, verb, body, name, command, run }, onDone) {
  const dialog = document.createElement('dialog');
  dialog.setAttribute('aria-label', title);
  dialog.addEventListener('close', () => dialog.remove());
  const cancel = new AbortController();
  dialog.addEventListener('close', () => cancel.abort());
  let [isBusy, error, progress] = [false, '', ''];
  const report = (/** @type {string} */ text) => {
    progress = text;
    draw();
  };
  /** @param {Values} value */
  const submit = async (value) => {
    if (isBusy || (name !== undefined && value('confirmation') !== name)) return;
    [isBusy, error] = [true, ''];
    draw();
    try {
      toast(await run(value, { signal: cancel.signal, report }));
      dialog.close();
    } catch (failure) {
      error = describe(failure);
      if (!dialog.open) toast(error, 'warn');
    }
    isBusy = false;
    draw();
    onDone();
  };
  const draw = () => {
    const form = dialog.querySelector('form');
    const value = form ? valuesOf(form) : () => '';
    const isReady = !isBusy && (name === undefined || value('confirmation') === name);
    render(
      dialog,
      h(
        'form',
        { oninput: draw, onsubmit: submitting(submit) },
        h('h2', {}, title),
        h('div.stack', {}, body),
        name !== undefined && field(`Type ${name} to confirm`, input('confirmation')),
        h('div.field', {}, h('span', {}, 'The same on the command line'), form && commandLine(command(value))),
        isBusy && progress && notice('info', progress),
        error && notice('bad', error),
        h(
          'footer',
          {},
          h('button.button', { type: 'button', onclick: () => dialog.close() }, 'Cancel'),
          h(
            'button.button',
            { class: name === undefined ? 'primary' : 'destructive', disabled: !isReady },
            isBusy ? 'Working…' : verb,
          ),
        ),
      ),
    );
  };
  // The command depends on the fields, which exist only after the first pass.
  draw();
  draw();
  document.body.append(dialog);
  dialog.showModal();
}

export function closeDialogs() {
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
}
