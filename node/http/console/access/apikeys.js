// The API keys page, which lists each key with its purpose, and the dialogs that create, rotate, and revoke keys.

import { href } from '../frame/address.js';
import { change, get } from '../requests/api.js';
import { APPLICATION_SCOPES } from './applications.js';
import { can } from '../requests/caller.js';
import { secret } from '../parts/dialog.js';
import { h } from '../parts/dom.js';
import { ago, when } from '../parts/format.js';
import { badge, check, empty, field, folded, heading, named, opens, pageQuery, pager, table } from '../parts/parts.js';

const PATH = '/admin/v1/api-keys';

const SCOPES = {
  'sessions:read': 'Check, show and list sessions',
  'sessions:write': 'Start, change and extend sessions',
  'sessions:revoke': 'End sessions',
  'revocations:read': 'Follow the revocations, as a verifier does',
  'admin:read': 'Open the console; see the cluster, the policy and the metrics',
  'admin:write': 'Change the policy, the applications and the API keys',
  'admin:members': 'Add and remove nodes',
  'admin:keys': 'Rotate and withdraw signing keys; make backups',
};

/** The usual purposes: a name, what such a key may do, and its scopes. */
const PURPOSES = [
  ['Application', 'Logs users in and out, and verifies their JWTs.', APPLICATION_SCOPES],
  ['Verifier', 'A service that only verifies JWTs.', ['revocations:read']],
  [
    'Support',
    'Finds users in this console, and ends their sessions.',
    ['sessions:read', 'sessions:revoke', 'revocations:read', 'admin:read'],
  ],
  ['Monitoring', 'Reads the metrics and the state of the cluster.', ['admin:read']],
  ['Operator', 'May do everything.', Object.keys(SCOPES)],
];

const purposeOf = (scopes) => PURPOSES.find(([, , of]) => String(of.toSorted()) === String(scopes.toSorted()));

export const apiKeys = {
  title: 'API keys',
  everyMs: () => 5000,
  load: ({ query }) => get(`${PATH}?${pageQuery(query, { limit: 50 })}`),
  draw: ({ api_keys: all, next_cursor: next }) => [
    heading(
      'API keys',
      'Give each program and each person a key with only the rights that it needs.',
      can('admin:write') && opens('New API key …', 'new-api-key', {}, { class: 'main' }),
    ),
    all.length > 0
      ? table('API keys', ['Name', 'Purpose', 'Last used', 'Expires', 'Actions'], all.map(row))
      : empty(
          'There is no API key besides the root key',
          h('a', { href: href('applications') }, 'Add an application'),
          ' to get its key, and keep the root key for emergencies.',
        ),
    pager(next),
  ],
};

function row(key) {
  const { id, name, application, scopes, expires_at: until } = key;
  const limits = [key.own_sessions && 'own sessions only', key.new_key_at_login && 'new session id at login'];
  const button = (text, dialog, kind) =>
    opens(`${text} …`, dialog, { id }, { class: kind, 'aria-label': `${text} ${name}` });
  return [
    id,
    [
      h('strong', { title: id }, named(name)),
      h('small', {}, application !== name && ['for ', named(application), ', '], 'made by ', named(key.created_by)),
    ],
    [purposeOf(scopes)?.[0] ?? 'Other', h('small', {}, [...scopes, ...limits].filter(Boolean).join(', '))],
    key.last_used_at ? ago(key.last_used_at) : 'Never',
    !until ? 'Never' : Date.parse(until) < Date.now() ? badge('warn', 'Expired') : when(until),
    can('admin:write') &&
      h(
        'div',
        { class: 'actions' },
        button('Rotate', 'rotate-api-key', 'small'),
        button('Revoke', 'revoke-api-key', 'small danger'),
      ),
  ];
}

const shown = (key) => secret('You see this key only once. Store it before you close this dialog.', key);

export function newApiKey() {
  // An API key can give only the scopes that it has.
  const [scopes, purposes] = [
    Object.keys(SCOPES).filter((scope) => can(scope)),
    PURPOSES.filter(([, , of]) => can(...of)),
  ];
  const choose =
    (of) =>
    ({ target: { form } }) =>
      scopes.forEach((scope) => {
        form[scope].checked = of.includes(scope);
      });
  const chooseOwn = ({ target: { form } }) =>
    form.querySelectorAll('[name=purpose]').forEach((one) => {
      one.checked = false;
    });
  return {
    title: 'New API key',
    content: [
      field('Name', { name: 'name', required: true, maxlength: 64 }, 'The audit log shows it for each call.'),
      field(
        'Application (optional)',
        { name: 'application', maxlength: 64 },
        'A key for an application that you have added reaches only its sessions. Without one, the name counts.',
      ),
      h(
        'fieldset',
        {},
        h('legend', {}, 'Purpose'),
        purposes.map(([name, about, of], at) =>
          check(name, { type: 'radio', name: 'purpose', checked: at === 0, onchange: choose(of) }, about),
        ),
      ),
      field('Expires after, in days (optional)', { name: 'expires_in_seconds', type: 'number', min: 1, max: 3650 }),
      folded(
        'Scopes and limits',
        h(
          'fieldset',
          {},
          h('legend', {}, 'Scopes'),
          scopes.map((scope) =>
            check(scope, { name: scope, checked: purposes[0][2].includes(scope), onchange: chooseOwn }, SCOPES[scope]),
          ),
        ),
        check('Only sessions of its own application', { name: 'own_sessions' }),
        check('Its application gives each login a new session id', { name: 'new_key_at_login' }),
      ),
    ],
    button: 'Make the key',
    async act(form) {
      const { key } = await change('POST', PATH, {
        name: form.get('name').trim(),
        application: form.get('application').trim() || undefined,
        scopes: scopes.filter((scope) => form.has(scope)),
        own_sessions: form.has('own_sessions'),
        new_key_at_login: form.has('new_key_at_login'),
        expires_in_seconds: form.get('expires_in_seconds') * 86400 || undefined,
      });
      return shown(key);
    },
  };
}

const pathOf = (id) => `${PATH}/${encodeURIComponent(id)}`;
const nameOf = async (id) => named((await get(pathOf(id))).api_key.name);

export const rotateApiKey = async ({ id }) => ({
  title: ['Give ', await nameOf(id), ' another secret?'],
  content: field(
    'The old secret stays valid for, in minutes',
    { name: 'minutes', type: 'number', min: 0, max: 10080, value: 60, required: true },
    'Programs that use this key need the new secret by then. If the old one has leaked, type 0.',
  ),
  button: 'Rotate',
  danger: true,
  async act(form) {
    return shown((await change('POST', `${pathOf(id)}/rotate`, { overlap_seconds: form.get('minutes') * 60 })).key);
  },
});

export const revokeApiKey = async ({ id }) => ({
  title: ['Revoke ', await nameOf(id), '?'],
  content:
    'The nodes refuse this key at once, and consoles that were opened with it end. Sessions that it has started stay.',
  button: 'Revoke',
  danger: true,
  act: async () => void (await change('DELETE', pathOf(id))),
});
