// The console's entry point. It handles sign-in and sign-out, and starts the frame, the router, and health polling.

import { closeSession, events, openSession } from '../requests/api.js';
import { caller, can, forget, identify, noteUse, onOtherTab, unusedForMs } from '../requests/caller.js';
import { openDialog, removeDialogs } from '../parts/dialog.js';
import { fill, h } from '../parts/dom.js';
import { follow } from '../requests/feed.js';
import { frame } from './frame.js';
import { health, watchHealth, watchReadiness } from '../requests/health.js';
import { logo } from '../parts/icons.js';
import { field, problem } from '../parts/parts.js';
import { startRouter, stopRouter, unlessChanged } from './router.js';
import { DIALOGS, VIEWS } from './routes.js';
import { verdictCard } from './status.js';
import { nameTab } from './tab.js';

const IDLE_MAX_MS = 30 * 60 * 1000;
const ENDED = 'Your console session has ended. Sign in again.';

/** The polling loops that are running. */
let loops = [];

/** Replaces the page. With `keepsReceipts`, a dialog with a receipt stays open over the new one. */
function show(content, keepsReceipts) {
  loops.forEach((loop) => loop.stop());
  loops = [];
  stopRouter();
  removeDialogs(keepsReceipts);
  document.querySelectorAll('body > :not(dialog)').forEach((child) => child.remove());
  document.body.className = '';
  document.body.prepend(content);
}

/** Shows the sign-in form. `note` explains why the operator has to sign in. */
function showSignIn(note, keepsReceipts = false) {
  nameTab('Sign in');
  const error = h('div', {}, note && h('p', { class: 'note', role: 'status' }, note));
  const button = h('button', { class: 'main' }, 'Sign in');
  const submit = async (event) => {
    event.preventDefault();
    const input = event.target.elements.key;
    button.disabled = true;
    try {
      await openSession(input.value.trim());
      input.value = '';
      noteUse();
      await begin().catch((failure) => {
        throw failure.code === 'api_key_missing'
          ? new Error('This browser did not store the session cookie. Open the console over HTTPS.')
          : failure;
      });
    } catch (failure) {
      error.replaceChildren(problem(failure));
      button.disabled = false;
      input.select();
    }
  };
  const key = field(
    'API key',
    { name: 'key', type: 'password', required: true, maxlength: 512, spellcheck: 'false' },
    'Use the root API key, from root.key on the first node, or any key with the admin:read scope. ' +
      'The browser does not store the key.',
  );
  show(
    h(
      'main',
      { class: 'signin' },
      h('h1', {}, logo(), 'Curfew'),
      h('p', { class: 'quiet' }, 'See who is logged in and revoke sessions everywhere.'),
      h('div', { id: 'outage' }),
      h('form', { class: 'card', onsubmit: submit }, key, error, button),
    ),
    keepsReceipts,
  );
  loops = [watchReadiness()];
  document.querySelector('input').focus();
}

/** Signs out, and shows the form with this note. If that fails, the page stays and says why. */
async function signOut(note) {
  try {
    await closeSession();
  } catch (failure) {
    if (!document.querySelector('dialog'))
      openDialog({ title: 'You are still signed in', content: [problem(failure)] });
    return;
  }
  forget();
  showSignIn(note);
}

/** Shows the console if the node accepts the browser's cookie, and the sign-in form otherwise. */
async function begin() {
  await identify();
  if (!caller) return showSignIn(null, true);
  show(frame(() => unlessChanged(() => signOut('You have signed out.'))));
  loops = [watchHealth(), can('revocations:read') && follow()].filter(Boolean);
  startRouter(VIEWS, DIALOGS);
}

const beginOrSayWhy = () => begin().catch((failure) => showSignIn(failure.status === 401 ? ENDED : failure.message));

// Revoking the sessions of all users also revokes this one, but the operator still needs to see the receipt.
events.addEventListener('signedout', () => {
  const wasSignedIn = caller;
  forget();
  if (wasSignedIn) showSignIn(ENDED, true);
});
events.addEventListener('changed', () => loops[0]?.now());
// Signing in requires a quorum, so the sign-in page has to explain an outage too.
health.addEventListener('checked', () => {
  const place = document.querySelector('#outage');
  if (place) fill(place, health.outage && verdictCard(false));
});
onOtherTab(beginOrSayWhy);

// The page polls the node constantly, so only the operator's own input counts as activity.
for (const action of ['pointerdown', 'keydown']) addEventListener(action, () => caller && noteUse(), { passive: true });
setInterval(() => {
  if (caller && unusedForMs() >= IDLE_MAX_MS) signOut('You were signed out after 30 minutes of inactivity.');
}, 10000);

beginOrSayWhy();
