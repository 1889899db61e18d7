// Line icons on a grid of 24 units.

import { h } from './dom.js';

const CIRCLE = 'M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0';

const PATHS = {
  overview: 'M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z',
  streams: 'M3 8l9-4.5L21 8l-9 4.5zM3 12.5l9 4.5l9-4.5M3 16.5l9 4.5l9-4.5',
  consumers: 'M12 3v10M8 9.5l4 4l4-4M4 14v6h16v-6',
  buckets: 'M4 6.5a8 3 0 1 0 16 0a8 3 0 1 0-16 0l2 12a6 2.5 0 0 0 12 0l2-12',
  live: 'M2 12h4.5l3-8l5 16l3-8H22',
  connections: 'M9 3v4M15 3v4M6 7h12v4a6 6 0 0 1-12 0zM12 17v4',
  servers: 'M4 4h16v6.5H4zM4 13.5h16V20H4zM7.5 7.25h1M7.5 16.75h1',
  good: `${CIRCLE}M8 12.5l3 3l5-6.5`,
  info: `${CIRCLE}M12 11v5.5M12 7.7v.1`,
  warn: 'M12 3.5L2.5 20h19zM12 10v4.5M12 17.2v.1',
  bad: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
  search: 'M4 10.5a6.5 6.5 0 1 0 13 0a6.5 6.5 0 1 0-13 0M15.5 15.5l5 5',
  next: 'M9.5 6l6 6l-6 6',
  close: 'M6 6l12 12M18 6L6 18',
  copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
  download: 'M12 4v11M7.5 11l4.5 4.5l4.5-4.5M5 20h14',
  remove: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13',
  replay: 'M4 4v5h5M4.5 9a8 8 0 1 1-.3 5',
  pause: 'M8.5 5v14M15.5 5v14',
  play: 'M7 4.5v15L19 12z',
  send: 'M21 3L3 10.5l7.5 3l3 7.5zM21 3L10.5 13.5',
  edit: 'M4 20l1-4.5L16.5 4L20 7.5L8.5 19z',
  lock: 'M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3',
  theme: 'M20.5 14A8.5 8.5 0 1 1 10 3.5A7 7 0 0 0 20.5 14z',
  logout: 'M10 4H4v16h6M15 8l4 4l-4 4M19 12H9',
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export const icon = (name) =>
  h('svg.icon', { viewBox: '0 0 24 24', 'aria-hidden': 'true' }, h('path', { d: PATHS[name] }));
