// Asks the node every second how it and its cluster are. The header, the overview and the view of the cluster all
// show this one answer, so they cannot contradict each other.

import { findingsOfOutage, get, isOutage, readiness } from './api.js';
import { repeat } from './repeat.js';

const EVERY_MS = 1000;
/** While a member is silent, but the leader has yet to give it up. So the page marks a dead node within 2 s. */
const IN_DOUBT_MS = 250;
/** The browser remembers the ids and the addresses of the nodes, for a reload while this node is cut off. */
const NODES = 'curfew-console-nodes';

/**
 * `outage` is `lost` if the node does not answer, `cutoff` if it does not reach a majority, `refused` if it answers
 * with another `error`, else `null`. During an outage, `cluster` is the last answer before it, and `outageSince` its
 * start if that is known. `findings` are never from before an outage. The event `checked` follows each answer.
 */
export const health = Object.assign(new EventTarget(), {
  outage: null,
  outageSince: null,
  error: null,
  cluster: null,
  conditions: [],
  findings: [],
  nodeId: null,
});

const isInDoubt = ({ reachable, fresh }) => reachable === true && typeof fresh !== 'boolean';
const pause = () => (!health.outage && health.cluster?.members.some(isInDoubt) ? IN_DOUBT_MS : EVERY_MS);

/** Begins to ask. Returns the same as `repeat`. */
export const watchHealth = () =>
  repeat(pause, async (isWanted) => {
    const [cluster, ready] = await Promise.allSettled([get('/admin/v1/cluster'), readiness()]);
    const outage = outageOf(cluster.reason);
    const findings = outage === 'cutoff' ? await findingsOfOutage() : (cluster.value?.findings ?? []);
    if (!isWanted()) return;
    health.error = cluster.reason?.message;
    if (cluster.value) remember(cluster.value);
    health.cluster = cluster.value ?? health.cluster ?? JSON.parse(localStorage.getItem(NODES));
    health.nodeId = health.cluster?.node_id ?? null;
    note(outage, ready.value, findings);
  });

/** The same before the sign-in. The node then gives its findings only while it is cut off. */
export const watchReadiness = () =>
  repeat(EVERY_MS, async (isWanted) => {
    const ready = await readiness().catch(() => null);
    const isCutOff = ready?.failing.includes('fresh') && !ready.failing.includes('formed');
    const findings = isCutOff ? await findingsOfOutage() : [];
    if (!isWanted()) return;
    Object.assign(health, { cluster: null, error: null });
    note(!ready ? 'lost' : isCutOff ? 'cutoff' : null, ready, findings);
  });

function outageOf(failure) {
  if (!failure) return null;
  if (!isOutage(failure)) return 'refused';
  return failure.status === 0 ? 'lost' : 'cutoff';
}

function remember({ node_id, members }) {
  const nodes = JSON.stringify({
    node_id,
    members: members.map(({ node_id, api, voter }) => ({ node_id, api, voter })),
  });
  if (localStorage.getItem(NODES) !== nodes) localStorage.setItem(NODES, nodes);
}

/** Whether this page has seen the node at work. Only then does it know when an outage began. */
let hasWorked = false;

function note(outage, ready, findings) {
  if (outage !== health.outage) health.outageSince = hasWorked ? Date.now() : null;
  hasWorked = !outage;
  Object.assign(health, { outage, conditions: ready?.conditions ?? [], findings });
  health.dispatchEvent(new Event('checked'));
}

/** Waits for the first answer, or for the news that there is none. */
export async function firstCheck() {
  if (health.cluster || health.outage) return;
  await new Promise((resolve) => health.addEventListener('checked', resolve, { once: true }));
}
