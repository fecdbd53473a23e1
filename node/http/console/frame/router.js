// Shows the view and the dialog that the address specifies, and keeps the view up to date.
//
// A view is an object with these fields:
// - `title`: its name, used in the browser tab and in errors.
// - `load(address, loadedBefore)`: fetches its data. It is called again after `everyMs(address)` milliseconds.
// - `draw(loaded, address)`: returns the content.
// - `showsHealth`: the view shows the cluster's health, so the router redraws it after each health check.
// - `keepsScroll`: changing the query affects only part of the view, so the scroll position is preserved.
// - `followsFeed(address)`: whether to reload immediately after a revocation.
// - `hasChanges()` and `discard()`: for a view with a form that can have unsaved changes.
//
// A dialog is a function that receives its parameters from the address and returns the options for `openDialog`. Those
// can include `leadsTo()`, which returns the address to go to when the dialog closes.

import { address, go, here, leaveDialog, withDialog } from './address.js';
import { Failure, events, isOutage } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { focusPage, openDialog, removeDialogs } from '../parts/dialog.js';
import { fill } from '../parts/dom.js';
import { feed } from '../requests/feed.js';
import { health } from '../requests/health.js';
import { empty, heading, problem } from '../parts/parts.js';
import { repeat } from '../requests/repeat.js';
import { nameTab } from './tab.js';

const EVERY_MS = 3000;
/** The number of pages whose data is cached, so that Back shows them immediately. */
const KEPT_MAX = 20;

/** The views and the dialogs by name, each with the scopes that it needs; `null` while the router is stopped. */
let routes = null;
/** The page that the address specifies. */
let page = null;
/** The address whose content is on screen. It differs from `page.at` until the first response arrives. */
let drawn = null;
let dialogKey = null;
const kept = new Map();

const main = () => document.querySelector('main');
const allowed = (table, name) => Object.hasOwn(table, name) && can(...table[name].scopes) && table[name];

// The router restores the scroll position itself, when the page has its content.
history.scrollRestoration = 'manual';

export function startRouter(views, dialogs) {
  stopRouter();
  routes = { views, dialogs };
  route();
}

export function stopRouter() {
  page?.loop.stop();
  page?.view.discard?.();
  [routes, page, drawn, dialogKey] = [null, null, null, null];
  kept.clear();
}

function route() {
  if (!routes) return;
  const at = here();
  const isAnother = at.page !== page?.at.page;
  if (isAnother && page?.view.hasChanges?.()) return askBeforeLeaving();
  const isReturn = history.state?.isSeen;
  if (!isReturn) history.replaceState({ ...history.state, isSeen: true }, '');
  const key = at.dialog && JSON.stringify(at.dialog);
  const isOtherDialog = isAnother || key !== dialogKey;
  dialogKey = key;
  if (isOtherDialog) removeDialogs();
  if (isAnother) openPage(at, isReturn);
  else if (!isOtherDialog) redraw();
  if (isOtherDialog && key) showDialog(at.dialog, key);
}

/** `isReturn` means that the page was reached with Back or Forward, so its scroll position is restored. */
function openPage(at, isReturn) {
  page?.loop.stop();
  if (page) keep(page);
  const name = at.view || 'overview';
  const view = allowed(routes.views, name)?.view ?? missing(routes.views[name]?.scopes);
  const { loaded, top = 0 } = kept.get(at.page) ?? {};
  const opened = { at, view, loaded, top: isReturn ? top : 0, failure: null };
  page = opened;
  main().setAttribute('aria-busy', 'true');
  redraw();
  opened.loop = repeat(view.everyMs?.(at) ?? EVERY_MS, async (isWanted) => {
    try {
      Object.assign(opened, { loaded: { value: await view.load?.(at, opened.loaded?.value) }, failure: null });
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      opened.failure = failure;
    }
    if (isWanted()) redraw();
  });
}

function keep({ at, loaded }) {
  kept.delete(at.page);
  kept.set(at.page, { loaded, top: scrollY });
  if (kept.size > KEPT_MAX) kept.delete(kept.keys().next().value);
}

const missing = (scopes) => ({
  title: scopes ? 'Permission denied' : 'Page not found',
  draw() {
    return heading(
      this.title,
      scopes ? `This page requires an API key with ${scopes.join(' and ')}.` : 'Select a page from the menu.',
    );
  },
});

function content({ view, at, loaded, failure }) {
  const error = failure && !isOutage(failure) && problem(failure);
  // Requests to a busy node fail occasionally, and its previous response is still useful.
  if (loaded && (!error || failure.status >= 429)) return [error, view.draw(loaded.value, at)];
  if (error) return [heading(view.title), error];
  return [heading(view.title), empty('This page is unavailable', 'It will load when the node is available again.')];
}

/** Redraws the view from its loaded data. The previous page stays on screen until this one has a response. */
export function redraw() {
  if (!page || !(page.loaded || page.failure)) return;
  const [before, { at, view }, focused] = [drawn, page, document.activeElement];
  const isOtherThing = before?.view !== at.view || before.id !== at.id;
  const hadFocus = main().contains(focused);
  drawn = at;
  if (isOtherThing) main().replaceChildren();
  fill(main(), content(page));
  main().removeAttribute('aria-busy');
  document.body.classList.toggle('shows-health', Boolean(view.showsHealth));
  nameTab(view.title);
  if (before !== at)
    main()
      .querySelectorAll('form')
      .forEach((form) => form.reset());
  if (before && before !== at && (isOtherThing || !view.keepsScroll)) scrollTo(0, page.top);
  const isFocusLost = hadFocus && document.activeElement === document.body;
  const isTyping = focused.matches('header input') && focused.value !== '';
  const isMoved = before && isOtherThing && !isTyping;
  if ((isFocusLost || isMoved) && !document.querySelector('dialog')) focusPage();
}

async function showDialog(parameters, key) {
  const prepare = allowed(routes.dialogs, parameters.name)?.dialog;
  if (!prepare) return leaveDialog();
  const opened = page;
  let wanted;
  try {
    if (Object.values(parameters).includes('')) throw new Failure(400, 'invalid_field', 'This link is incomplete.');
    wanted = await prepare(parameters);
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    wanted = { title: 'This action is unavailable', content: [problem(failure)] };
  }
  if (page !== opened || dialogKey !== key) return;
  removeDialogs();
  openDialog({ ...wanted, onClose: () => here().page === opened.at.page && leaveDialog(wanted.leadsTo?.()) });
}

/** Changes the address to refer to a different dialog, if the one with the parameters `from` is still open. */
export function renameDialog(from, name, parameters) {
  if (dialogKey !== JSON.stringify(from)) return;
  history.replaceState(history.state, '', withDialog(name, parameters));
  dialogKey = JSON.stringify(here().dialog);
}

/** Returns to the page with the unsaved form and asks for confirmation there. */
function askBeforeLeaving() {
  const [target, isNew] = [location.hash, !history.state?.isSeen];
  if (isNew) history.back();
  else history.pushState({ isSeen: true }, '', page.at.page);
  unlessChanged(() => (isNew ? go(target) : history.back()));
}

/** Runs `leave`, after asking for confirmation if the page has unsaved changes. */
export function unlessChanged(leave) {
  const view = page?.view;
  if (!view?.hasChanges?.()) return leave();
  removeDialogs();
  openDialog({
    title: 'Leave without saving?',
    content: 'If you leave this page, your unsaved changes will be lost.',
    cancel: 'Stay',
    button: 'Discard and leave',
    danger: true,
    act() {
      view.discard();
      leave();
    },
  });
}

address.addEventListener('moved', route);
events.addEventListener('changed', () => page?.loop.now());
feed.addEventListener('revocations', () => page?.view.followsFeed?.(page.at) && page.loop.now());
health.addEventListener('checked', () => {
  if (page?.view.showsHealth) redraw();
  if (page?.failure && isOutage(page.failure) && !health.outage) page.loop.now();
});
addEventListener('beforeunload', (event) => page?.view.hasChanges?.() && event.preventDefault());
