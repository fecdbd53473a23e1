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

/**
 * Revokes one `session`, the sessions of a `user` (optionally `except` one), `tag`, or `provider`, or those created
 * `before` a time. The selection is limited to one `application`, or means `all` of them.
 */
export async function end(parameters) {
  const { session, user, tag, provider, except, before, application, all } = parameters;
  const selected = session
    ? { session_id: session }
    : {
        user_id: user,
        tag,
        provider,
        except_session_id: except,
        issued_before: before,
        application,
        all_applications: Boolean(all),
      };
  if (before && Number.isNaN(Date.parse(before)))
    throw new Failure(400, 'invalid_field', 'This link contains an invalid time.');
  const [counted, device] = await Promise.all([
    ask(PATH, { ...selected, dry_run: true }).catch((failure) =>
      failure.code === 'user_ambiguous' ? null : Promise.reject(failure),
    ),
    session && showDevice(session),
  ]);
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
export function endOlder({ user }) {
  const setNow = () => {
    const now = new Date();
    const local = new Date(now - now.getTimezoneOffset() * 60000);
    document.querySelector('#field-before').value = local.toISOString().slice(0, 19);
  };
  return {
    title: ['Revoke older sessions for ', named(user ?? 'all users')],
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
      const before = new Date(form.get('before')).toISOString();
      // The node rejects a time in the future. Checking now lets the operator correct it in this dialog.
      await ask(PATH, { user_id: user, issued_before: before, all_applications: Boolean(user), dry_run: true }).catch((failure) =>
        Promise.reject(Object.assign(failure, failure.status === 400 && { field: 'before' })),
      );
      document.querySelector('dialog')?.classList.remove('waits');
      goToDialog('end', { user, before });
    },
  };
}
