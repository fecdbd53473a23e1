// Who has signed in. Scripts cannot see the cookie, so the browser remembers what the node said about it. All tabs
// share this memory, and a reload finds it while the node cannot answer.

import { isOutage, showSession } from './api.js';

const CALLER = 'curfew-console-caller';
/** When the reader last used the console, in any of its tabs. */
const USED = 'curfew-console-used-at';

/** The name and the scopes of the API key; `null` before the sign-in. */
export let caller = null;

export const can = (...scopes) => scopes.every((scope) => caller?.scopes.includes(scope));

export const noteUse = () => localStorage.setItem(USED, Date.now());
export const unusedForMs = () => Date.now() - Number(localStorage.getItem(USED) ?? Date.now());

/** Finds out who has signed in. Throws if the node refuses the cookie. */
export async function identify() {
  caller =
    localStorage.getItem(USED) &&
    (await showSession().catch((failure) => {
      const remembered = (isOutage(failure) || failure.status >= 500) && localStorage.getItem(CALLER);
      if (!remembered) throw failure;
      return JSON.parse(remembered);
    }));
  if (caller) localStorage.setItem(CALLER, JSON.stringify(caller));
}

export function forget() {
  caller = null;
  localStorage.removeItem(USED);
  localStorage.removeItem(CALLER);
}

/** Calls `listener` when another tab signs in or out. */
export const onOtherTab = (listener) =>
  addEventListener('storage', ({ key, newValue }) => key === CALLER && (caller || newValue) && listener());
