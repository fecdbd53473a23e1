// The details page for one session: `#/session/<session id>`.

import { href } from '../frame/address.js';
import { get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { deviceFacts, deviceName, members, moment, theftBadge } from './device.js';
import { h } from '../parts/dom.js';
import { ago, prose, sentence, when } from '../parts/format.js';
import { badge, dotted, facts, heading, named, opens, section, tagLinks, userLink } from '../parts/parts.js';
import { loadReceipt, receipt } from './receipt.js';

const STATES = { active: ['good', 'Active'], revoked: ['bad', 'Revoked'], expired: ['plain', 'Expired'] };

export const showDevice = async (id) => (await get(`/admin/v1/sessions/${encodeURIComponent(id)}`)).session;

export const session = {
  title: 'Session',
  followsFeed: () => true,
  async load({ id }) {
    const path = `/v1/sessions/${encodeURIComponent(id)}`;
    const [device, whole, explained] = await Promise.all([showDevice(id), get(path), get(`${path}/explain`)]);
    return { device, whole: whole.session, explained, kept: device.receipt && (await loadReceipt(device.receipt)) };
  },
  draw({ device, whole, explained, kept }) {
    const { session_id: id, user_id: user, status } = whole;
    const may = can('sessions:revoke');
    // The same user ID can be someone else in another application. Console sessions belong to no application.
    const others = { user, except: id, ...(!user?.startsWith('console:') && { application: device.application }) };
    // The search stores the node's explanation of the token or JWT here. Its status may differ from the session's.
    const credential = history.state?.credential;
    return [
      heading(
        named(deviceName(device)),
        dotted(['Session for ', userLink(user)], ...deviceFacts(device, { hasLink: true }), ago(whole.last_seen_at)),
        may && user !== null && opens('Revoke all other sessions …', 'end', others),
        may && status === 'active' && opens('Revoke this session …', 'end', { session: id }, { class: 'danger' }),
      ),
      credential &&
        credential.detail !== explained.detail &&
        explanation(credential, `The ${credential.kind === 'JWT' ? 'JWT' : 'session token'} when you searched: `),
      kept ? h('div', { class: 'card paper' }, receipt(kept)) : explanation(explained),
      section('Details', {}, h('div', { class: 'card row' }, details(whole, device))),
      values('Attributes', whole.attributes),
      values('Claims', whole.claims),
    ];
  },
};

const explanation = ({ detail, status }, before) =>
  h(
    'p',
    { class: 'card row' },
    badge(...(STATES[status] ?? ['plain', status])),
    ' ',
    before,
    prose(before ? detail : sentence(detail)),
  );

const values = (title, object) =>
  Object.keys(object).length > 0 && section(title, {}, h('div', { class: 'card row' }, facts(members(object))));

function details(whole, device) {
  const { actor, revoked, factors, status } = whole;
  return facts([
    ['Session ID', h('code', {}, whole.session_id)],
    ['Application', named(device.application)],
    whole.tags && ['Tags', tagLinks(whole.tags)],
    actor && [
      'Impersonated by',
      h('a', { href: href('sessions', actor.user_id) }, named(actor.user_id)),
      ': ',
      named(actor.reason),
    ],
    ['Created', moment(whole.started_at)],
    ['Last seen', moment(whole.last_seen_at)],
    status === 'active' && ['Expires', moment(whole.expires_at, when)],
    status === 'active' && ['Expires if idle', whole.idle_expires_at ? moment(whole.idle_expires_at, when) : 'No'],
    whole.ended_at && ['Ended', moment(whole.ended_at)],
    revoked && ['Revoked by', named(revoked.by), revoked.reason && [': ', named(revoked.reason), theftBadge(revoked.reason)]],
    factors.length > 0 && [
      'Logged in with',
      factors.map(({ method, at }) => h('div', {}, named(method), ', ', ago(at))),
    ],
    whole.rotation && ['Refresh token rotation', 'On'],
    ['Audience', named(whole.audience.join(', '))],
    ['Version', String(whole.version)],
  ]);
}
