// Renders the cluster's health: in the header, as a banner during an outage, and as a detailed card.

import { href } from './address.js';
import { h } from '../parts/dom.js';
import { prose } from '../parts/format.js';
import { health } from '../requests/health.js';
import { sign } from '../parts/icons.js';
import { code, quiet } from '../parts/parts.js';
import { verdict } from './verdict.js';

export const present = () => verdict(health);

/** One step of a fix, with its commands formatted as code. */
const step = (text) =>
  h(
    'li',
    {},
    text.split('`').map((part, at) => (at % 2 ? code(part) : prose(part))),
  );

/** The dot and the words for the header. */
export function statusLink() {
  const { level, short, title } = present();
  return [
    h('a', { href: href('overview'), title }, h('i', { class: `dot ${level}` }), h('span', { class: 'cut' }, short)),
    health.nodeId && quiet(`Connected to node ${health.nodeId}`),
  ];
}

/** The banner that explains why a view isn't updating. Returns `null` unless there is an outage. */
export function outageNote() {
  if (!health.outage) return null;
  return h(
    'p',
    {},
    h('strong', {}, `${present().title}.`),
    ' This page shows the last known data and will keep retrying. ',
    h('a', { href: href('overview') }, 'What to do'),
  );
}

/** The state of a member as a level and a word. During an outage, this node knows only about itself. */
export function memberState({ node_id: id, reachable, fresh }) {
  if (health.outage === 'refused' || (health.outage && id !== health.nodeId)) return ['plain', 'Unknown'];
  if (health.outage) return ['bad', health.outage === 'lost' ? 'Not responding' : 'Partitioned'];
  if (reachable === false) return ['bad', 'Down'];
  if (fresh === false) return ['warn', 'Behind'];
  return reachable && fresh ? ['good', 'Up'] : ['plain', 'Unknown'];
}

/** Whether a member is known to lead now. */
export const isLeading = ({ node_id: id, reachable }) =>
  !health.outage && reachable === true && health.cluster.leader?.node_id === id;

function chip(member) {
  const [level, word] = memberState(member);
  return h(
    'li',
    {},
    h(
      'a',
      { href: href('cluster') },
      h('i', { class: `dot ${level}` }),
      `Node ${member.node_id}`,
      quiet(level === 'good' && isLeading(member) ? 'Leader' : word),
    ),
  );
}

/** The health card, with suggested fixes. With `hasMembers`, it also lists the nodes. */
export function verdictCard(hasMembers) {
  const { level, title, effect, steps } = present();
  return h(
    'div',
    { class: `card verdict ${level}`, 'data-key': 'verdict' },
    sign(level),
    h(
      'div',
      {},
      h('div', { role: 'status' }, h('h2', {}, title), h('p', {}, effect)),
      steps.length > 0 && h('div', { class: 'steps' }, h('h3', {}, 'What to do'), h('ul', {}, steps.map(step))),
      hasMembers && health.cluster && h('ul', { class: 'chips' }, health.cluster.members.map(chip)),
    ),
  );
}
