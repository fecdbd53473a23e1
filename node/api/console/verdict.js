// Turns the health of the cluster into one verdict, with what to do. It reads no clock and asks no node.

import { clock, count, listed, sentence } from './format.js';

/** As in the alert CurfewBackupMissing. */
const BACKUP_AGE_MAX_MS = 25 * 3600 * 1000;

/** For each condition of `/readyz`: its name while it holds, and while it fails. */
export const CONDITIONS = {
  formed: ['In a cluster', 'In no cluster'],
  keys: ['Has the signing keys', 'Lacks the signing keys'],
  data: ['Data fits the cluster', 'Data does not fit the cluster'],
  fresh: ['Up to date', 'Out of date'],
  serving: ['Accepts requests', 'Shuts down'],
  leader: ['Knows the leader', 'Knows no leader'],
  peers: ['Accepted by the others', 'Refused by another node'],
  address: ['Reached by the others', 'Not reached by another node'],
  clock: ['Clock is right', 'Clock is in doubt'],
  disk: ['Disk has space', 'Disk is full'],
};

const ONE_ADDRESS =
  'But an application that has only the Redis address of a node that is down has no sessions. Give it the Sentinels.';

const nodes = (ids) => `${ids.length === 1 ? 'Node' : 'Nodes'} ${listed(ids)}`;
const nodesAre = (ids) => `${nodes(ids)} ${ids.length === 1 ? 'is' : 'are'}`;
const since = (moment) => (moment ? ` since ${clock(moment)}` : '');
const idsOf = (members) => members.map(({ node_id: id }) => id);

/**
 * `level` is `good`, `warn`, `bad` or `plain`. `short` fits the header. `title` and `effect` say what is, and what
 * that means for users. `steps` say what to do; text between backticks is a command.
 */
export function verdict(health, now) {
  const self = health.nodeId ? `Node ${health.nodeId}` : 'This node';
  if (health.outage === 'refused') return refused(self, health.error);
  if (health.outage) return (health.outage === 'lost' ? lost : cutOff)(self, since(health.outageSince));
  const { cluster, conditions } = health;
  if (!cluster) return CHECKING;
  const troubles = [
    noLeader(self, cluster),
    down(cluster),
    failing(self, conditions, cluster),
    behind(cluster),
    backupTrouble(cluster, now),
  ].filter(Boolean);
  if (troubles.length === 0) return healthy(cluster);
  const worst = troubles.find(({ level }) => level === 'bad') ?? troubles[0];
  const others = troubles.filter((other) => other !== worst).map(({ title }) => `Look at this too. ${title}.`);
  return { ...worst, steps: [...worst.steps, ...others] };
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

const cutOff = (self, time) => ({
  level: 'bad',
  short: 'Cut off',
  title: `${self} is cut off${time}`,
  effect:
    'It does not reach a majority of the nodes, so it accepts no login and no session. If the other nodes ' +
    'reach each other, logins go on there. This page continues by itself.',
  steps: [
    'Open the console of another node.',
    'If no console works, logins have stopped. Start the nodes that are down, or repair the network between them.',
    'To see which nodes answer, run `curfew cluster status` on any of their machines.',
  ],
});

const noLeader = (self, { leader, failure_tolerance: spare }) =>
  leader && spare !== null
    ? null
    : {
        level: 'bad',
        short: 'No leader',
        title: `${self} reaches no leader`,
        effect:
          'Logins and logouts on this node wait until the nodes have elected one. That normally takes a few seconds.',
        steps: ['If it takes longer, start the nodes that are down, or repair the network between them.'],
      };

function down({ members, failure_tolerance: spare, stored_sessions: stored }) {
  const silent = members.filter(({ reachable }) => reachable === false);
  if (silent.length === 0) return null;
  const ids = idsOf(silent);
  const first = silent
    .map((member) => member.unreachable_since)
    .filter(Boolean)
    .toSorted()[0];
  const voters = members.filter(({ voter }) => voter);
  const hasMajority = voters.filter(({ reachable }) => reachable).length * 2 > voters.length;
  const effect = !hasMajority
    ? 'Logins and logouts have stopped, because no majority of the nodes is left.'
    : spare === 0
      ? 'Logins go on. One more failure would stop them.'
      : `Logins go on. ${count(spare, 'more node')} may fail.`;
  const start = ({ node_id: id, peer }) =>
    `Start node ${id} again, or repair the network to \`${peer}\`. It catches up by itself.`;
  return {
    level: hasMajority ? 'warn' : 'bad',
    short: `${nodesAre(ids)} down`,
    title: `${nodesAre(ids)} down${since(first)}`,
    effect: hasMajority && stored ? `${effect} ${ONE_ADDRESS}` : effect,
    steps: [
      ...silent.map(start),
      'If the machine or its disk is lost for good, replace the node: choose Cluster, then Manage.',
      ...(hasMajority && spare === 0 ? ['Restart no other node meanwhile.'] : []),
    ],
  };
}

function failing(self, conditions, { members }) {
  const failed = conditions.filter(({ ok }) => !ok).toSorted((one, other) => other.needed - one.needed);
  if (failed.length === 0) return null;
  const [{ name, needed }] = failed;
  const [isAlone, isFull] = [members.length === 1, failed.some((one) => one.name === 'disk')];
  const stopped = isAlone ? 'Logins have stopped.' : 'Use the other nodes: this one is not ready for requests.';
  const full = isAlone
    ? 'New logins fail until the disk has space.'
    : 'Logins go on while a majority of the nodes has space.';
  return {
    level: needed || (isFull && isAlone) ? 'bad' : 'warn',
    short: `${self} needs attention`,
    title: `${self}: ${(CONDITIONS[name]?.[1] ?? name).toLowerCase()}`,
    effect: needed ? stopped : isFull ? full : 'Logins go on.',
    steps: failed.map(({ detail }) => sentence(detail)),
  };
}

function behind({ members }) {
  const ids = idsOf(members.filter(({ fresh }) => fresh === false));
  return ids.length === 0
    ? null
    : {
        level: 'warn',
        short: `${nodesAre(ids)} behind`,
        title: `${nodesAre(ids)} behind`,
        effect: 'A node accepts no session until it has caught up. Logins go on at the other nodes.',
        steps: ['Wait a minute if the node has just started. Else look at its disk, its network and its log.'],
      };
}

/** The newest backup of all members, whether it is too old, and the members whose last try has failed. */
export function backups({ members }, now) {
  const known = members.filter((member) => member.backups);
  const newest =
    known
      .map(({ backups: of }) => of.last_at)
      .filter(Boolean)
      .toSorted()
      .at(-1) ?? null;
  const schedules = known.map(({ backups: of }) => of.every_seconds * 1000).filter(Boolean);
  const ageMax = Math.max(BACKUP_AGE_MAX_MS, schedules.length > 0 ? Math.min(...schedules) * 1.05 : 0);
  return {
    newest,
    isScheduled: schedules.length > 0,
    isOld: newest !== null && now - new Date(newest) > ageMax,
    failed: known.filter(({ backups: of }) => of.failed_at && of.failed_at > (of.last_at ?? '')),
  };
}

function backupTrouble(cluster, now) {
  const { newest, isScheduled, isOld, failed } = backups(cluster, now);
  if (failed.length === 0 && !(isScheduled && isOld)) return null;
  return {
    level: 'warn',
    short: failed.length > 0 ? 'Backup failed' : 'Backup is late',
    title:
      failed.length > 0
        ? `The backup of ${nodes(idsOf(failed)).toLowerCase()} has failed`
        : `There is no backup since ${clock(newest)}`,
    effect: 'Logins go on.',
    steps: [
      ...failed.map(({ node_id: id, backups: of }) => `Node ${id} says: ${sentence(of.failure)}`),
      'Check the place where the backups go. `curfew backup --out FILE` makes one now.',
    ],
  };
}

function healthy({ members, failure_tolerance: spare, earlier_releases: earlier, stored_sessions: stored }) {
  const rest = stored?.some(({ warnings }) => warnings.length > 0)
    ? 'But read the warning about sessions by the Redis protocol.'
    : 'There is nothing to do.';
  return {
    level: 'good',
    short: 'Healthy',
    title: `Healthy: ${members.length} of ${count(members.length, 'node')}, ${spare || 'none'} may fail`,
    effect: spare
      ? `Every node answers and is up to date. ${rest}`
      : 'Logins and logouts work. With three nodes that vote, they would also work while one is down.',
    steps: earlier ? [`Finish the upgrade: ${nodesAre(earlier).toLowerCase()} on an earlier release.`] : [],
  };
}
