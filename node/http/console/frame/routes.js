// The menu, views, and dialogs, each with the scopes that it requires. Every console session has `admin:read`.

import { apiKeys, newApiKey, resumeApiKey, revokeApiKey, rotateApiKey } from '../access/apikeys.js';
import { APPLICATION_SCOPES, addApplication, applications, removeApplication } from '../access/applications.js';
import { audit } from '../cluster/audit.js';
import { cluster } from '../cluster/cluster.js';
import { application } from '../access/connect.js';
import { session } from '../sessions/details.js';
import { end, endOlder } from '../sessions/end.js';
import { keys, rotateKey, withdrawKey } from '../access/keys.js';
import { live } from '../sessions/live.js';
import { changeMember, invite, manageMember, replaceMember, takeBack } from '../cluster/members.js';
import { overview } from '../cluster/overview.js';
import { policy } from '../cluster/policy.js';
import { resumeWebhook, testWebhook } from '../access/providers.js';
import { keptReceipt, receiptDialog } from '../sessions/receipt.js';
import { ofAddress, ofProvider, ofTag, sessions } from '../sessions/sessions.js';

const READ = ['sessions:read'];

/** `menu` is the view's menu icon. For a view that isn't in the menu, `under` is the menu item to highlight. */
export const VIEWS = {
  overview: { view: overview, scopes: [], menu: 'overview' },
  sessions: { view: sessions, scopes: READ, menu: 'user' },
  address: { view: ofAddress, scopes: READ, under: 'sessions' },
  tag: { view: ofTag, scopes: READ, under: 'sessions' },
  provider: { view: ofProvider, scopes: READ, under: 'sessions' },
  session: { view: session, scopes: READ, under: 'sessions' },
  receipt: { view: keptReceipt, scopes: READ, under: 'sessions' },
  live: { view: live, scopes: [], menu: 'live' },
  applications: { view: applications, scopes: [], menu: 'application' },
  application: { view: application, scopes: [], under: 'applications' },
  cluster: { view: cluster, scopes: [], menu: 'cluster' },
  policy: { view: policy, scopes: [], menu: 'policy' },
  keys: { view: keys, scopes: [], menu: 'key' },
  'api-keys': { view: apiKeys, scopes: [], menu: 'code' },
  audit: { view: audit, scopes: [], menu: 'log' },
};

export const DIALOGS = {
  end: { dialog: end, scopes: [...READ, 'sessions:revoke'] },
  'end-older': { dialog: endOlder, scopes: [...READ, 'sessions:revoke'] },
  receipt: { dialog: receiptDialog, scopes: READ },
  manage: { dialog: manageMember, scopes: [] },
  change: { dialog: changeMember, scopes: [] },
  replace: { dialog: replaceMember, scopes: ['admin:members'] },
  invite: { dialog: invite, scopes: ['admin:members'] },
  'take-back': { dialog: takeBack, scopes: ['admin:members'] },
  rotate: { dialog: rotateKey, scopes: ['admin:keys'] },
  withdraw: { dialog: withdrawKey, scopes: ['admin:keys'] },
  'add-application': { dialog: addApplication, scopes: ['admin:write', ...APPLICATION_SCOPES] },
  'remove-application': { dialog: removeApplication, scopes: ['admin:write'] },
  'test-webhook': { dialog: testWebhook, scopes: ['admin:write'] },
  'resume-webhook': { dialog: resumeWebhook, scopes: ['admin:write'] },
  'new-api-key': { dialog: newApiKey, scopes: ['admin:write'] },
  'rotate-api-key': { dialog: rotateApiKey, scopes: ['admin:write'] },
  'resume-api-key': { dialog: resumeApiKey, scopes: ['admin:write'] },
  'revoke-api-key': { dialog: revokeApiKey, scopes: ['admin:write'] },
};
