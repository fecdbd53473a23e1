// The audit log, newest entries first. The filters and the current page are stored in the URL.

import { go, href } from '../frame/address.js';
import { get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { h } from '../parts/dom.js';
import { ago, number } from '../parts/format.js';
import { badge, check, code, empty, field, heading, named, pager, table, userLink } from '../parts/parts.js';
import { TOKEN_THEFT } from '../sessions/device.js';

const PAGE = 50;
/** The maximum number of entries that one filtered page scans, in batches of 1,000. */
const SEARCHED_MAX = 10000;

/** A readable label for each kind of request. The first matching pattern wins. */
const CALLS = [
  [/^POST \/console\/session/, 'Sign in'],
  [/^DELETE \/console\/session/, 'Sign out'],
  [/^POST .*\/applications$/, 'Add an application'],
  [/^DELETE .*\/applications\//, 'Remove an application'],
  [/^GET |\/(explain|search)$/, 'Read'],
  [/\/(revoke|end)$|^DELETE \/v1\/sessions/, 'Revoke sessions'],
  [/^POST \/v1\/sessions$/, 'Create a session'],
  [/\/policy$/, 'Change the policy'],
  [/^POST .*\/api-keys$/, 'Create an API key'],
  [/\/api-keys\/.*\/rotate$/, 'Rotate an API key'],
  [/\/api-keys\//, 'Revoke an API key'],
  [/\/keys\/rotate$/, 'Rotate the signing key'],
  [/\/withdraw$/, 'Withdraw a signing key'],
  [/\/invitations/, 'Change an invitation'],
  [/\/cluster\//, 'Change the cluster'],
  [/\/backup/, 'Create a backup'],
];

/** Labels for events that the cluster detects itself, by code. */
const EVENTS = { refresh_token_reused: TOKEN_THEFT, login_returned: 'Login after a revocation' };

const callOf = ({ method, path }) => `${method} ${path}`;
const meaning = (entry) =>
  EVENTS[entry.code] ?? CALLS.find(([pattern]) => pattern.test(callOf(entry)))?.[1] ?? 'Other request';

export const audit = {
  title: 'Audit log',
  everyMs: () => 5000,
  load: ({ query }) => newest(query),
  draw: ({ entries, next }, { query }) => [
    heading('Audit log', 'Who changed what, and from where. Viewing pages in the console is not recorded.'),
    filters(query),
    entries.length > 0
      ? table('Requests, newest first', ['Action', 'Target', 'Caller', 'Result', 'Time'], entries.map(row))
      : empty(next ? 'No matches so far. Go to the next page to search older entries.' : 'No matching entries'),
    pager(next),
  ],
};

/** Reads the log backward in batches. A page contains the entries before the last index listed in `after`. */
async function newest({ key, text = '', refused, after }) {
  const { head, deleted } = await get('/admin/v1/audit?limit=1');
  const hasText = (entry) =>
    [meaning(entry), callOf(entry), entry.target, entry.reason, entry.client, entry.code].some((part) =>
      part?.toLowerCase().includes(text.toLowerCase()),
    );
  const size = key || text || refused ? 1000 : PAGE;
  const start = Math.min(head.index + 1, Number(after?.split('~').at(-1)) || Infinity);
  const first = deleted.index + 1;
  let [from, entries] = [start, []];
  while (from > first && entries.length < PAGE && start - from < SEARCHED_MAX) {
    const end = from;
    from = Math.max(first, end - size);
    const query = new URLSearchParams({ after: from - 1, limit: size, ...(key && { key_name: key }) });
    const found = (await get(`/admin/v1/audit?${query}`)).entries;
    const wanted = found.filter((entry) => entry.index < end && (!refused || entry.status >= 400) && hasText(entry));
    entries = [...entries, ...wanted.toReversed()];
  }
  const oldest = entries.length > PAGE ? entries[PAGE - 1].index : from;
  return { entries: entries.slice(0, PAGE), next: oldest > first && String(oldest) };
}

function filters({ key, text, refused }) {
  const submit = (event) => {
    event.preventDefault();
    const form = new FormData(event.target);
    go(href('audit', '', { text: form.get('text').trim(), key: form.get('key').trim(), refused: form.has('refused') }));
  };
  return h(
    'form',
    { class: 'filters', onsubmit: submit, role: 'search', 'aria-label': 'Filters', 'data-key': 'filters' },
    field('Text', { name: 'text', value: text, maxlength: 255, placeholder: 'User, reason, or IP address' }),
    field('API key name', { name: 'key', value: key, maxlength: 64 }),
    check('Rejected requests only', {
      name: 'refused',
      checked: Boolean(refused),
      onchange: ({ target }) => target.form.requestSubmit(),
    }),
    h('button', {}, 'Filter'),
  );
}

/** Formats an API key's ID as code. In a proportional font, an ID with many wide letters doesn't fit on a phone. */
function withKeyId(text) {
  const [, id, name] = /^key_id (\S+)(?: (.+))?$/.exec(text) ?? [];
  return id ? ['key_id ', code(id), name && [' ', named(name)]] : named(text);
}

/** The target of a call, with a link if it is one session or one user. */
function target(text) {
  const [, session, user] = (can('sessions:read') && /^(session_id \S+) user_id (.+)$/s.exec(text)) || [];
  if (user) return ['User ', userLink(user), h('small', {}, target(session))];
  const [, kind, id] = (can('sessions:read') && /^(session_id|user_id) (\S+)$/.exec(text)) || [];
  if (kind === 'session_id') return h('a', { href: href('session', id) }, h('code', {}, id));
  return kind === 'user_id' ? ['User ', userLink(id)] : withKeyId(text);
}

const row = (entry) => [
  String(entry.index),
  [
    meaning(entry),
    entry.count > 1 && ` (${number(entry.count)} times)`,
    h('small', { class: 'cut', title: callOf(entry) }, h('code', {}, callOf(entry))),
  ],
  (entry.target || entry.reason) && [
    target(entry.target ?? ''),
    entry.reason && h('small', {}, '“', named(entry.reason), '”'),
  ],
  [named(entry.key_name), h('small', { class: 'cut', title: entry.client }, entry.client)],
  entry.status < 400
    ? h('span', { class: 'quiet whole', title: `HTTP ${entry.status}` }, 'OK')
    : [badge('bad', entry.status < 499 ? 'Rejected' : 'Failed'), h('small', {}, `${entry.status} ${entry.code ?? ''}`)],
  ago(entry.at),
];
