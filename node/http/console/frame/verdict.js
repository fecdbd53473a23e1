// Shows the findings of the node as one verdict. Its only own rule is for a node that does not answer.

import { clock, sentence } from '../parts/format.js';

/** For each condition of `/readyz`: its name while it holds, and while it fails. */
export const CONDITIONS = {
  formed: ['In a cluster', 'In no cluster'],
  keys: ['Has the signing keys', 'Lacks the signing keys'],
  data: ['Data fits the cluster', 'Data does not fit the cluster'],
  fresh: ['Up to date', 'Out of date'],
  serving: ['Accepts requests', 'Shuts down'],
  certificate: ['Certificates are valid', 'Lacks a valid certificate'],
  leader: ['Knows the leader', 'Knows no leader'],
  peers: ['Accepted by the others', 'Refused by another node'],
  address: ['Reached by the others', 'Not reached by another node'],
  clock: ['Clock is right', 'Clock is in doubt'],
  disk: ['Disk has space', 'Disk is full'],
};

const LEVELS = { ok: 'good', warning: 'warn', failure: 'bad' };

const since = (moment) => (moment ? ` since ${clock(moment)}` : '');
/** A text of the node, with its moments in the reader's time zone. */
const local = (text) => text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (moment) => clock(moment));

/**
 * `level` is `good`, `warn`, `bad` or `plain`. `short` fits the header. `title` and `effect` say what is, and what
 * that means for users. `steps` say what to do; text between backticks is a command.
 */
export function verdict(health) {
  const self = health.nodeId ? `Node ${health.nodeId}` : 'This node';
  if (health.outage === 'lost') return lost(self, since(health.outageSince));
  const [worst, ...others] = health.findings;
  if (!worst) return health.outage && health.error ? refused(self, health.error) : CHECKING;
  const also = ({ title, remedy }) => `Look at this too. ${local(title)}. ${remedy.join(' ')}`;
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
  title: `${self} does not say how the cluster is`,
  effect: sentence(error),
  steps: ['Wait a moment, or open the console of another node.'],
});

const lost = (self, time) => ({
  level: 'bad',
  short: 'Connection lost',
  title: `${self} does not answer${time}`,
  effect: 'This page cannot tell how the other nodes are. It keeps trying.',
  steps: [
    'Open the console of another node.',
    'If you forward a port to this node, check that connection.',
    'On the machine of this node, run `curfew cluster status`.',
  ],
});

/** The newest backup of all members, and what the node has found about backups. */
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
