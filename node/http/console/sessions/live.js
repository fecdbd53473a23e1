// The Live page: activity in the last hour, revocation latency, and a list of recent revocations.

import { href } from '../frame/address.js';
import { get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { h } from '../parts/dom.js';
import { heard } from '../requests/feed.js';
import { ago, elapsed, number } from '../parts/format.js';
import { period } from '../cluster/overview.js';
import { empty, heading, named, section, shortId, table, tile, userLink } from '../parts/parts.js';
import { bar, counts } from '../parts/plot.js';
import { theftBadge } from './device.js';

const SHOWN_MAX = 50;

// Each label with its histogram in /metrics. Both latencies are measured from the leader's timestamp.
const LATENCIES = [
  ['Until applied on this node', 'curfew_revocation_applied_seconds'],
  ['Until acknowledged by a verifier on this node', 'curfew_revocation_acknowledged_seconds'],
];

export const live = {
  title: 'Live',
  followsFeed: () => true,
  everyMs: () => 2000,
  load: () => Promise.all([get('/admin/v1/activity'), get('/metrics')]),
  draw([activity, metrics]) {
    const jwts = activity.points.reduce((sum, point) => sum + point.jwts, 0);
    return [
      heading('Live', `Cluster activity ${period(activity)}. Hover over a bar to see its value.`),
      h(
        'div',
        { class: 'tiles three' },
        tile('Logins', number(activity.logins), counts(activity, 'logins')),
        tile('Logouts', number(activity.logouts), counts(activity, 'logouts')),
        tile('JWTs signed by this node', number(jwts), counts(activity, 'jwts')),
      ),
      section(
        'Revocation latency',
        { about: 'All revocations since this node started.' },
        h(
          'div',
          { class: 'halves' },
          LATENCIES.map(([title, name]) => latency(title, buckets(metrics, name))),
        ),
      ),
      section('Revocations', { about: 'Newest first. New revocations appear within a second.' }, revocations()),
    ];
  },
};

function revocations() {
  if (!can('revocations:read')) return empty('Permission denied', 'This list requires the revocations:read scope.');
  if (heard.length === 0) return empty('No recent revocations');
  const row = (one, at) => [
    `${one.index} ${one.session_id ?? at}`,
    what(one),
    one.reason && [named(one.reason), theftBadge(one.reason)],
    ago(one.at),
  ];
  return table('Revocations, newest first', ['Target', 'Reason', 'Time'], heard.slice(0, SHOWN_MAX).map(row));
}

function what({ scope, session_id: session, user_id: user = null, except_session_id: except, kid }) {
  const one = h('a', { href: href('session', session) }, 'One session');
  if (scope === 'session') return [one, ' for ', userLink(user)];
  if (scope === 'change') return [one, ' was updated; its older JWTs are revoked'];
  if (scope === 'user') return [except ? 'All but one session for ' : 'All sessions for ', userLink(user)];
  if (scope === 'key') return ['All JWTs signed with key ', shortId(kid)];
  return 'Sessions for all users';
}

/** How many samples of a histogram are in each bucket: `[upper bound in seconds, number]`. */
function buckets(text, name) {
  const found = [...text.matchAll(new RegExp(`^${name}_bucket\\{le="([^"]+)"\\} (\\d+)$`, 'gm'))];
  const upTo = found.map(([, bound, count]) => [bound === '+Inf' ? Infinity : Number(bound), Number(count)]);
  // The node measures whole milliseconds, so the smaller buckets are merged.
  const whole = upTo.filter(([bound]) => bound >= 0.001);
  return whole.map(([bound, count], at) => [bound, count - (at ? whole[at - 1][1] : 0)]);
}

function within(seconds) {
  if (seconds === Infinity) return 'over 10 s';
  return `≤ ${seconds < 1 ? `${Number((seconds * 1000).toFixed(1))} ms` : elapsed(seconds * 1e6)}`;
}

/** Shows the distribution of a latency. */
function latency(title, samples) {
  const total = samples.reduce((sum, [, count]) => sum + count, 0);
  if (total === 0) return tile(title, '–', h('p', { class: 'quiet' }, 'No data yet.'));
  const quantile = (share) => {
    let sum = 0;
    return within(samples.find(([, count]) => (sum += count) >= total * share)[0]);
  };
  const used = samples.slice(0, samples.findLastIndex(([, count]) => count > 0) + 1);
  const most = Math.max(...samples.map(([, count]) => count));
  const row = ([bound, count]) =>
    h('li', {}, h('span', {}, within(bound)), bar(count / most), h('span', { class: 'amount' }, number(count)));
  return tile(
    title,
    quantile(0.5),
    h('p', { class: 'quiet' }, `Median. The 99th percentile is ${quantile(0.99)}.`),
    h('ul', { class: 'bars' }, used.map(row)),
  );
}
