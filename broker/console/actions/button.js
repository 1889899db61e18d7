// The button that opens an action's dialog.

/** @import { Context } from '../app/page.js' */
/** @import { Action } from '../ui/dialog.js' */
/** @import { IconName } from '../ui/icons.js' */
import { openDialog } from '../ui/dialog.js';
import { button } from '../ui/widgets.js';

/**
 * @typedef {object} Offer
 * @property {IconName} icon
 * @property {string} label
 * @property {string} [subject] The subject that the user must be permitted to publish to, if it is known already.
 * @property {string | false} [obstacle] Why the server would refuse anyway.
 * @property {boolean} [isPrimary]
 */

/**
 * Disabling the button is a courtesy: only the server enforces permissions.
 * @param {Context} context
 * @param {Offer} offer
 * @param {Action} action
 */
export function actionButton({ session, refresh }, { icon, label, subject, obstacle, isPrimary }, action) {
  const title = subject && !session.mayPublish(subject) ? `This user may not publish to ${subject}` : obstacle;
  const look = isPrimary ? 'primary' : action.name !== undefined && 'danger';
  return button(icon, label, {
    class: look,
    title,
    disabled: Boolean(title),
    onclick: () => openDialog(action, refresh),
  });
}
