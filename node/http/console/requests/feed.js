// Asks every second what the cluster has revoked. So the views show at once what has ended.

import { Failure, get } from './api.js';
import { repeat } from './repeat.js';

/** Has an event `revocations` when there are new ones. */
export const feed = new EventTarget();

/** The newest revocations, the newest first. */
export const heard = [];

const EVERY_MS = 1000;
const HEARD_MAX = 200;
const FOUND_MAX = 10000;
/** At first, the page shows the revocations of so many log entries. */
const EARLIER_ENTRIES = 1000;

/** Begins to follow the revocations. Returns the same as `repeat`. */
export function follow() {
  heard.length = 0;
  let after = null;
  return repeat(EVERY_MS, async () => {
    try {
      after = await next(after);
    } catch (failure) {
      // The header says by itself that the node is lost, or that the session has ended.
      if (!(failure instanceof Failure)) throw failure;
    }
  });
}

/** Fetches the revocations after a position, and returns the position that they reach to. */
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
