// The dialogs that change the members of the cluster, and invite new ones.

import { Failure, change, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { line } from '../sessions/device.js';
import { secret } from '../parts/dialog.js';
import { h } from '../parts/dom.js';
import { amount } from '../parts/format.js';
import { choice, code, facts, field, opens } from '../parts/parts.js';

const PATH = '/admin/v1/cluster';

/** What an operator can do with a member. `request` returns the method, the path and the body. */
const CHANGES = {
  lead: {
    button: 'Make leader',
    question: (id) => `Make node ${id} the leader?`,
    scope: 'admin:write',
    effect: 'Logins and logouts wait for a moment while the leadership moves.',
    fits: ({ voter, role, reachable }) => voter && reachable && role !== 'leader',
    request: (id) => ['POST', `${PATH}/leader/transfer`, { node_id: id }],
  },
  promote: {
    button: 'Promote',
    question: (id) => `Give node ${id} a vote?`,
    scope: 'admin:members',
    effect: 'The node gets a vote. Each login needs a majority of the voters.',
    fits: ({ voter }) => !voter,
    request: (id) => ['POST', `${PATH}/members/${id}/promote`],
  },
  demote: {
    button: 'Demote',
    question: (id) => `Take the vote of node ${id}?`,
    scope: 'admin:members',
    effect: 'The node loses its vote. It stays a member and answers requests.',
    fits: ({ voter }) => voter,
    request: (id) => ['POST', `${PATH}/members/${id}/demote`],
  },
  remove: {
    button: 'Remove',
    question: (id) => `Remove node ${id}?`,
    scope: 'admin:members',
    danger: true,
    effect: 'The node leaves for good. To come back, its machine has to join with an empty data directory.',
    fits: () => true,
    request: (id) => ['DELETE', `${PATH}/members/${id}`],
  },
};

/** The member with this id, and the others. */
async function member(node) {
  const { members } = await get(PATH);
  const found = members.find(({ node_id: id }) => String(id) === node);
  if (!found) throw new Failure(404, 'unknown_member', 'The cluster has no such node.');
  return [found, members.filter((other) => other !== found)];
}

export async function manageMember({ node }) {
  const [found] = await member(node);
  const item = (title, effect, ...dialog) =>
    h('li', {}, line(null, title, [effect], opens(`${title} …`, ...dialog, { class: 'small' })));
  const possible = Object.entries(CHANGES).filter(([, one]) => can(one.scope) && one.fits(found));
  const items = [
    can('admin:members') && item('Replace', 'Another machine takes the place of this node.', 'replace', { node }),
    ...possible.map(([what, { button, effect }]) => item(button, effect, 'change', { node, what })),
  ].filter(Boolean);
  return {
    title: `Manage node ${found.node_id}`,
    content:
      items.length > 0 ? h('ul', { class: 'card list' }, items) : 'Your API key can change nothing of this node.',
  };
}

export async function changeMember({ node, what }) {
  if (!Object.hasOwn(CHANGES, what)) throw new Failure(404, 'no_route', 'This link names no change of a node.');
  const [[{ node_id: id }], { question, effect, button, danger, request }] = [await member(node), CHANGES[what]];
  return { title: question(id), content: effect, button, danger, act: async () => void (await change(...request(id))) };
}

/** Another member takes the place of one. If that has not joined yet, the dialog says how. */
export async function replaceMember({ node }) {
  const [{ node_id: id }, others] = await member(node);
  const option = (other) => [
    other.node_id,
    `node ${other.node_id} at ${other.api}${other.voter ? '' : ', no vote yet'}`,
  ];
  return {
    title: `Replace node ${id}`,
    content: [
      h(
        'ol',
        {},
        h('li', {}, 'Choose ', h('strong', {}, 'Invite nodes …'), ' on this page, and copy the code.'),
        h('li', {}, 'On the new machine, run ', code('curfew join'), ', and enter the code.'),
        h('li', {}, 'Come back here, and choose the new node.'),
        h('li', {}, `Stop node ${id}, and delete its data directory. Its id can never be used again.`),
      ),
      choice(`The node that takes the place of node ${id}`, 'by', others.map(option)),
    ],
    button: 'Replace',
    danger: true,
    act: async (form) => void (await change('POST', `${PATH}/members/${id}/replace`, { by: Number(form.get('by')) })),
  };
}

export const takeBack = ({ id }) => ({
  title: 'Take the invitation back?',
  content: ['No further node can join with the invitation ', code(id), '. Nodes that have joined stay.'],
  button: 'Take back',
  danger: true,
  act: async () => void (await change('DELETE', `${PATH}/invitations/${encodeURIComponent(id)}`)),
});

export const invite = () => ({
  title: 'Invite nodes',
  content: [
    field('Number of nodes', { name: 'uses', type: 'number', min: 1, max: 9, value: 1, required: true }),
    field('Valid for, in minutes', { name: 'minutes', type: 'number', min: 1, max: 1440, value: 10, required: true }),
  ],
  button: 'Make the invitation',
  async act(form) {
    const seconds = Number(form.get('minutes')) * 60;
    const body = { uses: Number(form.get('uses')), expires_in_seconds: seconds };
    const { code: invitation, addresses } = await change('POST', `${PATH}/invitations`, body);
    const about = ['Run ', code('curfew join'), ' on the new machine, and enter this code. You see it only once.'];
    return secret(
      about,
      invitation,
      facts([
        ['Valid for', amount(seconds, 'seconds')],
        ['Leads to', addresses.join(', ')],
      ]),
    );
  },
});
