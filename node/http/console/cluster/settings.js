// The settings of the policy in plain words, by purpose. The node sends their units and bounds.
//
// Each has a `label`, says `about` what it is, and which `effect` a change has on whom. `none` names the absent value,
// `options` the values to choose from. A setting that is missing here stands under "Other", with the node's own help.

const NEW_ONLY = 'Applies to new sessions. Existing sessions keep their end.';
const AT_ONCE = 'Applies at once, on all nodes.';

const GROUPS = [
  [
    'How long users stay logged in',
    {
      session_ttl_seconds: {
        label: 'Lifetime of a session',
        about: 'After this time, the user logs in again, unless the application asks for another.',
        effect: NEW_ONLY,
      },
      session_ttl_max_seconds: {
        label: 'Longest lifetime',
        about: 'No application can ask for more.',
        effect: 'Applies to new sessions, and to an existing one when its application extends it.',
      },
      idle_timeout_seconds: {
        label: 'Idle time-out',
        about: 'A session ends when it was not used for so long.',
        none: 'None',
        effect: 'Applies to new sessions. Existing sessions keep their time-out, or none.',
      },
      idle_timeout_max_seconds: {
        label: 'Longest idle time-out',
        about: 'No application can ask for more, or for none.',
        none: 'No limit',
        effect: 'Applies to new sessions, and to an existing one when its application extends it.',
      },
      visitor_ttl_seconds: {
        label: 'Lifetime for visitors',
        about: 'For the session of a visitor who has not logged in.',
        effect: NEW_ONLY,
      },
    },
  ],
  [
    'How soon a logout holds',
    {
      max_staleness_ms: {
        label: 'Longest delay during a fault',
        about: 'After this time, every node and every verifier refuses an ended session, also if nodes or the network fail.',
        effect:
          'Applies to all nodes and verifiers. With less, they refuse good sessions sooner when the network is slow.',
      },
      jwt_ttl_seconds: {
        label: 'Lifetime of a JWT',
        about: 'A service without a Curfew verifier accepts an ended session for so long.',
        effect: 'The next JWT of each session has the new lifetime. With less, applications ask for JWTs more often.',
      },
      refresh_by_expired_jwt: {
        label: 'Exchange of an expired JWT',
        about: 'Whether an application gets a new JWT for one that has expired.',
        options: [
          ['off', 'Never'],
          ['within', 'Within the idle time-out'],
          ['on', 'While the session is active'],
        ],
        effect: 'Applies at once to all JWTs. While the exchange is allowed, a JWT in a log file is a credential.',
      },
      leeway_seconds: {
        label: 'Allowed clock difference',
        about: 'How far the clocks of nodes and services may differ.',
        effect: 'Applies at once. A service whose clock differs by more refuses good JWTs.',
      },
    },
  ],
  [
    'Devices and factors',
    {
      sessions_per_user_max: {
        label: 'Devices of one user',
        about: 'The most active sessions that a user may have.',
        none: 'No limit',
        effect: "No session ends now. The limit applies at each user's next login.",
      },
      sessions_per_user_mode: {
        label: 'At that limit',
        about: 'What happens when the user logs in on one more device.',
        options: [
          ['evict_oldest', 'End the oldest session'],
          ['refuse', 'Refuse the login'],
        ],
        effect: 'Applies to the next login of each user.',
      },
      rotate_on_reauthentication: {
        label: 'New token after a new factor',
        about: 'A stolen session token then does not gain the new factor.',
        options: [
          [true, 'Yes'],
          [false, 'No'],
        ],
        effect: 'Applies when a user next adds a factor to a session.',
      },
      acr: {
        label: 'Assurance levels',
        about: 'The combinations of factors that reach aal2 and aal3, as JSON.',
        effect: 'Applies at once. Users whose factors fall short have to log in again for pages that need the level.',
      },
    },
  ],
  [
    'Signing of JWTs',
    {
      key_rotation_seconds: {
        label: 'Change the key every',
        about: 'How long a key signs before the next one takes over.',
        effect: 'Applies to the key that signs now. No user is logged out.',
      },
      key_lead_seconds: {
        label: 'Publish the next key ahead by',
        about: 'Services must fetch the keys at least this often.',
        effect: 'Applies to the present next key. Services that fetch the keys less often refuse new JWTs.',
      },
      jwt_alg: {
        label: 'Algorithm',
        about: 'For new signing keys.',
        options: [
          ['ES256', 'ES256'],
          ['RS256', 'RS256'],
          ['EdDSA', 'EdDSA'],
        ],
        effect: 'Applies from the next rotations. Every service must accept the new algorithm before that.',
      },
      jwt_typ: {
        label: 'Type in the header',
        about: 'Some libraries accept only JWT.',
        options: [
          ['at+jwt', 'at+jwt'],
          ['JWT', 'JWT'],
        ],
        effect: 'Applies to new JWTs.',
      },
      issuer: {
        label: 'Issuer',
        about: 'The claim iss of each JWT.',
        effect: 'Services that expect only the old issuer refuse all new JWTs. Let them accept both first.',
      },
    },
  ],
  [
    'Storage',
    {
      sessions_max: {
        label: 'Most sessions',
        about: 'Active and ended ones together. Each needs memory on every node.',
        effect: 'No session ends. Above the limit, no user can log in until there is room.',
      },
      visitors_max: {
        label: 'Most sessions of visitors',
        about: 'A further one replaces an old one.',
        effect: 'Sessions of visitors above the limit end as new ones start.',
      },
      session_data_max_bytes: {
        label: 'Data of one session',
        about: 'What an application may store beside a session.',
        effect: 'Sessions keep their data. The nodes refuse to store more.',
      },
      data_total_max_bytes: {
        label: 'Data of all sessions',
        about: 'At this size, sessions of visitors end to make room.',
        effect: 'No data is deleted before an application stores more.',
      },
      tombstone_retention_seconds: {
        label: 'Keep ended sessions for',
        about: 'So long, the console shows a session and why it has ended.',
        effect: 'Applies to sessions that have ended already, too.',
      },
      idempotency_retention_seconds: {
        label: 'Remember writes for',
        about: 'So long, a retry with the same Idempotency-Key is done only once.',
        effect: AT_ONCE,
      },
      audit_entries_max: {
        label: 'Entries of the audit log',
        about: 'The cluster keeps the newest ones.',
        effect: 'The cluster deletes older entries above the limit within seconds, for good.',
      },
      audit_retention_seconds: {
        label: 'Keep entries of the audit log for',
        about: 'Entries have user ids and IP addresses.',
        none: 'No limit',
        effect: 'The cluster deletes older entries within seconds, for good.',
      },
    },
  ],
];

/** The groups with these settings of the node. Each setting has the members of both sources. */
export function grouped(known) {
  const isDescribed = ({ name }) => GROUPS.some(([, settings]) => name in settings);
  const others = known
    .filter((one) => !isDescribed(one))
    .map((one) => ({ ...one, label: one.name, about: one.help, effect: AT_ONCE, none: 'None' }));
  const described = GROUPS.map(([title, settings]) => [
    title,
    Object.entries(settings).flatMap(([name, words]) =>
      known.filter((one) => one.name === name).map((one) => ({ ...one, ...words })),
    ),
  ]);
  return [...described, ['Other', others]].filter(([, settings]) => settings.length > 0);
}
