// The keys that sign JWTs, by what each is for.

import { href } from '../frame/address.js';
import { Failure, change, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { h } from '../parts/dom.js';
import { ago, amount, duration, when } from '../parts/format.js';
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
    const every = amount(policy.key_rotation_seconds, 'seconds');
    return [
      heading(
        'Signing keys',
        [
          'The cluster changes the key every ',
          h('a', { href: href('policy') }, every),
          ' by itself. That logs out no user.',
        ],
        can('admin:keys') && opens('Rotate now …', 'rotate'),
      ),
      h(
        'div',
        { class: 'halves', 'data-key': 'keys' },
        signer &&
          card(
            signer,
            'Signs now',
            ['Took over ', ago(signer.signs_from)],
            'Every new JWT has the signature of this key.',
            turn && age(signer, turn),
          ),
        next &&
          card(
            next,
            'Signs next',
            turn ? ['Takes over ', when(turn)] : 'Takes over when you rotate',
            'Services can fetch this key already, so none is surprised by it.',
          ),
      ),
      old.length > 0 &&
        section(
          'Only verify',
          { about: 'These keys sign no more. Their JWTs are still good.' },
          table(
            'Keys that only verify',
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
          'Out of use',
          { about: 'Nodes and verifiers refuse the JWTs of these keys.' },
          table(
            'Keys out of use',
            ['Key', 'Algorithm', 'State', 'Made'],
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

/** How much of its time the signing key has used. */
function age({ signs_from: from }, turn) {
  return bar(Math.max(0.001, Date.now() - Date.parse(from)) / Math.max(1, Date.parse(turn) - Date.parse(from)));
}

export async function rotateKey() {
  const next = (await get(PATH)).keys.find(({ state }) => state === 'next');
  const isYoung = next && Date.parse(next.signs_from) > Date.now();
  return {
    title: 'Let the next key sign now?',
    content: [
      h('p', {}, 'New JWTs get the signature of the next key. Valid JWTs stay valid, and no user is logged out.'),
      isYoung &&
        check(
          'Rotate although the next key is new',
          { name: 'force', required: true },
          `It has been public for ${duration(Math.max(1, (Date.now() - Date.parse(next.created_at)) / 1000))}. ` +
            'A service without a Curfew verifier may not have fetched it yet, and refuses new JWTs until it does.',
        ),
    ],
    button: 'Rotate',
    danger: true,
    act: async (form) => void (await change('POST', `${PATH}/rotate`, { force: form.has('force') })),
  };
}

export async function withdrawKey({ kid }) {
  const key = (await get(PATH)).keys.find((one) => one.kid === kid);
  if (!key) throw new Failure(404, 'unknown_key', 'The cluster has no such signing key.');
  return {
    title: 'Withdraw this key?',
    content: [
      h('p', {}, shortId(kid)),
      h(
        'p',
        {},
        'Do this if the key has leaked. Nodes and verifiers refuse all of its JWTs at once. ' +
          'The sessions stay: each client gets a new JWT for its session token.',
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
