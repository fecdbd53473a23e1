// Polls the health of the node and its cluster every second. The header, the overview, and the Cluster page share this
// result, so they can't contradict each other.

import { findingsOfOutage, get, isOutage, readiness } from './api.js';
import { repeat } from './repeat.js';

const EVERY_MS = 1000;
/** The interval while a member is silent but not yet considered down, so that a dead node is marked within 2 s. */
const IN_DOUBT_MS = 250;
/** Caches the IDs and addresses of the nodes, in case the page is reloaded while this node is partitioned. */
const NODES = 'curfew-console-nodes';

/**
 * `outage` is `lost` if the node isn't responding, `cutoff` if it can't reach a quorum, `refused` if it returns some
 * other `error`, and `null` otherwise. During an outage, `cluster` is the last successful response, and `outageSince`
 * is when the outage began, if known. `findings` never predate an outage. `checked` is emitted after each poll.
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

/** Starts polling. Returns the same handle as `repeat`. */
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

/** Polls before sign-in, when the node returns its findings only if it is partitioned. */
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

/** Whether the previous poll succeeded. Otherwise, the page can't know when an outage began. */
let hasWorked = false;

function note(outage, ready, findings) {
  if (outage !== health.outage) health.outageSince = hasWorked ? Date.now() : null;
  hasWorked = !outage;
  Object.assign(health, { outage, conditions: ready?.conditions ?? [], findings });
  health.dispatchEvent(new Event('checked'));
}

/** Waits until the first poll has succeeded or failed. */
export async function firstCheck() {
  if (health.cluster || health.outage) return;
  await new Promise((resolve) => health.addEventListener('checked', resolve, { once: true }));
}
