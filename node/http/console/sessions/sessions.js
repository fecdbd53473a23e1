// The Sessions page, and the lists of sessions for one user, IP address, tag, or identity provider.

import { go, href, withQuery } from '../frame/address.js';
import { SCAN, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { deviceFacts, deviceIcon, deviceName, endedBy, hasName, line, members, moment, theftBadge } from './device.js';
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
  field,
  folded,
  heading,
  named,
  opens,
  pageQuery,
  pager,
  quiet,
  section,
  tagLinks,
  userLink,
} from '../parts/parts.js';
import { unseenUsers } from './stored.js';

const PAGE = 50;
const USERS_MAX = 100;
/** A search scans all sessions, so an open page rarely repeats it. */
const SCAN_EVERY_MS = 5 * 60 * 1000;

const statusOf = (query) => (query.status === 'ended' ? 'ended' : 'active');
const list = (filter, query) =>
  get(
    `/admin/v1/sessions?${pageQuery(query, { ...filter, status: statusOf(query), limit: PAGE })}`,
    filter.ip_address && SCAN,
  );

/** `#/sessions/<user id>` shows one user. `#/sessions?q=<text>` lists the users whose ID contains the text. */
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
    heading(named(id), 'Sessions created from this IP address.'),
    devices(found, query, true, 'There are no active sessions from this IP address.'),
  ],
};

/** `#/tag/<tag>` and `#/provider/<name>` */
export const ofTag = selection('tag', 'Tag', 'Active sessions with this tag.');
export const ofProvider = selection('provider', 'Identity provider', 'Active logins through this identity provider.');

function selection(kind, title, about) {
  const row = ({ session_id: id, user_id: user, provisional_user_id: guessed, tags, last_seen_at: seenAt }) =>
    h(
      'li',
      { 'data-key': id },
      line(
        h('span', { class: 'avatar' }, icon('user')),
        userLink(user ?? guessed ?? null),
        [h('a', { href: href('session', id) }, h('code', {}, id)), ago(seenAt), tags && tagLinks(tags)],
        can('sessions:revoke') && opens('Revoke', 'end', { session: id }, { 'aria-label': `Revoke ${id}` }),
      ),
    );
  return {
    title,
    everyMs: () => 5000,
    load: ({ id, query }) => get(`/v1/sessions?${pageQuery(query, { [kind]: id, limit: PAGE })}`),
    draw: (found, { id }) => [
      heading(named(id), about, can('sessions:revoke') && opens('Revoke all …', 'end', { [kind]: id }, { class: 'danger' })),
      found.sessions.length > 0
        ? h('ul', { class: 'card list devices', 'data-key': 'devices' }, found.sessions.map(row))
        : empty(found.next_cursor ? 'There are no matching sessions on this page.' : 'There are no active sessions.'),
      pager(found.next_cursor),
    ],
  };
}

/** This is separate from the search box, because a tag goes in a URL, and that box also accepts credentials. */
function tagSearch() {
  const submit = (event) => {
    event.preventDefault();
    go(href('tag', new FormData(event.target).get('tag')));
  };
  return h(
    'form',
    { class: 'filters', onsubmit: submit, role: 'search', 'aria-label': 'Tag', 'data-key': 'tag' },
    field('Tag', { name: 'tag', required: true, maxlength: 128, placeholder: 'org:acme' }),
    h('button', {}, 'List sessions'),
  );
}

const isUnknown = (found) => found.active_sessions + found.ended_sessions === 0;

function start(activity) {
  const what = 'Enter part of a user ID, an IP address, a session ID, a session token, or a JWT.';
  return [
    heading('Sessions', 'Find a user and revoke the session on any of their devices.'),
    h(
      'div',
      { class: 'card row' },
      line(
        h('span', { class: 'avatar' }, icon('search')),
        ['Press ', h('kbd', {}, '/'), ' on any page to search'],
        [what],
        h('button', { class: 'main', onclick: focusSearch }, 'Search'),
      ),
    ),
    newestLogins(activity),
    section('Find an organization', { about: 'List or revoke the sessions that have a tag.' }, tagSearch()),
    can('sessions:revoke', 'admin:write') &&
      section('Respond to a leak', {
        about: 'Revoke every session created before a given time. The affected users must log in again.',
        action: opens('Revoke older sessions for all users …', 'end-older', {}, { class: 'danger' }),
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
    ['Users matching “', named(text), '”'],
    found.more_users && `Showing the first ${USERS_MAX}. Enter more of the ID to narrow the search.`,
  ),
  found.users.length > 0 ? userList(found.users) : empty('No such user', 'No user ID contains this text.'),
  found.users.length === 0 && unseenUsers(),
];

function user(id, found, query) {
  if (isUnknown(found)) {
    return [
      heading(named(id)),
      empty(
        'No such user',
        'Curfew has no active or ended sessions for this user. It knows users only through their sessions, ' +
          'and deletes ended sessions after a retention period.',
      ),
      unseenUsers(),
      found.similar.length > 0 && section('Similar user IDs', {}, userList(found.similar)),
    ];
  }
  const may = can('sessions:revoke') && found.active_sessions > 0;
  return [
    heading(
      named(id),
      activeSessions(found.active_sessions),
      may && [
        opens('Revoke older sessions …', 'end-older', { user: id }),
        opens('Revoke all …', 'end', { user: id }, { class: 'danger' }),
      ],
    ),
    devices(found, query, false, 'This user has no active sessions.'),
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
    ? 'There are no longer any sessions on this page.'
    : status === 'active'
      ? noneActive
      : 'There are no ended sessions.';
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
        'To see device names, set the user_agent and ip_address attributes when your application creates a session, ' +
          'and device_name if it is known.',
      ),
  ];
}

function device(session, showsUser) {
  const { session_id: id, status, revoked, actor, receipt } = session;
  const [name, isActive] = [deviceName(session), status === 'active'];
  const ended = revoked
    ? ['revoked ', ago(session.ended_at), ' by ', endedBy(revoked)]
    : ['expired ', ago(session.ended_at)];
  const about = [
    ...deviceFacts(session, { hasLink: !showsUser }),
    isActive ? ago(session.last_seen_at) : ended,
    ['in ', named(session.application)],
  ];
  const title = [
    showsUser && [userLink(session.user_id), ' on '],
    named(name),
    actor && [' ', badge('warn', 'Impersonated'), ' by ', named(actor.user_id)],
    theftBadge(revoked?.reason),
  ];
  return h(
    'li',
    { 'data-key': id },
    line(
      deviceIcon(session),
      title,
      about,
      isActive && can('sessions:revoke') && opens('Revoke', 'end', { session: id }, { 'aria-label': `Revoke ${name}` }),
      receipt && h('a', { class: 'button', href: href('receipt', receipt) }, 'Receipt'),
    ),
    folded(
      'Details',
      facts([
        ['Session', h('a', { href: href('session', id) }, h('code', {}, id))],
        session.tags && ['Tags', tagLinks(session.tags)],
        ['Created', moment(session.started_at)],
        ['Last seen', moment(session.last_seen_at)],
        session.ended_at && ['Ended', moment(session.ended_at)],
        revoked?.reason && ['Reason', named(revoked.reason)],
        ...members(session.attributes),
      ]),
    ),
  );
}
