// Polls for revocations every second, so that the views reflect them promptly.

import { Failure, get } from './api.js';
import { repeat } from './repeat.js';

/** Emits `revocations` when new revocations arrive. */
export const feed = new EventTarget();

/** The most recent revocations, newest first. */
export const heard = [];

const EVERY_MS = 1000;
const HEARD_MAX = 200;
const FOUND_MAX = 10000;
/** The first request goes back this many log entries. */
const EARLIER_ENTRIES = 1000;

/** Starts polling. Returns the same handle as `repeat`. */
export function follow() {
  heard.length = 0;
  let after = null;
  return repeat(EVERY_MS, async () => {
    try {
      after = await next(after);
    } catch (failure) {
      // Connection failures and ended console sessions are reported elsewhere.
      if (!(failure instanceof Failure)) throw failure;
    }
  });
}

/** Fetches the revocations after a position, and returns the position to continue from. */
async function next(after) {
  const from = after ?? (await earlier());
  const found = [];
  let page = {};
  do {
    const query = new URLSearchParams({ after: from, limit: 1000 });
    if (page.next_cursor) query.set('cursor', page.next_cursor);
    page = await get(`/v1/revocations?${query}`);
    found.push(...page.revocations);
  } while (page.next_cursor && found.length < FOUND_MAX);
  if (found.length > 0) {
    heard.unshift(...found.toReversed().slice(0, HEARD_MAX));
    heard.length = Math.min(heard.length, HEARD_MAX);
    feed.dispatchEvent(new Event('revocations'));
  }
  return page.position;
}

async function earlier() {
  const { position } = await get('/v1/revocations?limit=1');
  const [cluster, index] = position.split('.');
  return `${cluster}.${Math.max(0, Number(index) - EARLIER_ENTRIES)}`;
}
