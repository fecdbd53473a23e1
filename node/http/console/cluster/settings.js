// Descriptions of the policy settings, grouped by purpose. The node supplies their units, bounds, and effects.
//
// Each setting has a `label` and a description (`about`). `none` is the label for an unset value, and `options` lists
// the allowed values. A setting that is missing here appears under "Other", with the help text from the node.

const GROUPS = [
  [
    'Session lifetimes',
    {
      session_ttl_seconds: {
        label: 'Default session lifetime',
        about: 'How long a user stays logged in, unless the application requests a different lifetime.',
      },
      session_ttl_max_seconds: {
        label: 'Maximum session lifetime',
        about: 'Applications cannot request a longer lifetime.',
      },
      session_max_age_seconds: {
        label: 'Maximum session age',
        about: 'Users must authenticate again after this long, even if the application keeps extending the session.',
        none: 'No limit',
      },
      idle_timeout_seconds: {
        label: 'Idle timeout',
        about: 'A session expires if it is not used for this long.',
        none: 'None',
      },
      idle_timeout_max_seconds: {
        label: 'Maximum idle timeout',
        about: 'Applications cannot request a longer idle timeout or disable it.',
        none: 'No limit',
      },
      visitor_ttl_seconds: {
        label: 'Anonymous session lifetime',
        about: 'Applies to the sessions of visitors who have not logged in.',
      },
    },
  ],
  [
    'How quickly revocations take effect',
    {
      max_staleness_ms: {
        label: 'Maximum staleness',
        about: 'All nodes and verifiers reject a revoked session within this time, even if nodes or the network fail.',
      },
      jwt_ttl_seconds: {
        label: 'JWT lifetime',
        about: 'A service without a Curfew verifier accepts a revoked session for up to this long.',
      },
      refresh_by_expired_jwt: {
        label: 'Refresh with an expired JWT',
        about: 'Whether an application can exchange an expired JWT for a new one.',
        options: [
          ['off', 'Never'],
          ['within', 'Within the idle timeout'],
          ['on', 'While the session is active'],
        ],
      },
      leeway_seconds: {
        label: 'Allowed clock skew',
        about: 'How far the clocks of nodes and services may differ.',
      },
    },
  ],
  [
    'Devices and factors',
    {
      sessions_per_user_max: {
        label: 'Maximum sessions per user',
        about: 'How many active sessions a user can have at a time.',
        none: 'No limit',
      },
      sessions_per_user_mode: {
        label: 'When a user reaches the limit',
        about: 'What happens when the user logs in on one more device.',
        options: [
          ['evict_oldest', 'Revoke the oldest session'],
          ['refuse', 'Reject the login'],
        ],
      },
      rotate_on_reauthentication: {
        label: 'Rotate the token when a factor is added',
        about: 'Prevents a stolen session token from gaining the new factor.',
        options: [
          [true, 'Yes'],
          [false, 'No'],
        ],
      },
      acr: {
        label: 'Assurance levels',
        about: 'The combinations of factors that reach aal2 and aal3, as JSON.',
      },
    },
  ],
  [
    'JWT signing',
    {
      key_rotation_seconds: {
        label: 'Key rotation interval',
        about: 'How long a signing key is used before the next one replaces it.',
      },
      key_lead_seconds: {
        label: 'Key lead time',
        about: 'How long a key is published before it is used. Services must fetch the keys at least this often.',
      },
      jwt_alg: {
        label: 'Algorithm',
        about: 'The algorithm for new signing keys.',
        options: [
          ['ES256', 'ES256'],
          ['RS256', 'RS256'],
          ['EdDSA', 'EdDSA'],
        ],
      },
      jwt_typ: {
        label: 'JWT type',
        about: 'The typ header. Some libraries accept only the value JWT.',
        options: [
          ['at+jwt', 'at+jwt'],
          ['JWT', 'JWT'],
        ],
      },
      issuer: {
        label: 'Issuer',
        about: 'The iss claim of every JWT.',
      },
    },
  ],
  [
    'Storage',
    {
      sessions_max: {
        label: 'Maximum sessions',
        about: 'Includes both active and ended sessions. Each one uses memory on every node.',
      },
      visitors_max: {
        label: 'Maximum anonymous sessions',
        about: 'At this limit, each new anonymous session evicts an old one.',
      },
      session_data_max_bytes: {
        label: 'Maximum data per session',
        about: 'How much data an application can attach to a session.',
      },
      data_total_max_bytes: {
        label: 'Maximum total session data',
        about: 'At this limit, anonymous sessions are evicted to free up space.',
      },
      tombstone_retention_seconds: {
        label: 'Retention of ended sessions',
        about: 'How long the console can show an ended session and the reason it ended.',
      },
      idempotency_retention_seconds: {
        label: 'Idempotency key retention',
        about: 'During this time, a write that is retried with the same Idempotency-Key is applied only once.',
      },
      audit_entries_max: {
        label: 'Maximum audit log entries',
        about: 'The cluster keeps the most recent entries.',
      },
      audit_retention_seconds: {
        label: 'Audit log retention',
        about: 'Entries contain user IDs and IP addresses.',
        none: 'No limit',
      },
    },
  ],
  [
    'Members',
    {
      voters: {
        label: 'Intended voters',
        about: 'Additional nodes wait as spares.',
        none: 'Every new node votes',
      },
      replace_after_seconds: {
        label: 'Wait before replacing a voter',
        about: 'How long a voter must be unreachable before a new node takes its place.',
      },
    },
  ],
];

/** Groups the settings that the node reports, merging the node's fields with the descriptions above. */
export function grouped(known) {
  const isDescribed = ({ name }) => GROUPS.some(([, settings]) => name in settings);
  const others = known
    .filter((one) => !isDescribed(one))
    .map((one) => ({ ...one, label: one.name, about: one.help, none: 'None' }));
  const described = GROUPS.map(([title, settings]) => [
    title,
    Object.entries(settings).flatMap(([name, words]) =>
      known.filter((one) => one.name === name).map((one) => ({ ...one, ...words })),
    ),
  ]);
  return [...described, ['Other', others]].filter(([, settings]) => settings.length > 0);
}
