// The Cluster page: nodes, backups, this node's health checks, and invitations. Its dialogs are in `members.js`.

import { get, isOutage } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { h } from '../parts/dom.js';
import { ago, count, interval, number, prose, sentence, when } from '../parts/format.js';
import { firstCheck, health } from '../requests/health.js';
import { sign } from '../parts/icons.js';
import { badge, code, facts, folded, heading, named, opens, quiet, section, shortId, table } from '../parts/parts.js';
import { isLeading, memberState, verdictCard } from '../frame/status.js';
import { CONDITIONS } from '../frame/verdict.js';

export const cluster = {
  title: 'Cluster',
  showsHealth: true,
  everyMs: () => 5000,
  async load() {
    const asked = get('/admin/v1/cluster/invitations').catch((failure) =>
      isOutage(failure) ? { invitations: [] } : Promise.reject(failure),
    );
    return (await Promise.all([asked, firstCheck()]))[0].invitations;
  },
  draw(invitations) {
    const seen = health.cluster;
    return [
      heading('Cluster', null, can('admin:members') && !health.outage && opens('Invite nodes …', 'invite')),
      verdictCard(false),
      seen && section('Nodes', {}, members(seen.members), repair(seen)),
      health.conditions.length > 0 && section('Health checks on this node', {}, conditions(health.conditions)),
      invitations.length > 0 && section('Invitations', {}, invited(invitations)),
      seen && !health.outage && section('Consensus', {}, h('div', { class: 'card row' }, consensus(seen))),
    ];
  },
};

const repair = ({ repair: text }) => text && !health.outage && h('p', {}, 'Automatic repair: ', text, '.');

function members(all) {
  const may = (can('admin:members') || can('admin:write')) && !health.outage;
  const head = Math.max(...all.map((member) => member.matched_index ?? 0));
  const row = (member) => {
    const { node_id: id, voter, unreachable_since: since, unhealthy, host, zone } = member;
    // The last report from an unresponsive node is out of date, so it is hidden.
    const answers = member.reachable && !health.outage;
    const role = isLeading(member) ? 'Leader' : !voter ? 'Learner (non-voting)' : answers ? 'Follower' : 'Voter';
    return [
      String(id),
      [h('strong', { class: 'whole' }, `Node ${id}`), h('small', {}, role, id === health.nodeId && ' (this node)')],
      [
        badge(...memberState(member)),
        !health.outage &&
          member.reachable === false &&
          h('small', {}, 'not responding', since && ['; last seen ', ago(since)]),
        answers && unhealthy && h('small', {}, `unhealthy: ${unhealthy.replace('_', ' ')}`),
      ],
      [
        code(member.api),
        host && h('small', {}, `Host ${host}`),
        zone && h('small', {}, `Zone ${zone}`),
        answers && member.version && h('small', {}, `Version ${member.version}`),
      ],
      answers ? replication(member, head) : '–',
      answers && member.backups ? backup(member.backups) : '–',
      may && opens('Manage …', 'manage', { node: id }, { class: 'small', 'aria-label': `Manage node ${id}` }),
    ];
  };
  return table('Cluster nodes', ['Node', 'State', 'Address', 'Log', 'Last backup', 'Actions'], all.map(row));
}

function replication({ matched_index: matched, lag_ms: lag, clock_offset_ms: offset, round_trip_us: trip }, head) {
  const missing = head - (matched ?? head);
  return [
    missing > 0 ? `${number(missing)} behind` : 'Caught up',
    h(
      'small',
      {},
      [
        lag !== null && `lag ${lag} ms`,
        offset !== null && `clock offset ${offset} ms`,
        trip >= 1000 && `round trip ${Math.round(trip / 1000)} ms`,
      ]
        .filter(Boolean)
        .join(', '),
    ),
  ];
}

function backup({ every_seconds: every, last_at: last, failed_at: failed, failure }) {
  return [
    last ? ago(last) : 'None',
    h('small', {}, every ? `every ${interval(every)}` : 'no schedule'),
    failed && h('small', { class: failed > (last ?? '') ? 'error' : null }, 'Failed ', ago(failed), `: ${failure}`),
  ];
}

function conditions(all) {
  const item = ({ name, ok, needed, detail }) =>
    h(
      'li',
      {},
      sign(ok ? 'good' : needed ? 'bad' : 'warn'),
      h('span', {}, h('strong', {}, CONDITIONS[name]?.[ok ? 0 : 1] ?? name), ' ', quiet(prose(sentence(detail)))),
    );
  const list = (some) => h('ul', { class: 'checks' }, some.map(item));
  // The checks and the outage come from separate requests, so the checks may briefly still pass during an outage.
  const known = all.filter(({ ok }) => !ok || !health.outage);
  const [failed, passed] = [known.filter(({ ok }) => !ok), known.filter(({ ok }) => ok)];
  return h(
    'div',
    { class: 'card row' },
    failed.length > 0 && list(failed),
    passed.length > 0 &&
      h(
        'div',
        { 'data-key': 'passed' },
        folded(
          `${count(passed.length, failed.length > 0 ? 'other check' : 'check')} passed`,
          list(passed),
        ),
      ),
    known.length === 0 && 'Unknown',
  );
}

function invited(all) {
  const row = ({ id, status, used, uses, created_by: by, expires_at: until }) => [
    id,
    shortId(id),
    badge(status === 'open' ? 'good' : 'plain', status.replace('_', ' ')),
    `${used} of ${uses}`,
    named(by),
    when(until),
    can('admin:members') && status === 'open' && opens('Revoke …', 'take-back', { id }, { class: 'small' }),
  ];
  return table(
    'Invitations for new nodes',
    ['Invitation', 'Status', 'Used', 'Created by', 'Expires', 'Actions'],
    all.map(row),
  );
}

const consensus = ({ cluster_id: id, term, node, recent_leaders: leaders }) =>
  facts([
    ['Cluster ID', code(id)],
    ['Term', number(term)],
    ['Applied log index', number(node.applied_index)],
    [
      'Leaders seen by this node',
      leaders
        .slice(0, 5)
        .map((leader) =>
          h('div', {}, `Node ${leader.node_id} `, quiet(`in term ${leader.term}, elected `, ago(leader.at))),
        ),
    ],
  ]);
