// Summarizes the node's findings as one verdict. The console adds its own only when the node returns no findings.

import { clock, sentence } from '../parts/format.js';

/** The labels for each `/readyz` condition: one for when it passes and one for when it fails. */
export const CONDITIONS = {
  formed: ['Member of a cluster', 'Not a member of a cluster'],
  keys: ['Signing keys are available', 'Signing keys are unavailable'],
  data: ['Data matches the cluster', 'Data does not match the cluster'],
  fresh: ['Up to date', 'Out of date'],
  serving: ['Accepting requests', 'Shutting down'],
  certificate: ['Certificates are valid', 'Certificate is missing or invalid'],
  leader: ['Leader is known', 'No known leader'],
  peers: ['Accepted by other nodes', 'Rejected by another node'],
  address: ['Reachable from other nodes', 'Unreachable from another node'],
  clock: ['Clock is correct', 'Clock may be wrong'],
  disk: ['Disk has free space', 'Disk is full'],
};

const LEVELS = { ok: 'good', warning: 'warn', failure: 'bad' };

const since = (moment) => (moment ? ` since ${clock(moment)}` : '');
/** Converts the timestamps in a message from the node to the browser's time zone. */
const local = (text) => text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (moment) => clock(moment));

/**
 * `level` is `good`, `warn`, `bad`, or `plain`. `short` is the summary for the header. `title` describes the situation,
 * `effect` its impact on users, and `steps` the fix. Text between backticks is a command.
 */
export function verdict(health) {
  const self = health.nodeId ? `Node ${health.nodeId}` : 'This node';
  if (health.outage === 'lost') return lost(self, since(health.outageSince));
  const [worst, ...others] = health.findings;
  if (!worst) return health.outage && health.error ? refused(self, health.error) : CHECKING;
  const also = ({ title, remedy }) => `Also: ${local(title)}. ${remedy.join(' ')}`;
  return {
    level: LEVELS[worst.level],
    short: worst.summary,
    title: local(worst.title),
    effect: worst.effect,
    steps: [...worst.remedy, ...others.map(also)],
  };
}

const CHECKING = { level: 'plain', short: 'Checking …', title: 'Checking the cluster …', effect: '', steps: [] };

const refused = (self, error) => ({
  level: 'plain',
  short: 'Unknown',
  title: `${self} did not report the cluster status`,
  effect: sentence(error),
  steps: ['Wait a moment, or open the console on another node.'],
});

const lost = (self, time) => ({
  level: 'bad',
  short: 'Connection lost',
  title: `${self} has not responded${time}`,
  effect: 'The status of the other nodes is unknown. This page will keep retrying.',
  steps: [
    'Open the console on another node.',
    'If you connect to this node through a forwarded port, check that connection.',
    'Run `curfew cluster status` on the machine that hosts this node.',
  ],
});

/** The most recent backup on any member, and the node's findings about backups. */
export function backups({ members, findings }) {
  const known = members.map((member) => member.backups).filter(Boolean);
  const moments = known.map(({ last_at: at }) => at).filter(Boolean);
  const isFound = (check) => findings.some(({ name }) => name === check);
  return {
    newest: moments.toSorted().at(-1) ?? null,
    isScheduled: known.some(({ every_seconds: every }) => every),
    isOld: isFound('backup_late'),
    hasFailed: isFound('backup_failed'),
  };
}
