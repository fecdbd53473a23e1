// Describes a session the way its user would recognize it: "MacBook Air, Chrome, 203.0.113.69, 3 minutes ago".

import { href } from '../frame/address.js';
import { h } from '../parts/dom.js';
import { ago, plain, utc } from '../parts/format.js';
import { icon } from '../parts/icons.js';
import { badge, code, dotted, named, quiet } from '../parts/parts.js';

const MACHINES = { macOS: 'Mac', Windows: 'Windows PC', Linux: 'Linux PC', ChromeOS: 'Chromebook' };

export const hasName = ({ name, system, browser }) => Boolean(name ?? system ?? browser);

/** Without a name, the end of the session id tells a user's devices apart. */
export const deviceName = ({ name, system, browser, session_id: id }) =>
  name ?? MACHINES[system] ?? system ?? browser ?? `Device ${id.slice(-4)}`;

export function deviceIcon({ name, system }) {
  const words = `${system} ${name}`;
  const isPhone = /phone|ipad|ipod|android|pixel|galaxy/i.test(words);
  const isLaptop = /mac|windows|linux|chromeos|bsd|book|laptop/i.test(words);
  return h('span', { class: 'avatar' }, icon(isPhone ? 'phone' : isLaptop ? 'laptop' : 'device'));
}

/** The browser, IP address, and location, if the application recorded them. */
export function deviceFacts(device, { hasLink = false } = {}) {
  const { browser, system, name, ip_address: ip, place } = device;
  const program = browser !== deviceName(device) && browser;
  const on = name && system && !name.includes(system) && system;
  return [
    program && on ? `${program} on ${on}` : program || on,
    ip && (hasLink ? h('a', { href: href('address', ip), title: 'All sessions from this address' }, ip) : named(ip)),
    place && named(place),
  ];
}

/** A list row: an icon, a title, details, and trailing actions. */
export const line = (picture, title, about, ...last) =>
  h(
    'div',
    { class: 'line' },
    picture,
    h('div', { class: 'words' }, h('div', { class: 'title' }, title), h('div', { class: 'quiet' }, dotted(...about))),
    last.some(Boolean) && h('div', { class: 'actions' }, last),
  );

const REASON_TOKEN_REUSED = 'refresh token reused';
export const TOKEN_THEFT = 'Token theft detected';

/** Distinguishes a revocation for a reused refresh token from an ordinary logout. */
export const theftBadge = (reason) => reason === REASON_TOKEN_REUSED && [' ', badge('bad', TOKEN_THEFT)];

/** Who revoked a session. The node reports a session ID if it was a newer login or another of the user's devices. */
export function endedBy({ by, reason }) {
  if (reason === REASON_TOKEN_REUSED) return 'Curfew';
  if (!by.startsWith('ses_')) return named(by);
  return reason === 'session limit' ? 'a newer login' : 'the user';
}

/** A timestamp in UTC, followed by the relative time. */
export const moment = (at, relative = ago) => [utc(at), ' ', quiet('(', relative(at), ')')];

/** The fields of a JSON object, as pairs for `facts`. */
export const members = (object) =>
  Object.entries(object).map(([name, value]) => [code(name), named(plain(value))]);
