// The Signing keys page, which groups the keys by state, and the dialogs that rotate and withdraw keys.

import { href } from '../frame/address.js';
import { Failure, change, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { h } from '../parts/dom.js';
import { ago, duration, interval, when } from '../parts/format.js';
import { badge, check, field, heading, opens, section, shortId, table } from '../parts/parts.js';
import { bar } from '../parts/plot.js';

const PATH = '/admin/v1/keys';

export const keys = {
  title: 'Signing keys',
  everyMs: () => 5000,
  load: () => Promise.all([get(PATH), get('/admin/v1/policy')]),
  draw([{ keys: all, next_rotation_at: turn }, { policy }]) {
    const inState = (...states) => all.filter(({ state }) => states.includes(state)).toReversed();
    const [[signer], [next], old, gone] = [
      inState('signing'),
      inState('next'),
      inState('verifying'),
      inState('retired', 'withdrawn'),
    ];
    const every = interval(policy.key_rotation_seconds);
    return [
      heading(
        'Signing keys',
        [
          'The cluster automatically rotates the signing key every ',
          h('a', { href: href('policy') }, every),
          '. Rotation does not log users out.',
        ],
        can('admin:keys') && opens('Rotate now …', 'rotate'),
      ),
      h(
        'div',
        { class: 'halves', 'data-key': 'keys' },
        signer &&
          card(
            signer,
            'Current key',
            ['Activated ', ago(signer.signs_from)],
            'All new JWTs are signed with this key.',
            turn && age(signer, turn),
          ),
        next &&
          card(
            next,
            'Next key',
            turn ? ['Activates ', when(turn)] : 'Activates when you rotate',
            'This key is already published so that services can fetch it before it is used.',
          ),
      ),
      old.length > 0 &&
        section(
          'Previous keys',
          { about: 'These keys no longer sign JWTs, but the JWTs that they signed are still valid.' },
          table(
            'Previous keys',
            ['Key', 'Algorithm', 'Stopped signing', 'Retires', 'Actions'],
            old.map((key) => [
              key.kid,
              shortId(key.kid),
              key.alg,
              ago(key.signed_until),
              when(key.retires_at),
              withdraws(key),
            ]),
          ),
        ),
      gone.length > 0 &&
        section(
          'Retired and withdrawn keys',
          { about: 'Nodes and verifiers reject JWTs signed with these keys.' },
          table(
            'Retired and withdrawn keys',
            ['Key', 'Algorithm', 'State', 'Created'],
            gone.map((key) => [
              key.kid,
              shortId(key.kid),
              key.alg,
              badge('plain', key.state === 'withdrawn' ? 'Withdrawn' : 'Retired'),
              ago(key.created_at),
            ]),
          ),
        ),
    ];
  },
};

const withdraws = ({ kid }) =>
  can('admin:keys') &&
  opens('Withdraw …', 'withdraw', { kid }, { class: 'small danger', 'aria-label': `Withdraw ${kid}` });

const card = (key, purpose, figure, about, more) =>
  h(
    'div',
    { class: 'card tile signer', 'data-key': key.kid },
    h('h2', {}, purpose),
    h('div', { class: 'figure' }, figure),
    h('p', { class: 'quiet' }, about),
    more,
    h('div', { class: 'foot' }, badge('plain', key.alg), shortId(key.kid), withdraws(key)),
  );

/** A bar that shows how much of the rotation interval has elapsed. */
function age({ signs_from: from }, turn) {
  return bar(Math.max(0.001, Date.now() - Date.parse(from)) / Math.max(1, Date.parse(turn) - Date.parse(from)));
}

export async function rotateKey() {
  const next = (await get(PATH)).keys.find(({ state }) => state === 'next');
  const isYoung = next && Date.parse(next.signs_from) > Date.now();
  return {
    title: 'Rotate the signing key now?',
    content: [
      h('p', {}, 'The next key will sign all new JWTs. Existing JWTs remain valid, and no one is logged out.'),
      isYoung &&
        check(
          'Rotate even though the next key is new',
          { name: 'force', required: true },
          `It has been published for ${duration(Math.max(1, (Date.now() - Date.parse(next.created_at)) / 1000))}. ` +
            'A service without a Curfew verifier may not have fetched it yet, and will reject new JWTs until it does.',
        ),
    ],
    button: 'Rotate',
    danger: true,
    act: async (form) => void (await change('POST', `${PATH}/rotate`, { force: form.has('force') })),
  };
}

export async function withdrawKey({ kid }) {
  const key = (await get(PATH)).keys.find((one) => one.kid === kid);
  if (!key) throw new Failure(404, 'unknown_key', 'Signing key not found.');
  return {
    title: 'Withdraw this key?',
    content: [
      h('p', {}, shortId(kid)),
      h(
        'p',
        {},
        'Withdraw a key if it has leaked. Nodes and verifiers will immediately reject every JWT that it signed. ' +
          'Sessions remain active, and clients can exchange their session tokens for new JWTs.',
      ),
      field('Reason (optional)', { name: 'reason', maxlength: 255 }),
    ],
    button: 'Withdraw',
    danger: true,
    async act(form) {
      const reason = form.get('reason').trim() || undefined;
      await change('POST', `${PATH}/${encodeURIComponent(kid)}/withdraw`, { reason });
    },
  };
}
