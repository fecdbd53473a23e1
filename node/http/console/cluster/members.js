// The dialogs that change the cluster's membership and invite new nodes.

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
    effect: 'Logins and logouts pause briefly while leadership is transferred.',
    fits: ({ voter, role, reachable }) => voter && reachable && role !== 'leader',
    request: (id) => ['POST', `${PATH}/leader/transfer`, { node_id: id }],
  },
  promote: {
    button: 'Promote',
    question: (id) => `Promote node ${id} to voter?`,
    scope: 'admin:members',
    effect: 'The node becomes a voter. Each login requires a majority of the voters.',
    fits: ({ voter }) => !voter,
    request: (id) => ['POST', `${PATH}/members/${id}/promote`],
  },
  demote: {
    button: 'Demote',
    question: (id) => `Demote node ${id} to learner?`,
    scope: 'admin:members',
    effect: 'The node stops voting, but remains a member and continues to serve requests.',
    fits: ({ voter }) => voter,
    request: (id) => ['POST', `${PATH}/members/${id}/demote`],
  },
  remove: {
    button: 'Remove',
    question: (id) => `Remove node ${id}?`,
    scope: 'admin:members',
    danger: true,
    effect: 'The node is removed permanently. Its machine can rejoin only after you move its data directory aside.',
    fits: () => true,
    request: (id) => ['DELETE', `${PATH}/members/${id}`],
  },
};

/** Returns the member with this ID and a list of the other members. */
async function member(node) {
  const { members } = await get(PATH);
  const found = members.find(({ node_id: id }) => String(id) === node);
  if (!found) throw new Failure(404, 'unknown_member', 'This node is not a member of the cluster.');
  return [found, members.filter((other) => other !== found)];
}

export async function manageMember({ node }) {
  const [found] = await member(node);
  const item = (title, effect, ...dialog) =>
    h('li', {}, line(null, title, [effect], opens(`${title} …`, ...dialog, { class: 'small' })));
  const possible = Object.entries(CHANGES).filter(([, one]) => can(one.scope) && one.fits(found));
  const items = [
    can('admin:members') && item('Replace', 'Replace this node with another machine.', 'replace', { node }),
    ...possible.map(([what, { button, effect }]) => item(button, effect, 'change', { node, what })),
  ].filter(Boolean);
  return {
    title: `Manage node ${found.node_id}`,
    content:
      items.length > 0 ? h('ul', { class: 'card list' }, items) : 'Your API key is not permitted to change this node.',
  };
}

export async function changeMember({ node, what }) {
  if (!Object.hasOwn(CHANGES, what)) throw new Failure(404, 'no_route', 'This link does not specify a valid action.');
  const [[{ node_id: id }], { question, effect, button, danger, request }] = [await member(node), CHANGES[what]];
  return { title: question(id), content: effect, button, danger, act: async () => void (await change(...request(id))) };
}

/** Replaces a member with another one. The dialog also explains how to join the replacement first. */
export async function replaceMember({ node }) {
  const [{ node_id: id }, others] = await member(node);
  const option = (other) => [
    other.node_id,
    `node ${other.node_id} at ${other.api}${other.voter ? '' : ' (learner)'}`,
  ];
  return {
    title: `Replace node ${id}`,
    content: [
      h(
        'ol',
        {},
        h('li', {}, 'Select ', h('strong', {}, 'Invite nodes …'), ' on this page and copy the code.'),
        h('li', {}, 'On the new machine, run ', code('curfew join'), ' and enter the code.'),
        h('li', {}, 'Return to this dialog and select the new node.'),
        h('li', {}, `Stop node ${id} and move its data directory aside. Its ID cannot be reused.`),
      ),
      choice(`Replacement for node ${id}`, 'by', others.map(option)),
    ],
    button: 'Replace',
    danger: true,
    act: async (form) => void (await change('POST', `${PATH}/members/${id}/replace`, { by: Number(form.get('by')) })),
  };
}

export const takeBack = ({ id }) => ({
  title: 'Revoke this invitation?',
  content: ['No more nodes can join with invitation ', code(id), '. Nodes that already joined are not affected.'],
  button: 'Revoke',
  danger: true,
  act: async () => void (await change('DELETE', `${PATH}/invitations/${encodeURIComponent(id)}`)),
});

export const invite = () => ({
  title: 'Invite nodes',
  content: [
    field('Number of nodes', { name: 'uses', type: 'number', min: 1, max: 9, value: 1, required: true }),
    field('Valid for (minutes)', { name: 'minutes', type: 'number', min: 1, max: 1440, value: 10, required: true }),
  ],
  button: 'Create invitation',
  async act(form) {
    const seconds = Number(form.get('minutes')) * 60;
    const body = { uses: Number(form.get('uses')), expires_in_seconds: seconds };
    const { code: invitation, addresses } = await change('POST', `${PATH}/invitations`, body);
    const about = ['Run ', code('curfew join'), ' on the new machine and enter this code. It is shown only once.'];
    return secret(
      about,
      invitation,
      facts([
        ['Valid for', amount(seconds, 'seconds')],
        ['Cluster addresses', addresses.join(', ')],
      ]),
    );
  },
});
