// The button that opens an action's dialog.

/** @import { Context } from '../app/page.js' */
/** @import { Action } from '../ui/dialog.js' */
/** @import { IconName } from '../ui/icons.js' */
import { describe } from '../nats/failure.js';
import { openDialog } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { applyFilters } from '../ui/filters.js';
import { toast } from '../ui/toast.js';
import { button, mono } from '../ui/widgets.js';

/**
 * @typedef {object} Offer
 * @property {IconName} icon
 * @property {string} label
 * @property {string} [subject] The subject that the user must be permitted to publish to, if it is known already.
 * @property {string | false} [obstacle] Why the server would refuse anyway.
 * @property {boolean} [isPrimary]
 * @property {boolean} [isDestructive] The default is whether its dialog asks for a name.
 */

/**
 * Disabling the button is a courtesy: only the server enforces permissions.
 * @param {Context} context
 * @param {Offer} offer
 * @param {Action | (() => Action)} action A function if it depends on the filters of a list.
 */
export function actionButton(
  { session, refresh },
  { icon, label, subject, obstacle, isPrimary, isDestructive },
  action,
) {
  const reason = subject && !session.mayPublish(subject) ? `This user may not publish to ${subject}` : obstacle;
  const isDanger = isDestructive ?? (typeof action === 'object' && action.name !== undefined);
  const onclick = () => {
    if (typeof action === 'object') return openDialog(action, refresh);
    applyFilters();
    try {
      openDialog(action(), refresh);
    } catch (error) {
      toast(describe(error), 'warn');
    }
  };
  const look = isPrimary ? 'primary' : isDanger && 'danger';
  return [
    button(icon, label, { class: look, disabled: Boolean(reason), onclick }),
    reason && h('small.obstacle', {}, h('strong', {}, `${label}: `), reason),
  ];
}

/**
 * Stands in for a button whose edit the operator would undo.
 * @type {(verb: string, fields: string[], owner: {title: string}) => import('../ui/dom.js').Child}
 */
export const resourceEdit = (verb, fields, { title }) => [
  `${verb} `,
  fields.map((name, index) => [index > 0 && ' or ', mono(name)]),
  ' in the Kubernetes resource ',
  h('strong', {}, title),
  '.',
];
