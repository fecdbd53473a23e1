// Tracks who is signed in. Scripts can't read the cookie, so the node's description of the caller is cached in local
// storage. All tabs share the cache, and it survives a reload while the node is unavailable.

import { isOutage, showSession } from './api.js';

const CALLER = 'curfew-console-caller';
/** When the operator last used the console, in any tab. */
const USED = 'curfew-console-used-at';

/** The name and the scopes of the API key; `null` before the sign-in. */
export let caller = null;

export const can = (...scopes) => scopes.every((scope) => caller?.scopes.includes(scope));

export const noteUse = () => localStorage.setItem(USED, Date.now());
export const unusedForMs = () => Date.now() - Number(localStorage.getItem(USED) ?? Date.now());

/** Determines who is signed in. Throws if the node rejects the cookie. */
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
