// Shows the view and the dialog that the address names, and keeps the view up to date.
//
// A view is an object:
// - `title`: its name, for the tab of the browser and for errors.
// - `load(address, loadedBefore)`: asks the node, every `everyMs(address)`.
// - `draw(loaded, address)`: returns the content.
// - `showsHealth`: it shows the verdict, and the router draws it again after each check.
// - `keepsScroll`: another query changes only a part of it, so the page stays where it is.
// - `followsFeed(address)`: whether it loads again at once after a revocation.
// - `hasChanges()` and `discard()`, if it has a form that the reader may leave unsaved.
//
// A dialog is a function. It gets its parameters from the address, and returns what `openDialog` takes. With
// `leadsTo()`, it can name the address that follows when it closes.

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
/** The router keeps the data of so many pages, so that Back shows them at once. */
const KEPT_MAX = 20;

/** The views and the dialogs by name, each with the scopes that it needs; `null` while the router is stopped. */
let routes = null;
/** The page that the address names. */
let page = null;
/** The address whose content is on the screen. It differs from that of `page` until the first answer. */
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

/** With `isReturn`, the reader has come by Back or Forward, and finds the page scrolled as it was. */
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
  // A busy node fails now and then. What it answered before is still of use.
  if (loaded && (!error || failure.status >= 429)) return [error, view.draw(loaded.value, at)];
  if (error) return [heading(view.title), error];
  return [heading(view.title), empty('This page is unavailable', 'It will load when the node is available again.')];
}

/** Draws the view again from what it has loaded. The previous page stays on the screen until this one has an answer. */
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
    wanted = await prepare(parameters);
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    wanted = { title: 'This action is unavailable', content: [problem(failure)] };
  }
  if (page !== opened || dialogKey !== key) return;
  removeDialogs();
  openDialog({ ...wanted, onClose: () => here().page === opened.at.page && leaveDialog(wanted.leadsTo?.()) });
}

/** The dialog with the parameters `from` has become another one. If it is still open, the address names that one. */
export function renameDialog(from, name, parameters) {
  if (dialogKey !== JSON.stringify(from)) return;
  history.replaceState(history.state, '', withDialog(name, parameters));
  dialogKey = JSON.stringify(here().dialog);
}

/** Returns to the page with the unsaved form, and asks there. */
function askBeforeLeaving() {
  const [target, isNew] = [location.hash, !history.state?.isSeen];
  if (isNew) history.back();
  else history.pushState({ isSeen: true }, '', page.at.page);
  unlessChanged(() => (isNew ? go(target) : history.back()));
}

/** Runs `leave`. If the page has an unsaved form, the reader has to agree first. */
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
