// The tables of identity providers and webhooks. Both are added and removed with the CLI.

import { href } from '../frame/address.js';
import { ask, change, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { h } from '../parts/dom.js';
import { ago, count, number } from '../parts/format.js';
import { badge, named, opens, problem, section, table, withCode } from '../parts/parts.js';

/** The node waits 15 seconds for the receiver of a test message. */
const TEST = { patience: 30000 };

const PAUSES = {
  gone: 'The receiver responded with 410',
  restored: 'The cluster was restored',
  stolen: 'Its secret was compromised. Run `curfew webhooks rotate`',
};

const pathOf = (name) => `/admin/v1/webhooks/${encodeURIComponent(name)}`;

const loadList = async (kind) => (await get(`/admin/v1/${kind}`))[kind];

export const loadProvidersAndWebhooks = () => Promise.all(['providers', 'webhooks'].map(loadList));

export const providersAndWebhooks = ([providers, webhooks]) => [
  providers.length > 0 &&
    section(
      'Identity providers',
      { about: 'Logging out at an identity provider revokes the linked sessions.' },
      table(
        'Identity providers',
        ['Name', 'Issuer and logout URL', 'Linked sessions', 'Last success', 'Last error'],
        providers.map(providerRow),
      ),
    ),
  webhooks.length > 0 &&
    section(
      'Webhooks',
      { about: 'The leader sends revocations to these receivers.' },
      table(
        'Webhooks',
        ['Name', 'State', 'Backlog', 'Last success', 'Last error', 'Actions'],
        webhooks.map(webhookRow),
      ),
    ),
];

const nameCell = ({ name, application }) => [
  h('strong', {}, named(name)),
  h('small', {}, 'for ', application === null ? 'all applications' : named(application)),
];

const attemptCells = ({ last_success_at: succeededAt, last_error_at: failedAt, last_error: error }) => [
  succeededAt ? ago(succeededAt) : 'Never',
  failedAt ? [ago(failedAt), h('small', {}, named(error))] : 'None',
];

const providerRow = (provider) => [
  provider.name,
  [nameCell(provider), provider.is_failing && badge('bad', 'Failing')],
  [named(provider.issuer), h('small', {}, named(provider.logout_url))],
  can('sessions:read')
    ? h('a', { href: href('provider', provider.name) }, number(provider.linked_sessions))
    : number(provider.linked_sessions),
  ...attemptCells(provider),
];

function webhookRow(webhook) {
  const { name, url, paused, is_failing: isFailing, backlog, backlog_since: since } = webhook;
  const button = (text, dialog) =>
    opens(`${text} …`, dialog, { webhook: name }, { class: 'small', 'aria-label': `${text} ${name}` });
  const state = isFailing ? badge('bad', 'Failing') : badge('good', 'Active');
  return [
    name,
    [nameCell(webhook), h('small', {}, named(url))],
    (webhook.disabled && badge('warn', 'Disabled')) ||
      (paused ? [badge('warn', 'Paused'), h('small', {}, withCode(PAUSES[paused] ?? paused))] : state),
    backlog > 0 ? [count(backlog, 'message'), h('small', {}, 'oldest: ', ago(since))] : 'None',
    ...attemptCells(webhook),
    can('admin:write') &&
      h(
        'div',
        { class: 'actions' },
        button('Test', 'test-webhook'),
        (paused || isFailing) && paused !== 'stolen' && button('Resume', 'resume-webhook'),
      ),
  ];
}

export const testWebhook = ({ webhook }) => ({
  title: ['Test ', named(webhook), '?'],
  content: 'This node will send one webhook.test message to the receiver.',
  button: 'Send test message',
  async act() {
    const { delivered, error } = await ask(`${pathOf(webhook)}/test`, undefined, TEST);
    return delivered
      ? h('p', { role: 'status' }, 'The receiver accepted the message.')
      : problem(new Error(`The test failed: ${error}`));
  },
});

export const resumeWebhook = ({ webhook }) => ({
  title: ['Resume ', named(webhook), '?'],
  content: 'The leader will send the queued messages. Do not resume if this cluster was restored only for testing.',
  button: 'Resume',
  act: async () => void (await change('POST', `${pathOf(webhook)}/resume`)),
});
