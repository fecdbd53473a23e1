// The devices of a user, the sessions from an address, and the page that leads to both.

import { href, withQuery } from '../frame/address.js';
import { SCAN, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { deviceFacts, deviceIcon, deviceName, endedBy, hasName, line, members, moment } from './device.js';
import { h } from '../parts/dom.js';
import { heard } from '../requests/feed.js';
import { activeSessions, focusSearch, search } from '../frame/find.js';
import { ago, number } from '../parts/format.js';
import { icon } from '../parts/icons.js';
import { newestLogins } from '../cluster/overview.js';
import {
  badge,
  empty,
  facts,
  folded,
  heading,
  named,
  opens,
  pageQuery,
  pager,
  quiet,
  section,
  userLink,
} from '../parts/parts.js';
import { unseenUsers } from './stored.js';

const PAGE = 50;
const USERS_MAX = 100;
/** A search visits all sessions, so an open page repeats it seldom. */
const SCAN_EVERY_MS = 5 * 60 * 1000;

const statusOf = (query) => (query.status === 'ended' ? 'ended' : 'active');
const list = (filter, query) =>
  get(
    `/admin/v1/sessions?${pageQuery(query, { ...filter, status: statusOf(query), limit: PAGE })}`,
    filter.ip_address && SCAN,
  );

/** `#/sessions/<user id>` shows a user, `#/sessions?q=<text>` the users whose id contains a text. */
export const sessions = {
  title: 'Sessions',
  everyMs: ({ query }) => (query.q ? SCAN_EVERY_MS : 5000),
  followsFeed: ({ id }) => heard.some(({ scope, user_id: user }) => id && (scope === 'all' || user === id)),
  async load({ id, query }, before) {
    if (!id) return query.q ? search(query.q, USERS_MAX) : get('/admin/v1/activity');
    const found = await list({ user_id: id }, query);
    return isUnknown(found) ? { ...found, similar: before?.similar ?? (await search(id, 5)).users } : found;
  },
  draw: (found, { id, query }) => (id ? user(id, found, query) : query.q ? users(query.q, found) : start(found)),
};

/** `#/address/<IP address>` */
export const ofAddress = {
  title: 'Address',
  everyMs: () => SCAN_EVERY_MS,
  load: ({ id, query }) => list({ ip_address: id }, query),
  draw: (found, { id, query }) => [
    heading(named(id), 'Sessions that were started from this address.'),
    devices(found, query, true, 'No active session has this address.'),
  ],
};

const isUnknown = (found) => found.active_sessions + found.ended_sessions === 0;

function start(activity) {
  const what = 'A user by a part of the id, an IP address, a session id, a session token or a JWT.';
  return [
    heading('Sessions', 'Find a user, and end the session of a device everywhere.'),
    h(
      'div',
      { class: 'card row' },
      line(
        h('span', { class: 'avatar' }, icon('search')),
        ['Press ', h('kbd', {}, '/'), ' on any page to find'],
        [what],
        h('button', { class: 'main', onclick: focusSearch }, 'Find'),
      ),
    ),
    newestLogins(activity),
    can('sessions:revoke', 'admin:write') &&
      section('After a leak', {
        about: 'End the sessions of all users that started before a moment. These users have to log in again.',
        action: opens('End older sessions of all users …', 'end-older', {}, { class: 'danger' }),
      }),
  ];
}

const userList = (found) =>
  h(
    'ul',
    { class: 'card list' },
    found.map((one) =>
      h(
        'li',
        { 'data-key': one.user_id },
        line(h('span', { class: 'avatar' }, icon('user')), userLink(one.user_id), [
          activeSessions(one.active_sessions),
          one.last_seen_at && ['last seen ', ago(one.last_seen_at)],
        ]),
      ),
    ),
  );

const users = (text, found) => [
  heading(
    ['Users with “', named(text), '”'],
    found.more_users && `These are the first ${USERS_MAX}. Type more of the id to find the others.`,
  ),
  found.users.length > 0 ? userList(found.users) : empty('No such user', 'No user id contains this text.'),
  found.users.length === 0 && unseenUsers(),
];

function user(id, found, query) {
  if (isUnknown(found)) {
    return [
      heading(named(id)),
      empty(
        'No such user',
        'Curfew has no session of this user, active or ended. It forgets an ended session ' +
          'after some time, and a user with the last one.',
      ),
      unseenUsers(),
      found.similar.length > 0 && section('Similar ids', {}, userList(found.similar)),
    ];
  }
  const may = can('sessions:revoke') && found.active_sessions > 0;
  return [
    heading(
      named(id),
      activeSessions(found.active_sessions),
      may && [
        opens('End older ones …', 'end-older', { user: id }),
        opens('End all …', 'end', { user: id }, { class: 'danger' }),
      ],
    ),
    devices(found, query, false, 'This user has no active session.'),
  ];
}

function devices(found, query, showsUsers, noneActive) {
  const status = statusOf(query);
  const tab = (name, text, total) =>
    h(
      'a',
      { href: withQuery({ status: name === 'ended' && name }), 'aria-current': name === status && 'page' },
      text,
      ' ',
      quiet(number(total)),
    );
  const none = query.after
    ? 'This page has no sessions any more.'
    : status === 'active'
      ? noneActive
      : 'Curfew has no ended session here.';
  return [
    h(
      'nav',
      { class: 'tabs', 'aria-label': 'Status', 'data-key': 'tabs' },
      tab('active', 'Active', found.active_sessions),
      tab('ended', 'Ended', found.ended_sessions),
    ),
    found.sessions.length === 0
      ? empty(none)
      : h(
          'ul',
          { class: 'card list devices', 'data-key': 'devices' },
          found.sessions.map((one) => device(one, showsUsers)),
        ),
    pager(found.next_cursor),
    found.sessions.length > 0 &&
      !found.sessions.some(hasName) &&
      h(
        'small',
        {},
        'To see devices by name, let your ' +
          'application start sessions with the attributes user_agent and ip_address, and device_name if it knows one.',
      ),
  ];
}

function device(session, showsUser) {
  const { session_id: id, status, revoked, actor, receipt } = session;
  const [name, isActive] = [deviceName(session), status === 'active'];
  const ended = revoked
    ? ['ended ', ago(session.ended_at), ' by ', endedBy(revoked)]
    : ['expired ', ago(session.ended_at)];
  const about = [...deviceFacts(session, { hasLink: !showsUser }), isActive ? ago(session.last_seen_at) : ended];
  const title = [
    showsUser && [userLink(session.user_id), ' on '],
    named(name),
    actor && [' ', badge('warn', 'Staff'), ' ', named(actor.user_id), ' acts as the user'],
  ];
  return h(
    'li',
    { 'data-key': id },
    line(
      deviceIcon(session),
      title,
      about,
      isActive && can('sessions:revoke') && opens('End', 'end', { session: id }, { 'aria-label': `End ${name}` }),
      receipt && h('a', { class: 'button', href: href('receipt', receipt) }, 'Receipt'),
    ),
    folded(
      'Details',
      facts([
        ['Session', h('a', { href: href('session', id) }, h('code', {}, id))],
        ['Application', named(session.application)],
        ['Started', moment(session.started_at)],
        ['Last seen', moment(session.last_seen_at)],
        session.ended_at && ['Ended', moment(session.ended_at)],
        revoked?.reason && ['Reason', named(revoked.reason)],
        ...members(session.attributes),
      ]),
    ),
  );
}
