// The receipt for a revocation, which shows which nodes and verifiers reject the sessions and how long that took. The
// dialog redraws it as each node reports. The cluster stores it, so `#/receipt/<position>` works later on any node.

import { href } from '../frame/address.js';
import { get } from '../requests/api.js';
import { deviceFacts, deviceName } from './device.js';
import { h } from '../parts/dom.js';
import { count, duration, elapsed, exactly, listed, number, utc } from '../parts/format.js';
import { sign } from '../parts/icons.js';
import { copies, dotted, empty, heading, named, sessionCount, userLink } from '../parts/parts.js';
import { bar } from '../parts/plot.js';

/** Reasons for a wait other than an unresponsive node, keyed by `why` in `waited_for`. */
const WAITED = {
  not_acknowledged: 'did not acknowledge',
  gone: 'had disconnected',
  many_gone: 'many verifiers had just disconnected',
  restarted: 'the node had just started and did not know which verifiers were connected before',
  members_unknown: 'the node had just started and did not know which members had left the cluster',
};

/** The receipt that the cluster keeps; `null` if it has none. */
export const loadReceipt = (position) =>
  get(`/admin/v1/receipts/${encodeURIComponent(position)}`).then(
    (kept) => ({ ...kept, isKept: true }),
    (failure) => (failure.status === 404 ? null : Promise.reject(failure)),
  );

const unknown = () =>
  empty(
    'Receipt not found',
    'A cluster keeps only its own most recent receipts. The revocation itself is recorded in the audit log.',
  );

export const keptReceipt = {
  title: 'Receipt',
  load: ({ id }) => loadReceipt(id),
  draw: (kept) => [
    heading(
      'Receipt',
      'What the nodes and verifiers reported when the sessions were revoked.',
      kept?.device && h('a', { class: 'button', href: href('session', kept.device.session_id) }, 'View session'),
    ),
    kept ? h('div', { class: 'card paper' }, receipt(kept)) : unknown(),
  ],
};

export async function receiptDialog({ position }) {
  const kept = await loadReceipt(position);
  return { title: 'Receipt', content: kept ? receipt(kept) : unknown() };
}

/** `ended` has the fields of a stored receipt. While `isRunning` is set, `confirmed` is missing. */
export function receipt(ended) {
  const { nodes, confirmed, isRunning, isKept, position } = ended;
  const { level, words, took, detail } = summary(ended);
  const link = `${location.origin}/console${href('receipt', position)}`;
  const longest = Math.max(1, ...nodes.map((node) => node.refused_after_us ?? confirmed?.elapsed_us ?? 0));
  const element = h(
    'div',
    { class: 'receipt' },
    h(
      'div',
      { class: 'hero', role: 'status' },
      sign(level),
      h('h2', {}, words, took !== undefined && [' after ', h('span', { class: 'took' }, elapsed(took))]),
      h('p', { class: 'subject' }, subject(ended)),
      byApplication(ended),
      h('p', { class: 'quiet' }, detail),
    ),
    nodes.length > 0 &&
      h(
        'ul',
        { class: 'reports' },
        nodes.map((node) => report(node, longest, isRunning)),
      ),
    confirmed && notes(confirmed),
    h(
      'p',
      { class: 'quiet signed' },
      dotted(['Revoked by ', named(ended.by)], exactly(ended.at), ended.reason && ['“', named(ended.reason), '”']),
    ),
  );
  if (!isKept) return element;
  const text = [...element.querySelectorAll('.hero > *')].map((part) => part.textContent).filter(Boolean);
  element.append(
    h(
      'div',
      { class: 'share' },
      h('a', { class: 'cut', href: link }, link),
      copies('Copy link', link),
      copies(
        'Copy as text',
        [...text, `Revoked by ${named(ended.by).textContent} at ${utc(ended.at)}.`, link].join('\n'),
      ),
    ),
  );
  return element;
}

/** "Revoked everywhere after 13 ms", as a link to the receipt. */
export function receiptLink(kept) {
  const { words, took } = summary(kept);
  return h('a', { href: href('receipt', kept.position) }, `${words} after ${elapsed(took)}`);
}

/** What was revoked: "ann on MacBook Air · Chrome · 203.0.113.69". */
function subject({ scope, user_id: user, tag, provider, device, revoked }) {
  if (device) return dotted([userLink(user), ' on ', named(deviceName(device))], ...deviceFacts(device));
  const whose = user !== null ? userLink(user) : { all: 'all users', application: 'an application' }[scope];
  return [sessionCount(revoked), whose && [' for ', whose], narrowing(tag, provider)];
}

/** " with the tag org:acme from okta" */
export const narrowing = (tag, provider) => [tag && [' with the tag ', named(tag)], provider && [' from ', named(provider)]];

/** "By application: 1 in forum · 2 in shop". Only the response to a revocation of a user has `applications`. */
export function byApplication({ revoked, applications }) {
  const counts = Object.entries(applications ?? {});
  if (counts.length === 0) return null;
  const rest = counts.reduce((left, [, sessions]) => left - sessions, revoked);
  const parts = counts.map(([name, sessions]) => [`${number(sessions)} in `, named(name)]);
  return h('p', {}, 'By application: ', dotted(...parts, rest > 0 && `${number(rest)} not counted`));
}

const verifierCount = ({ verifiers: of }) => (of ? of.acked + of.waiting + of.lease_expired + of.unbounded : 0);

/** The heading, the latency in microseconds, and a sentence of detail. */
function summary({ nodes, confirmed, isRunning, elapsed_ms: ms }) {
  if (!confirmed && !isRunning) {
    return {
      level: 'good',
      words: 'Revoked',
      took: ms * 1000,
      detail:
        'A quorum has stored the revocation, but this node was too busy to collect confirmations. ' +
        'The other nodes will enforce it within the maximum staleness set in the policy.',
    };
  }
  const done = nodes.filter(({ applied }) => applied);
  const acked = done.reduce((sum, { verifiers }) => sum + (verifiers?.acked ?? 0), 0);
  const quick = Math.max(0, ...done.map((node) => node.refused_after_us ?? node.applied_after_us ?? 0));
  const share = `${done.length === nodes.length ? '' : `${done.length} of `}${count(nodes.length, 'node')}`;
  const who = listed([share, ...(acked > 0 ? [count(acked, 'verifier')] : [])]);
  if (isRunning) {
    return done.length === 0
      ? { level: 'plain', words: 'Revoked', detail: 'Waiting for the nodes to confirm …' }
      : { level: 'plain', words: `Revoked on ${share}`, took: quick, detail: 'Waiting for the rest …' };
  }
  const took = confirmed.elapsed_us;
  if (confirmed.unbounded.length > 0 || confirmed.unbounded_more) {
    return { level: 'warn', words: 'Revoked on all nodes', took, detail: 'Some verifiers may still accept it.' };
  }
  if (confirmed.waited_for.length === 0 || done.length === 0) {
    return { level: 'good', words: 'Revoked everywhere', took, detail: `${who} confirmed it.` };
  }
  // The wait for an unresponsive node must not hide how quickly the others rejected the session.
  const detail = `Revoked everywhere after ${elapsed(took)}, once no other node or verifier could accept it.`;
  return { level: 'good', words: `Revoked on ${who}`, took: quick, detail };
}

/** One node's report, with a bar that shows how long it took. */
function report(node, longest, isRunning) {
  const { node_id: id, applied, verifiers } = node;
  const [total, took] = [verifierCount(node), node.refused_after_us ?? node.applied_after_us];
  const isWhole = applied && (total === 0 || verifiers.acked === total);
  const silent = applied === false ? 'is behind' : isRunning ? 'has not responded yet' : 'did not respond';
  const text = !applied
    ? `${silent}${isRunning ? '' : '; its lease has expired, so it rejects all sessions'}`
    : total === 0
      ? 'confirmed'
      : `confirmed, along with ${isWhole ? '' : `${verifiers.acked} of `}${count(total, 'verifier')}`;
  const level = isWhole ? 'good' : isRunning ? 'plain' : 'warn';
  return h(
    'li',
    { 'data-key': `node-${id}` },
    sign(level),
    h('span', {}, h('strong', {}, `Node ${id}`), ' ', text),
    applied && took !== null && [bar(took / longest), h('span', { class: 'amount' }, elapsed(took))],
  );
}

/** The verifiers that did not acknowledge, and other reasons for a wait. */
function notes({ waited_for: waited, unbounded, unbounded_more: more }) {
  const group = ({ node_id: node, api_key: key, verifiers }) => [
    verifiers ? count(verifiers, 'verifier') : 'Verifiers',
    key && [' using API key ', named(key)],
    ` on node ${node}`,
  ];
  const late = waited
    .filter(({ why }) => WAITED[why])
    .map((one) =>
      h(
        'li',
        {},
        one.api_key
          ? [group(one), ` ${WAITED[one.why]}. A verifier without a lease rejects all sessions.`]
          : `Node ${one.node_id}: ${WAITED[one.why]}.`,
      ),
    );
  const open = unbounded.map((one) =>
    h(
      'li',
      {},
      group(one),
      ' did not acknowledge and may accept JWTs while stale',
      one.accept_seconds ? `, for up to ${duration(one.accept_seconds)}.` : '.',
    ),
  );
  const others = more && h('li', {}, `The same applies to ${count(more, 'more group')} of verifiers.`);
  const all = [...open, others, ...late].filter(Boolean);
  return all.length > 0 && h('ul', { class: 'note' }, all);
}
