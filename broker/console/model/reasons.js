// Adds up the groups of dead letters from many responses, by their reason or by their key.

/** @import { Group } from '../api/dead-letters.js' */

const LARGEST_MAX = 8;
/** Workers can put an id into each reason. Further reasons are only part of the total. */
const REASONS_MAX = 100_000;

/** @typedef {Group & {isShared?: boolean}} Reason It names its first consumer, and is shared if others have it too. */

export class Reasons {
  total = 0;
  /** Largest first. @type {Reason[]} */
  largest = [];
  /** @type {Map<string, Reason>} */
  #all = new Map();

  /** The letters outside the largest groups. */
  get others() {
    return this.largest.reduce((rest, { count }) => rest - count, this.total);
  }

  /** @param {Group[]} [groups] */
  add(groups = []) {
    const candidates = new Set(this.largest);
    for (const group of groups) {
      this.total += group.count;
      // A count by key has no reasons.
      const name = group.key ?? group.reason;
      if (this.#all.size === REASONS_MAX && !this.#all.has(name)) continue;
      const sum = this.#all.get(name) ?? { ...group, count: 0 };
      sum.count += group.count;
      sum.isShared ||= sum.stream !== group.stream || sum.consumer !== group.consumer;
      this.#all.set(name, sum);
      candidates.add(sum);
    }
    this.largest = [...candidates].toSorted((a, b) => b.count - a.count).slice(0, LARGEST_MAX);
  }
}

/** @param {Reason} reason */
export const consumersOf = ({ stream, consumer, isShared }) =>
  `${stream} › ${consumer}${isShared ? ' and others' : ''}`;
