// Small charts. Each one accompanies its value as text, so it is hidden from screen readers.

import { h, svg } from './dom.js';
import { clock, duration, number } from './format.js';

const COLUMNS = 30;
/** The possible column widths, in seconds. A node with a short history uses a finer resolution. */
const STEPS = [10, 30, 60, 120];
const HEIGHT = 40;

const drawing = (kind, width, height, ...shapes) =>
  svg(
    'svg',
    { class: kind, viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    shapes,
  );

/** A bar that is filled to a share from 0 to 1. */
export const bar = (share) =>
  drawing(
    'bar',
    100,
    1,
    svg('rect', { width: (share > 0 ? Math.max(1.5, Math.min(1, share) * 100) : 0).toFixed(1), height: 1 }),
  );

/** Groups the points from `/admin/v1/activity` by column. The last group includes the current time. */
function grouped({ points, now, since }) {
  const end = Date.parse(now);
  const seconds = STEPS.find((step) => end - Date.parse(since) <= step * (COLUMNS - 1) * 1000) ?? STEPS.at(-1);
  const first = Math.floor(end / seconds / 1000) - COLUMNS + 1;
  const groups = Array.from({ length: COLUMNS }, (_, at) => ({ at: (first + at) * seconds * 1000, points: [] }));
  for (const point of points) {
    groups[Math.min(COLUMNS - 1, Math.floor(Date.parse(point.at) / seconds / 1000) - first)]?.points.push(point);
  }
  return { groups, seconds };
}

/** A chart of up to one hour. `valueOf` computes a column's value from its points, and `per` describes the value. */
function columns(activity, valueOf, per) {
  const { groups, seconds } = grouped(activity);
  const values = groups.map(({ points }) => (points.length > 0 ? valueOf(points) : null));
  const most = Math.max(1, ...values);
  const column = (value, at) => {
    const height = value ? Math.max(3, (HEIGHT * value) / most) : 1.5;
    const words = value === null ? 'no data' : `${number(value)} ${per(duration(seconds))}`;
    return svg(
      'g',
      {},
      svg('title', {}, `${clock(groups[at].at)}: ${words}`),
      svg('rect', { class: 'hover', x: at * 4, width: 4, height: HEIGHT }),
      svg('rect', { class: value ? null : 'none', x: at * 4, width: 3, y: HEIGHT - height, height }),
    );
  };
  return h(
    'div',
    { class: 'plot' },
    drawing('columns', COLUMNS * 4 - 1, HEIGHT, values.map(column)),
    h(
      'div',
      { class: 'axis', 'aria-hidden': 'true' },
      h('span', {}, `${duration(seconds * COLUMNS)} ago`),
      h('span', {}, 'now'),
    ),
  );
}

/** Charts the sum of the counter `name` in each column. */
export const counts = (activity, name) =>
  columns(
    activity,
    (points) => points.reduce((sum, point) => sum + point[name], 0),
    (time) => `in ${time}`,
  );

/** The active sessions at the end of each column. `levelOf` counts them in a point. */
export const levels = (activity, levelOf) =>
  columns(
    activity,
    (points) => levelOf(points.at(-1)),
    () => 'active',
  );
