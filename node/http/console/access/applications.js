// The Applications page. It lists each application with the API keys that can access its sessions, followed by the
// identity providers and webhooks.

import { href } from '../frame/address.js';
import { ask, change, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { caDownload, environmentFile, environmentLines, warnings } from './connection.js';
import { line } from '../sessions/device.js';
import { consequences, secret } from '../parts/dialog.js';
import { h } from '../parts/dom.js';
import { count, number } from '../parts/format.js';
import { icon } from '../parts/icons.js';
import { badge, check, choice, code, empty, facts, field, heading, named, opens, table } from '../parts/parts.js';
import { loadProvidersAndWebhooks, providersAndWebhooks } from './providers.js';

const PATH = '/admin/v1/applications';
/** The maximum number of names shown in a list. The rest are summarized as a count. */
const NAMES_MAX = 10;

const pathOf = (name) => `${PATH}/${encodeURIComponent(name)}`;

/** The scopes of the first API key of an application. */
export const APPLICATION_SCOPES = ['sessions:read', 'sessions:write', 'sessions:revoke', 'revocations:read'];

export const loadApplications = async () => (await get(PATH)).applications;

export const loadApplication = (name) => get(pathOf(name));

export const applications = {
  title: 'Applications',
  everyMs: () => 5000,
  load: () => Promise.all([loadApplications(), loadProvidersAndWebhooks()]),
  draw: ([all, lists]) => [
    heading('Applications', "An application's API keys can access only its own sessions.", addButton()),
    applicationTable(all),
    providersAndWebhooks(lists),
  ],
};

const addButton = () =>
  can('admin:write', ...APPLICATION_SCOPES) && opens('Add an application …', 'add-application', {}, { class: 'main' });

/** The onboarding card that the overview shows until the cluster has its first user. */
export function firstSteps(all) {
  if (all.some((one) => one.sessions_with_user > 0)) return null;
  const newest = all.at(-1)?.name;
  const picture = h('span', { class: 'avatar' }, icon('application'));
  const add = addButton() || code('curfew applications add shop');
  return h(
    'div',
    { class: 'card row invitation', 'data-key': 'first steps' },
    newest === undefined
      ? line(picture, 'Connect your first application', ['Add it to get its settings and sample code.'], add)
      : line(
          picture,
          [named(newest), ' has no users yet'],
          ['Open its page to copy the settings and sample code.'],
          h('a', { class: 'button', href: href('application', newest) }, 'Connect it'),
        ),
  );
}

const applicationTable = (all) =>
  all.length > 0
    ? table('Applications', ['Name', 'Audience', 'API keys', 'Other API keys', 'Actions'], all.map(row))
    : empty('No applications yet', 'Add one for each website or service that logs users in.');

function row(application) {
  const { name, audience, shares_users_with: sharing, api_keys: keys } = application;
  const remove = { class: 'small danger', 'aria-label': `Remove ${name}` };
  return [
    name,
    [
      h('a', { href: href('application', name) }, h('strong', {}, named(name))),
      sharing.length > 0 && h('small', {}, 'shares users with ', names(sharing)),
    ],
    named(audience),
    keys.length > 0 ? names(keys) : 'None',
    otherKeys(application),
    can('admin:write') && opens('Remove …', 'remove-application', { application: name }, remove),
  ];
}

const names = (all) => [
  all.slice(0, NAMES_MAX).map((name, at) => [at > 0 && ', ', named(name)]),
  all.length > NAMES_MAX && ` and ${number(all.length - NAMES_MAX)} more`,
];

/** Warns about API keys that don't belong to the application but can still access it. */
function otherKeys({ reached_by: reaching, audience_named_by: naming }) {
  const total = new Set([...reaching, ...naming]).size;
  if (total === 0) return 'Only the root key has access';
  return [
    badge('warn', `${count(total, 'key')} with access`),
    reaching.length > 0 && h('small', {}, 'Can read, update, or revoke its sessions: ', names(reaching)),
    naming.length > 0 && h('small', {}, 'Can create sessions with its audience: ', names(naming)),
  ];
}

export async function addApplication() {
  const others = (await loadApplications()).map(({ name }) => [name, name]);
  let added;
  const effects = h('div', { 'aria-live': 'polite' });
  // The node plans the change without making it. Its errors appear when the form is submitted.
  const review = async ({ target }) => {
    const other = target.value;
    const applications = { 'new-application': { key: '', shares_users_with: other } };
    const plan = other ? await ask('/admin/v1/apply', { applications, dry_run: true }).catch(() => ({})) : {};
    const prefix = 'applications.new-application: shares_users_with: ';
    const own = plan.warnings?.filter((text) => text.startsWith(prefix)).map((text) => text.slice(prefix.length));
    if (target.value === other) effects.replaceChildren(consequences(own) || '');
  };
  return {
    title: 'Add an application',
    content: [
      h('p', {}, 'Each application has its own sessions and user IDs, and an API key that can access only those.'),
      field('Name', { name: 'name', required: true, maxlength: 64 }, 'For example, shop. It cannot be changed.'),
      field(
        'Audience (optional)',
        { name: 'audience', maxlength: 255 },
        'The aud claim of its JWTs, which its verifiers must expect. Defaults to the application name.',
      ),
      others.length > 0 &&
        h(
          'div',
          { onchange: review },
          choice('Share user IDs with', 'shares_users_with', others, 'No other application'),
        ),
      effects,
      check(
        'The application generates a new session ID at each login',
        { name: 'new_key_at_login' },
        'Applies only to the Redis-compatible endpoint.',
      ),
    ],
    button: 'Add application',
    leadsTo: () => added && href('application', added),
    async act(form) {
      const { application, connection } = await change('POST', PATH, {
        name: form.get('name').trim(),
        audience: form.get('audience').trim() || undefined,
        shares_users_with: form.get('shares_users_with') || undefined,
        new_key_at_login: form.has('new_key_at_login'),
      });
      added = application.name;
      const file = code(environmentFile(added));
      return secret(
        ['The API key is shown only once. Save these lines as ', file, '. Sample code is on the next page.'],
        environmentLines(connection),
        caDownload(connection),
        warnings(connection),
        facts([['Other API keys', otherKeys(application)]]),
      );
    },
  };
}

export async function removeApplication({ application }) {
  const { name, api_keys: keys } = (await loadApplication(application)).application;
  const title = ['Remove ', named(name), '?'];
  if (keys.length > 0) return { title, content: ['Revoke its API keys first: ', names(keys), '.'] };
  return {
    title,
    content: 'Its name and audience can then be reused. An application with active sessions cannot be removed.',
    button: 'Remove',
    danger: true,
    act: async () => void (await change('DELETE', pathOf(name))),
  };
}
