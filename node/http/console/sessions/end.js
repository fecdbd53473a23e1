// The dialogs that revoke sessions. They show a count, ask for confirmation, and then display the receipt.

import { goToDialog } from '../frame/address.js';
import { Failure, ask, change } from '../requests/api.js';
import { caller } from '../requests/caller.js';
import { showDevice } from './details.js';
import { deviceFacts, deviceIcon, deviceName, line } from './device.js';
import { h } from '../parts/dom.js';
import { ZONE, ago, exactly } from '../parts/format.js';
import { field, named, opens, sessionCount } from '../parts/parts.js';
import { byApplication, narrowing, receipt } from './receipt.js';
import { renameDialog } from '../frame/router.js';
import { storedSessions } from './stored.js';

const PATH = '/v1/sessions/revoke';

/** The field of the request for each parameter of a dialog. */
const FIELDS = new Map([
  ['session', 'session_id'],
  ['user', 'user_id'],
  ['tag', 'tag'],
  ['provider', 'provider'],
  ['except', 'except_session_id'],
  ['before', 'issued_before'],
  ['application', 'application'],
]);

/** Converts every parameter, because the selector would match more sessions without one of them. */
function selector(parameters) {
  const convert = ([name, value]) => {
    if (name === 'all' && value === 'yes') return ['all_applications', true];
    if (!FIELDS.has(name)) throw new Failure(400, 'invalid_field', 'This link contains an invalid parameter.');
    return [FIELDS.get(name), value];
  };
  const criteria = Object.entries(parameters).filter(([name]) => name !== 'name');
  return Object.fromEntries(criteria.map(convert));
}

/** Counts the selected sessions. Returns `null` if the operator must first choose an application. */
const count = (selected) =>
  ask(PATH, { ...selected, dry_run: true }).catch((failure) =>
    failure.code === 'user_ambiguous' ? null : Promise.reject(failure),
  );

/**
 * Revokes one `session`, the sessions of a `user` (optionally `except` one), `tag`, or `provider`, or those created
 * `before` a time. The selection is limited to one `application`, or means `all` of them.
 */
export async function end(parameters) {
  const { session, user, tag, provider, except, before, application, all } = parameters;
  const selected = selector(parameters);
  if (before && Number.isNaN(Date.parse(before)))
    throw new Failure(400, 'invalid_field', 'This link contains an invalid time.');
  const [counted, device] = await Promise.all([count(selected), session && showDevice(session)]);
  if (!counted) return chooseApplication(parameters, selected);
  const { revoked: total, applications, stored_sessions: unseen } = counted;
  const subject = {
    device,
    user_id: device ? device.user_id : (user ?? null),
    scope: device ? 'session' : user ? 'user' : tag ? 'tag' : provider ? 'provider' : 'all',
    tag,
    provider,
  };
  const title = [
    'Revoke ',
    device
      ? ['the session for ', named(device.user_id ?? 'an anonymous visitor'), ' on ', named(deviceName(device))]
      : [
          except ? 'all other sessions' : before ? 'older sessions' : 'all sessions',
          (user || subject.scope === 'all') && [' for ', named(user ?? 'all users')],
          narrowing(tag, provider),
          application && [' in ', named(application)],
          all && ' in all applications',
        ],
    '?',
  ];
  // During a reindex, the revocation also applies to sessions that are identified later.
  if (total === 0 && !unseen?.some((report) => report.reading_again)) {
    const doubt = unseen && [
      h('p', {}, 'No sessions were found for this user, but Curfew may not have identified all of them.'),
      storedSessions(unseen),
    ];
    return { title, content: doubt ?? 'There are no active sessions to revoke.' };
  }
  return {
    title,
    content: [
      device &&
        h(
          'div',
          { class: 'card row' },
          line(deviceIcon(device), named(deviceName(device)), [...deviceFacts(device), ago(device.last_seen_at)]),
        ),
      h(
        'p',
        {},
        'This will revoke ',
        h('strong', {}, sessionCount(total)),
        before && [' created before ', exactly(before)],
        '. ',
        effect(subject.scope),
      ),
      byApplication({ revoked: total, applications }),
      storedSessions(unseen),
      field(
        'Reason (optional)',
        { name: 'reason', maxlength: 255 },
        'Appears in the receipt and the audit log, and is sent to verifiers.',
      ),
    ],
    button: `Revoke ${sessionCount(total)}`,
    danger: true,
    typed: subject.user_id === null && !device && total,
    async act(form, draw) {
      const ended = await revoke(selected, subject, form.get('reason').trim() || undefined, draw);
      if (ended.isKept) renameDialog(parameters, 'receipt', { position: ended.position });
      return receipt(ended);
    },
  };
}

/** Asks what is meant, if the user ID or tag has sessions in applications that don't share their users. */
async function chooseApplication(parameters, selected) {
  const { revoked, applications } = await ask(PATH, { ...selected, all_applications: true, dry_run: true });
  const option = (label, sessions, choice) =>
    h('li', {}, line(null, label, [sessionCount(sessions)], opens(['Revoke in ', label, ' …'], 'end', { ...parameters, ...choice })));
  return {
    title: ['Which ', named(parameters.user ?? parameters.tag ?? parameters.provider), ' do you mean?'],
    content: [
      h(
        'p',
        {},
        parameters.user
          ? "This user ID has sessions in applications that don't share their users, so it may be several people."
          : "These sessions are in applications that don't share their users, so they may be unrelated.",
      ),
      h(
        'ul',
        { class: 'card list' },
        Object.entries(applications).map(([name, sessions]) => option(name, sessions, { application: name })),
        option('all applications', revoked, { all: 'yes' }),
      ),
    ],
  };
}

const effect = (scope) =>
  ({
    session: 'The user must log in again on this device. Their other devices stay logged in.',
    user: 'The user must log in again on these devices.',
    tag: 'These users can log in again unless your application prevents it, so suspend them there first.',
    provider: 'These users must log in again.',
    all: 'These users must log in again. Earlier console sessions are also revoked, which may include yours.',
  })[scope];

/** Revokes the sessions and draws the receipt as reports arrive. Returns the data for the final receipt. */
async function revoke(selected, subject, reason, draw) {
  const about = { ...subject, reason, by: caller.key_name, at: new Date().toISOString() };
  let nodes = [];
  const progress = (report) => {
    nodes = report.nodes;
    draw(receipt({ ...about, ...report, isRunning: true }));
  };
  const ended = await change('POST', PATH, { ...selected, reason, confirm: 'everywhere' }, {}, progress)
    // A node limits how many confirmations it waits for at once. If it is at that limit, revoke without confirming.
    .catch((failure) =>
      failure.code === 'overloaded' ? change('POST', PATH, { ...selected, reason }) : Promise.reject(failure),
    );
  return { ...about, nodes, ...ended, isKept: Boolean(ended.receipt) };
}

/** Asks for a time, and then offers to revoke the older sessions of `user` or of all users. */
export function endOlder(parameters) {
  const setNow = () => {
    const now = new Date();
    const local = new Date(now - now.getTimezoneOffset() * 60000);
    document.querySelector('#field-before').value = local.toISOString().slice(0, 19);
  };
  return {
    title: ['Revoke older sessions for ', named(parameters.user ?? 'all users')],
    content: [
      field(
        'Created before',
        { name: 'before', type: 'datetime-local', step: 1, required: true, max: '9999-12-30T00:00' },
        `In your browser's time zone (${ZONE}). Sessions created at or after this time remain active.`,
      ),
      h('button', { type: 'button', class: 'small', onclick: setNow }, 'Now'),
    ],
    button: 'Count sessions',
    async act(form) {
      const older = { ...parameters, name: 'end', before: new Date(form.get('before')).toISOString() };
      // The node rejects a time in the future. Checking now lets the operator correct it in this dialog.
      await count(selector(older)).catch((failure) =>
        Promise.reject(Object.assign(failure, failure.status === 400 && { field: 'before' })),
      );
      document.querySelector('dialog')?.classList.remove('waits');
      goToDialog('end', older);
    },
  };
}
