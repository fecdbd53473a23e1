// The API keys page, which lists each key with its purpose, and the dialogs that manage keys.

import { href } from '../frame/address.js';
import { change, get } from '../requests/api.js';
import { APPLICATION_SCOPES, loadApplications } from './applications.js';
import { can } from '../requests/caller.js';
import { consequences, secret } from '../parts/dialog.js';
import { h } from '../parts/dom.js';
import { ago, when } from '../parts/format.js';
import { badge, check, empty, field, folded, heading, named, opens, pageQuery, pager, table } from '../parts/parts.js';

const PATH = '/admin/v1/api-keys';

const SCOPES = {
  'sessions:read': 'Validate, view, and list sessions',
  'sessions:write': 'Create, update, and extend sessions',
  'sessions:revoke': 'Revoke sessions',
  'revocations:read': 'Follow the revocation feed, as a verifier does',
  'admin:read': 'Open the console; view the cluster, policy, and metrics',
  'admin:write': 'Manage the policy, applications, and API keys',
  'admin:members': 'Add and remove nodes',
  'admin:keys': 'Rotate and withdraw signing keys; create backups',
};

/** Scope presets. Each has a name, a description, and its scopes. */
const PURPOSES = [
  ['Application', 'Logs users in and out, and verifies their JWTs.', APPLICATION_SCOPES],
  ['Verifier', 'A service that only verifies JWTs.', ['revocations:read']],
  [
    'Support',
    'Finds the users of every application in this console, and revokes their sessions.',
    ['sessions:read', 'sessions:revoke', 'revocations:read', 'admin:read'],
  ],
  [
    'Read-only support',
    'Finds the users of every application in this console, and changes nothing.',
    ['sessions:read', 'revocations:read', 'admin:read'],
  ],
  ['Monitoring', 'Reads metrics and the cluster status.', ['admin:read']],
  ['Operator', 'Has every permission.', Object.keys(SCOPES)],
];

const purposeOf = (scopes) => PURPOSES.find(([, , of]) => String(of.toSorted()) === String(scopes.toSorted()));

export const apiKeys = {
  title: 'API keys',
  everyMs: () => 5000,
  load: ({ query }) => get(`${PATH}?${pageQuery(query, { limit: 50 })}`),
  draw: ({ api_keys: all, next_cursor: next }) => [
    heading(
      'API keys',
      'Give each service and each person a separate key with only the permissions they need.',
      can('admin:write') && opens('New API key …', 'new-api-key', {}, { class: 'main' }),
    ),
    all.length > 0
      ? table('API keys', ['Name', 'Purpose', 'Last used', 'Expires', 'Actions'], all.map(row))
      : empty(
          'No API keys other than the root key',
          h('a', { href: href('applications') }, 'Add an application'),
          ' to get its key, and keep the root key for emergencies.',
        ),
    pager(next),
  ],
};

function row(key) {
  const { id, name, application, scopes, expires_at: until } = key;
  const limits = [key.own_sessions && 'own sessions only', key.new_key_at_login && 'new session ID at login'];
  const button = (text, dialog, kind) =>
    opens(`${text} …`, dialog, { id }, { class: kind, 'aria-label': `${text} ${name}` });
  return [
    id,
    [
      h('strong', { title: id }, named(name)),
      key.suspended && [' ', badge('warn', 'Suspended')],
      key.disabled && [' ', badge('warn', 'Disabled')],
      key.overlap_until && h('small', {}, 'A replaced secret works until ', when(key.overlap_until)),
      h('small', {}, application !== name && ['for ', named(application), ', '], 'created by ', named(key.created_by)),
    ],
    [purposeOf(scopes)?.[0] ?? 'Other', h('small', {}, [...scopes, ...limits].filter(Boolean).join(', '))],
    key.last_used_at ? ago(key.last_used_at) : 'Never',
    !until ? 'Never' : Date.parse(until) < Date.now() ? badge('warn', 'Expired') : when(until),
    can('admin:write') &&
      h(
        'div',
        { class: 'actions' },
        key.suspended && !key.disabled && button('Resume', 'resume-api-key', 'small'),
        !key.disabled && button('Rotate', 'rotate-api-key', 'small'),
        button('Revoke', 'revoke-api-key', 'small danger'),
      ),
  ];
}

const shown = ({ key, warnings }) =>
  secret('This key is shown only once. Save it before you close this dialog.', key, consequences(warnings));

export async function newApiKey() {
  const applications = await loadApplications();
  // An API key can grant only scopes that it has itself.
  const [scopes, purposes] = [
    Object.keys(SCOPES).filter((scope) => can(scope)),
    PURPOSES.filter(([, , of]) => can(...of)),
  ];
  const choose =
    (of) =>
    ({ target: { form } }) => {
      scopes.forEach((scope) => {
        form[scope].checked = of.includes(scope);
      });
      // A key with an admin scope can't belong to an application.
      form.all_applications.checked = of.includes('admin:read') && of.includes('sessions:read');
    };
  const chooseOwn = ({ target: { form } }) =>
    form.querySelectorAll('[name=purpose]').forEach((one) => {
      one.checked = false;
    });
  return {
    title: 'New API key',
    content: [
      field('Name', { name: 'name', required: true, maxlength: 64 }, 'Identifies this key in the audit log.'),
      field(
        'Application (optional)',
        { name: 'application', maxlength: 64, list: 'applications' },
        'The key can access only the sessions of this application.',
      ),
      h(
        'datalist',
        { id: 'applications' },
        applications.map(({ name }) => h('option', { value: name })),
      ),
      check('Allow access to the sessions of all applications', { name: 'all_applications' }),
      h(
        'fieldset',
        {},
        h('legend', {}, 'Purpose'),
        purposes.map(([name, about, of], at) =>
          check(name, { type: 'radio', name: 'purpose', checked: at === 0, onchange: choose(of) }, about),
        ),
      ),
      field('Days until expiration (optional)', { name: 'expires_in_seconds', type: 'number', min: 1, max: 3650 }),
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
        check('Restrict the key to the sessions of its application', { name: 'own_sessions' }),
        check('The application generates a new session ID at each login', { name: 'new_key_at_login' }),
      ),
    ],
    button: 'Create key',
    async act(form) {
      const created = await change('POST', PATH, {
        name: form.get('name').trim(),
        application: form.get('application').trim() || undefined,
        all_applications: form.has('all_applications') || undefined,
        scopes: scopes.filter((scope) => form.has(scope)),
        own_sessions: form.has('own_sessions'),
        new_key_at_login: form.has('new_key_at_login'),
        expires_in_seconds: form.get('expires_in_seconds') * 86400 || undefined,
      });
      return shown(created);
    },
  };
}

const pathOf = (id) => `${PATH}/${encodeURIComponent(id)}`;
const nameOf = async (id) => named((await get(pathOf(id))).api_key.name);

export const rotateApiKey = async ({ id }) => ({
  title: ['Rotate ', await nameOf(id), '?'],
  content: field(
    'Minutes until the old secret expires',
    { name: 'minutes', type: 'number', min: 0, max: 10080, value: 60, required: true },
    'Clients that use this key must switch to the new secret by then. If the old secret has leaked, enter 0.',
  ),
  button: 'Rotate',
  danger: true,
  async act(form) {
    return shown(await change('POST', `${pathOf(id)}/rotate`, { overlap_seconds: form.get('minutes') * 60 }));
  },
});

export const resumeApiKey = async ({ id }) => ({
  title: ['Resume ', await nameOf(id), '?'],
  content:
    'A restore suspended this key, and its secret in the backup will become valid again. ' +
    "Resume it only if you didn't revoke or rotate it after the backup.",
  button: 'Resume',
  danger: true,
  act: async () => void (await change('POST', `${pathOf(id)}/resume`, {})),
});

export const revokeApiKey = async ({ id }) => ({
  title: ['Revoke ', await nameOf(id), '?'],
  content:
    'Nodes will reject this key immediately, and anyone who signed in to the console with it will be signed out. ' +
    'Sessions created with this key remain active.',
  button: 'Revoke',
  danger: true,
  act: async () => consequences((await change('DELETE', pathOf(id))).warnings),
});
