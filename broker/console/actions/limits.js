// Raises the limit that a problem names. It never lowers one, because that would remove messages.

/** @import { Consumer, Stream } from '../api/types.js' */
/** @import { Context } from '../app/page.js' */
/** @import { Limit } from '../model/limits.js' */
/** @import { Problem } from '../model/problems.js' */
/** @import { Values } from '../ui/dialog.js' */
import { updateConfig, updateSubject } from '../api/jetstream.js';
import { MQTT_MESSAGES } from '../api/mqtt.js';
import { natsCommand } from '../model/command.js';
import { LIMITS, checkUnowned, ownerOf, parseLimit, specField } from '../model/limits.js';
import { Failure } from '../nats/failure.js';
import { field, input } from '../ui/widgets.js';
import { actionButton, resourceEdit } from './button.js';

/** @typedef {Partial<Record<Limit, number>> & {metadata?: Record<string, string>}} Config */

/**
 * The edit that solves a problem, if there is one.
 * @param {Context} context
 * @param {Problem} problem
 * @param {Stream | undefined} stream If the user may read it.
 * @param {Consumer} [consumer]
 */
export function limitRemedy(context, { kind }, stream, consumer) {
  // The server's `mqtt` options configure the consumers of sessions.
  if (kind === 'AckLimitReached' && consumer && consumer.stream_name !== MQTT_MESSAGES)
    return offer(context, [consumer.stream_name, consumer.name], consumer.config, ['max_ack_pending']);
  if (!stream || !['Full', 'NearlyFull', 'RemovedUnread'].includes(kind ?? '')) return undefined;
  /** @type {Limit[]} */
  const limits = ['max_bytes', 'max_msgs'];
  if (kind === 'RemovedUnread') limits.push('max_age');
  // A replaced value of a limits stream does not count as removed.
  if (kind === 'RemovedUnread' && stream.config.retention !== 'limits') limits.push('max_msgs_per_subject');
  return offer(context, [stream.config.name], stream.config, limits);
}

/** @type {(config: Config, limits: Limit[], value: Values) => Config} */
function raised(config, limits, value) {
  checkUnowned(config);
  if (limits.length === 0) throw new Failure('invalid', 'Enter a higher limit.');
  const changes = limits.map((limit) => {
    const [wanted, present, { format, example }] = [parseLimit(limit, value(limit)), config[limit] ?? 0, LIMITS[limit]];
    if (!(wanted < 2 ** 63))
      throw new Failure('invalid', `"${value(limit)}" is not valid for ${limit}. Enter a value such as ${example}.`);
    if (present <= 0 || wanted <= present)
      throw new Failure(
        'invalid',
        `${limit} is ${present > 0 ? format(present) : 'unlimited'}, and the console only raises limits.`,
      );
    return [limit, wanted];
  });
  return Object.fromEntries(changes);
}

/**
 * @param {Context} context
 * @param {string[]} names Of a stream, or of a stream and its consumer.
 * @param {Config} config
 * @param {Limit[]} candidates
 */
function offer(context, names, config, candidates) {
  const [limits, owner] = [candidates.filter((limit) => (config[limit] ?? 0) > 0), ownerOf(config)];
  if (limits.length === 0) return undefined;
  if (owner)
    return resourceEdit(
      'Raise',
      limits.map((limit) => specField(owner.kind, limit)),
      owner,
    );
  const isStream = names.length === 1;
  const subject = updateSubject(names);
  /** @type {(limit: Limit, value: number) => string | false} */
  const flag = (limit, value) =>
    value > (config[limit] ?? 0) && `--${LIMITS[limit].flag}=${limit === 'max_age' ? `${value / 1e9}s` : value}`;
  return actionButton(
    context,
    { icon: 'edit', label: 'Raise the limit', subject },
    {
      title: `Raise a limit of ${names.at(-1)}`,
      verb: 'Raise',
      body: limits.map((limit) => {
        const { format, example } = LIMITS[limit];
        return field(
          limit,
          input(limit, { placeholder: 'Unchanged' }),
          `Now ${format(config[limit] ?? 0)}. Enter a value such as ${example}.`,
        );
      }),
      command: (value) =>
        natsCommand(
          isStream ? 'stream edit' : 'consumer edit',
          names,
          limits.map((limit) => flag(limit, parseLimit(limit, value(limit)))),
        ),
      async run(value) {
        const entered = limits.filter((limit) => value(limit).trim());
        await updateConfig(context.session, names, (present) => raised(present, entered, value));
        return `Raised ${entered.join(' and ')} of ${names.at(-1)}.`;
      },
    },
  );
}
