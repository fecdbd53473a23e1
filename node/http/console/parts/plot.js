// Small plots. Each stands beside its figures as text, so screen readers skip it.

import { h, svg } from './dom.js';
import { clock, duration, number } from './format.js';

const COLUMNS = 30;
/** The seconds of a column. A node that has counted for a short time only gets a closer look. */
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

/** The points of `/admin/v1/activity`, in a group for each column. The last group has the present moment. */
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

/** The past of a figure, up to an hour. `valueOf` gets the points of a column; `per` describes its value. */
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

/** How many of `name` there were in the time of each column. */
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
