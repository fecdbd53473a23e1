// Line icons. Each one accompanies a label, so it is hidden from screen readers.

import { h, svg } from './dom.js';

const ring = (x, y, radius) =>
  `M${x - radius} ${y}a${radius} ${radius} 0 1 0 ${2 * radius} 0a${radius} ${radius} 0 1 0 ${-2 * radius} 0`;

const box = (x, y, width, height) =>
  `M${x + 2} ${y}h${width - 4}q2 0 2 2v${height - 4}q0 2-2 2` + `h${4 - width}q-2 0-2-2v${4 - height}q0-2 2-2`;

const PATHS = {
  overview: box(4, 4, 7, 9) + box(14, 4, 6, 5) + box(4, 16, 7, 4) + box(14, 12, 6, 8),
  user: `${ring(12, 8, 3.5)}M5 20q1-5.5 7-5.5t7 5.5`,
  application: 'M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9',
  cluster: `${box(4, 4, 16, 7)}${box(4, 13, 16, 7)}M8 7.5h.1M8 16.5h.1`,
  live: 'M3 12h4l3-7 4 14 3-7h4',
  key: `${ring(8, 15, 4)}M11 12l8-8M16 7l3 3`,
  policy: `M4 8h8M18 8h2M4 16h2M12 16h8${ring(15, 8, 2.5)}${ring(9, 16, 2.5)}`,
  code: 'M8 7l-5 5 5 5M16 7l5 5-5 5',
  log: `${box(5, 3, 14, 18)}M9 8h6M9 12h6M9 16h3`,
  menu: 'M4 7h16M4 12h16M4 17h16',
  search: `${ring(11, 11, 6.5)}M16 16l4.5 4.5`,
  laptop: `${box(4, 5, 16, 11)}M2 19.5h20`,
  phone: `${box(7, 3, 10, 18)}M11 17.5h2`,
  device: `${box(3, 5, 18, 14)}M3 9.5h18`,
  address: `${ring(12, 12, 8.5)}M3.5 12h17M12 3.5q-6 8.5 0 17q6-8.5 0-17`,
  good: 'M6 12.5l4 4 8-9',
  warn: 'M12 6v8M12 18h.1',
  bad: 'M7 7l10 10M17 7L7 17',
  plain: 'M7 12h.1M12 12h.1M17 12h.1',
};

export const icon = (name) =>
  svg('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': 'true' }, svg('path', { d: PATHS[name] }));

/** A round sign for a state: `good`, `warn`, `bad` or `plain`. */
export const sign = (level) => h('span', { class: `sign ${level}` }, icon(level));

export const logo = () => h('img', { src: '/console/icon.svg', alt: '', width: 24, height: 24 });
