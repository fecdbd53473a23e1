// The Overview page: cluster health, activity in the last hour, and recent logins and logouts.

import { get, isOutage } from '../requests/api.js';
import { firstSteps, loadApplications } from '../access/applications.js';
import { can } from '../requests/caller.js';
import { deviceFacts, deviceIcon, deviceName, endedBy, line, theftBadge } from '../sessions/device.js';
import { h } from '../parts/dom.js';
import { ago, clock, number } from '../parts/format.js';
import { firstCheck, health } from '../requests/health.js';
import { icon } from '../parts/icons.js';
import { code, empty, heading, named, quiet, section, sessionCount, table, tile, userLink } from '../parts/parts.js';
import { counts, levels } from '../parts/plot.js';
import { loadReceipt, receiptLink } from '../sessions/receipt.js';
import { verdictCard } from '../frame/status.js';
import { storedSessions } from '../sessions/stored.js';
import { backups } from '../frame/verdict.js';

const HOUR_MS = 3600 * 1000;
const NEWEST_MAX = 5;

/** The most recent response. During an outage, the page still renders so that it can show the cluster's health. */
let last = null;

export const overview = {
  title: 'Overview',
  followsFeed: () => true,
  showsHealth: true,
  everyMs: () => 2000,
  async load() {
    const asked = get('/admin/v1/activity')
      .then(withReceipts)
      .then(withApplications)
      .catch((failure) => (isOutage(failure) ? last : Promise.reject(failure)));
    [last] = await Promise.all([asked, firstCheck()]);
    return last;
  },
  draw: (activity) => [
    heading('Overview'),
    verdictCard(true),
    activity?.applications && !health.outage && firstSteps(activity.applications),
    activity && health.outage && h('p', { class: 'quiet' }, `The data below is from ${clock(activity.now)}.`),
    activity &&
      h(
        'div',
        { class: 'tiles', 'data-key': 'tiles' },
        level('User sessions', activity, ofUsers),
        activity.points.some(ofVisitors) && level('Anonymous sessions', activity, ofVisitors),
        tile(`Logins ${period(activity)}`, number(activity.logins), counts(activity, 'logins')),
        tile(`Logouts ${period(activity)}`, number(activity.logouts), counts(activity, 'logouts')),
        health.cluster?.term && lastBackup(backups(health.cluster)),
      ),
    health.cluster?.stored_sessions &&
      section('Stored sessions (Redis protocol)', {}, storedSessions(health.cluster.stored_sessions)),
    activity &&
      can('sessions:read') &&
      h('div', { class: 'halves', 'data-key': 'newest' }, newestLogins(activity), newestLogouts(activity)),
    health.cluster?.capacity && section('Capacity', {}, capacity(health.cluster.capacity)),
  ],
};

function capacity(limits) {
  const row = ({ limit, used, max, largest_consumer: largest }) => {
    const size = (value) => (limit.includes('bytes') ? `${number(+(value / 2 ** 20).toFixed(1))} MiB` : number(value));
    const percent = quiet(`(${Math.floor((100 * used) / max)}%)`);
    return [limit, code(limit), [size(used), ' ', percent], size(max), largest ? named(largest) : quiet('None')];
  };
  return table('Capacity', ['Limit', 'Used', 'Maximum', 'Largest consumer'], limits.map(row));
}

const ofVisitors = ({ visitors }) => visitors;
const ofUsers = ({ active, visitors }) => active - visitors;

const level = (name, activity, levelOf) =>
  tile(name, number(levelOf(activity.points.at(-1))), levels(activity, levelOf));

/** Loads the applications only if the cluster has had no users for an hour, which suggests that it is new. */
async function withApplications(activity) {
  const isUnused = activity.logins === 0 && !activity.points.some(ofUsers);
  return { ...activity, applications: isUnused && (await loadApplications()) };
}

/** Attaches receipts to the recent logouts. Receipts never change, so those already loaded are reused. */
async function withReceipts(activity) {
  const known = (position) => last?.newest_logouts.find(({ receipt }) => receipt === position)?.kept;
  const withReceipt = async (logout) => ({
    ...logout,
    kept: logout.receipt && (known(logout.receipt) ?? (await loadReceipt(logout.receipt))),
  });
  const logouts = await Promise.all(activity.newest_logouts.slice(0, NEWEST_MAX).map(withReceipt));
  return { ...activity, newest_logouts: logouts };
}

/** A node starts counting when it starts, so its history may cover less than an hour. */
export const period = ({ since, now }) =>
  Date.parse(now) - Date.parse(since) < HOUR_MS - 60000 ? `since ${clock(since)}` : 'in the last hour';

function backupState({ isScheduled, isOld, hasFailed }) {
  if (hasFailed) return ['bad', 'The last attempt failed.'];
  if (isOld) return ['warn', 'It is more than a day old.'];
  return isScheduled ? ['good', 'Backups run on a schedule.'] : ['plain', 'No backups are scheduled.'];
}

function lastBackup(known) {
  const { newest } = known;
  const [state, text] = backupState(known);
  return tile(
    'Last backup',
    newest ? ago(newest) : 'None yet',
    h(
      'p',
      { class: 'quiet state' },
      h('i', { class: `dot ${state}` }),
      h('span', {}, text, !newest && [' Set ', code('backup.directory'), ' on every node for continuous backup.']),
    ),
  );
}

const list = (items) => h('ul', { class: 'card list' }, items);

export function newestLogins({ newest_logins: logins, since }) {
  const login = (device) =>
    h(
      'li',
      { 'data-key': device.session_id },
      line(
        deviceIcon(device),
        [userLink(device.user_id), ' ', quiet('on ', named(deviceName(device)))],
        deviceFacts(device).some(Boolean) ? deviceFacts(device) : [['Created by ', named(device.application)]],
        quiet(ago(device.started_at)),
      ),
    );
  return section(
    'Recent logins',
    {},
    logins.length > 0
      ? list(logins.slice(0, NEWEST_MAX).map(login))
      : empty(`No logins since ${clock(since)}`, 'Only logins since this node started are listed.'),
  );
}

function newestLogouts({ newest_logouts: logouts, since }) {
  const logout = ({ at, scope, sessions, user_id: user, device, by, reason, kept }) =>
    h(
      'li',
      { 'data-key': `${at} ${user}` },
      line(
        device ? deviceIcon(device) : h('span', { class: 'avatar' }, icon('user')),
        [
          { all: 'All users', application: 'All users of an application' }[scope] ?? userLink(user),
          ' ',
          h(
            'span',
            { class: 'quiet' },
            device ? ['on ', named(deviceName(device))] : sessions !== null && `(${sessionCount(sessions)})`,
          ),
          theftBadge(reason),
        ],
        [kept ? receiptLink(kept) : ['Revoked by ', endedBy({ by, reason })], reason && named(reason)],
        quiet(ago(at)),
      ),
    );
  return section(
    'Recent logouts',
    {},
    logouts.length > 0
      ? list(logouts.map(logout))
      : empty(`No logouts since ${clock(since)}`, 'Only logouts since this node started are listed.'),
  );
}
