//! Limits on the state and on individual log entries, and size accounting for sessions. Unless
//! noted otherwise, a command that would exceed a limit is rejected.

use super::{Resource, State};
use curfew_model::command::COMMAND_ID_TTL_MS;
use curfew_model::domain::{ID_TOKEN_AGE_MAX_MS, PROVIDER_LEEWAY_MS};

/// The maximum number of factors per session. At the limit, a new factor replaces the oldest one
/// with the same method, or is rejected if there is none.
pub const FACTORS_MAX: usize = 16;
/// The maximum number of last-seen times per log entry. Nodes never exceed it, and `apply` ignores
/// any excess.
pub(crate) const TOUCHES_MAX: usize = 10_000;
/// The maximum number of sessions that one login may evict. Later logins evict the rest.
pub const EVICTIONS_MAX: usize = 100;
/// Active sessions are counted exactly up to this number. Larger counts include expired sessions
/// that are not yet marked as ended.
pub(crate) const EXACT_COUNT_MAX: u64 = 1_000;
/// A user's active sessions are counted exactly up to this number. The policy's per-user limit
/// cannot be higher, so it is always enforced exactly.
pub(crate) const USER_EXACT_COUNT_MAX: u64 = 10_000;
/// The maximum number of retained revocations. New ones are rejected at the limit, because deleting
/// a revocation early would be unsafe.
pub(crate) const REVOCATIONS_MAX: usize = 2_000_000;
/// The limit for the responses to a leak: revoking an application, all sessions, or a signing key.
pub(crate) const EMERGENCY_REVOCATIONS_MAX: usize = REVOCATIONS_MAX + 10_000;
/// The free capacity that a list of revocations requires for each session after the first.
/// A mass deletion therefore stops before it can block ordinary logouts.
pub(crate) const REVOCATION_HEADROOM_PER_SESSION: usize = 1_000;
/// The number of replaced tokens that can still revoke a session.
pub(crate) const REPLACED_TOKENS_MAX: usize = 16;
pub(crate) const RETIRED_NODES_MAX: usize = 10_000;
/// The maximum number of logouts whose browser IDs are retired. At this limit, each new logout
/// releases the IDs of the oldest one.
pub(crate) const RETIRED_BROWSERS_MAX: usize = 20_000;
/// How many earlier submissions of a repeated login stay active. Older ones are replaced.
pub(crate) const REPEATED_LOGINS_MAX: usize = 8;
/// The maximum number of idempotent writes, unless `sessions_max` is higher. Beyond this number,
/// writes are retained only for [`IDEMPOTENCY_RETENTION_MIN_MS`].
pub(crate) const IDEMPOTENT_WRITES_MAX: usize = if cfg!(test) { 20 } else { 2_000_000 };
/// Logouts may exceed the limit on idempotent writes by this much.
pub(crate) const IDEMPOTENCY_RESERVE_PERCENT: u64 = 5;
/// The number of console sessions, including ended ones, that may exceed the capacity limits.
pub(crate) const CONSOLE_SESSIONS_RESERVED: u64 = 1_000;
/// The number of locks per application up to which a lock on a new key may exceed those limits.
pub(crate) const LOCKS_RESERVED: u64 = 1_000;
/// Idempotent writes are retained for at least this long, regardless of policy and load.
pub const IDEMPOTENCY_RETENTION_MIN_MS: u64 = 600_000;
/// The assumed maximum delay between timestamping an entry and committing it.
pub const STAMP_AGE_MAX_MS: u64 = 15_000;
/// Tombstones are retained for at least this long, even if the state is full.
pub const TOMBSTONE_RETENTION_MIN_MS: u64 = 60_000;
/// The minimum retention for a stored session's tombstone. The tombstone must outlast slow
/// requests, because it stops them from saving their old copy of the session after a logout.
pub(crate) const STORED_TOMBSTONE_RETENTION_MIN_MS: u64 = 3_600_000;
/// The assumed maximum time between a request's read of a session and its save.
pub const REQUEST_DURATION_MAX_MS: u64 = 300_000;
pub(crate) const APPLICATIONS_MAX: usize = 1_000;
pub(crate) const PROVIDERS_MAX: usize = 1_000;
/// How long an identity provider's logout is retained, to block earlier logins that arrive late.
pub(crate) const PROVIDER_LOGOUT_RETENTION_MS: u64 = ID_TOKEN_AGE_MAX_MS + 2 * PROVIDER_LEEWAY_MS;
/// The maximum number of retained provider logouts. At the limit, a new one replaces the oldest.
pub(crate) const PROVIDER_LOGOUTS_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// The maximum number of retained operations. At the limit, a new one replaces the oldest finished
/// one.
pub(crate) const OPERATIONS_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// The same limit while the state uses more memory than it may.
pub(crate) const OPERATIONS_WITHOUT_MEMORY_MAX: usize = 10_000;
/// The maximum number of unfinished operations. It doesn't apply to the revocation of a user.
pub(crate) const UNFINISHED_OPERATIONS_MAX: usize = if cfg!(test) { 4 } else { 1_000 };
pub(crate) const WEBHOOKS_MAX: usize = 16;
/// How long a webhook's previous secret remains in use after a rotation.
pub(crate) const WEBHOOK_OVERLAP_MS: u64 = 24 * 3_600_000;
/// How long an undelivered message is retained: a long weekend, plus a day to fix the receiver.
pub(crate) const OUTBOX_RETENTION_MS: u64 = 4 * 24 * 3_600_000;
/// The maximum number of revoked sessions and users in the outbox. At the limit, new ones replace
/// the oldest, so that an unresponsive receiver never blocks a revocation.
pub(crate) const OUTBOX_SIZE_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// How long an import stays open after its last run.
pub const IMPORT_IDLE_TIMEOUT_MS: u64 = 7 * 24 * 3_600_000;
/// The maximum number of logouts recorded for imports and reindexing. Reaching it closes all
/// imports, which must then be restarted explicitly.
pub(crate) const EXCLUSIONS_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// The maximum number of keys per login. A new key then ends the oldest.
pub(crate) const LOGIN_KEYS_MAX: usize = if cfg!(test) { 4 } else { 100 };
/// The maximum number of fields that a login remembers although no key holds them.
pub(crate) const RELEASED_FIELDS_MAX: usize = if cfg!(test) { 4 } else { 64 };
/// The maximum number of values that the API may replace in one login. Further changes fail.
pub(crate) const CORRECTIONS_MAX: usize = if cfg!(test) { 20 } else { 2_000 };
/// The maximum number of tombstones retained per session key.
pub(crate) const TOMBSTONES_PER_KEY_MAX: usize = 8;
/// The maximum age of a write to a key when it is applied. Clients time out after two seconds, so
/// an older write could overwrite data that the client has sent since.
pub const PUT_AGE_MAX_MS: u64 = 1_500;
/// The number of write IDs stored with a session's data to detect retries.
pub(crate) const RECENT_WRITE_IDS_MAX: usize = 4;
/// How many anonymous sessions one write may evict to stay within the data limit.
pub(crate) const ANONYMOUS_EVICTIONS_PER_ENTRY: usize = 64;
/// The maximum number of anonymous sessions evicted for one write. At this limit, the write is
/// accepted even if too little space was freed.
pub(crate) const ANONYMOUS_EVICTIONS_MAX: usize = 1_000;
/// The maximum number of anonymous sessions evicted to admit a new one. Evicting more than one lets
/// the total shrink after the limit is lowered.
pub(crate) const ANONYMOUS_EVICTIONS_PER_START: usize = 2;
/// The maximum number of signing keys that are neither retired nor withdrawn. This can block a
/// rotation, but never a withdrawal.
pub(crate) const KEYS_IN_USE_MAX: usize = 64;
/// The number of retired or withdrawn keys to retain, so that their JWTs are rejected with the
/// correct reason.
pub const INACTIVE_KEYS_MAX: usize = 32;
pub(crate) const API_KEYS_MAX: usize = 10_000;
/// The number of secrets that the state remembers. None is ever forgotten, so at the limit, callers
/// can no longer supply new ones. Generated secrets are remembered only below half of the limit.
pub(crate) const USED_SECRETS_MAX: usize = 200_000;

/// The maximum number of owners that declarations can name.
pub(crate) const OWNERS_MAX: usize = 1_000;
/// The maximum time that an API key's previous secret stays valid after a rotation.
pub const API_KEY_OVERLAP_MAX_MS: u64 = 30 * 24 * 3_600_000;
/// The minimum interval between updates to an API key's last-used time.
pub const API_KEY_USAGE_INTERVAL_MS: u64 = 60_000;
/// The maximum number of API key uses per entry. Any more are ignored.
pub const API_KEY_USAGE_BATCH_MAX: usize = API_KEYS_MAX;
pub const EXPIRED_API_KEY_RETENTION_MS: u64 = 30 * 24 * 3_600_000;

/// The number of previous issuers whose JWTs are still accepted.
pub(crate) const PREVIOUS_ISSUERS_MAX: usize = 8;
/// The maximum number of active impersonation sessions. A bulk revocation must check them all.
pub(crate) const IMPERSONATION_SESSIONS_MAX: usize = if cfg!(test) { 8 } else { 1_000 };
/// The maximum number of invitations, open or closed.
pub(crate) const INVITATIONS_MAX: usize = 256;
pub const INVITATION_TTL_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// The maximum number of nodes that may use one invitation.
pub const INVITATION_USES_MAX: u64 = 32;
pub const EXPIRED_INVITATION_RETENTION_MS: u64 = 24 * 3_600_000;

/// The maximum number of API keys whose verifiers may accept JWTs while stale.
pub const STALE_ACCEPTANCE_KEYS_MAX: usize = 4_096;
/// The maximum time that a stale verifier may keep accepting JWTs.
pub const STALE_ACCEPTANCE_MAX_SECONDS: u64 = 86_400;

/// The largest audit log size that a policy may configure.
pub const AUDIT_ENTRIES_MAX: u64 = 1_000_000;
/// The default audit log size. The oldest entries are deleted first.
pub(crate) const AUDIT_ENTRIES_DEFAULT: u64 = 100_000;
/// The maximum number of audit records per command. Nodes never exceed it, and `apply` ignores any
/// excess.
pub const AUDIT_BATCH_MAX: usize = 500;

/// The maximum number of receipts per listener. At the limit, a new one replaces the oldest.
pub(crate) const RECEIPTS_PER_LISTENER_MAX: usize = if cfg!(test) { 4 } else { 1_000 };
/// The maximum encoded size of a receipt. A typical one is under 1,000 bytes.
pub const RECEIPT_MAX_BYTES: usize = 16 * 1024;

/// The minimum byte budget per session; a typical session uses 150 to 400 bytes. Total session size
/// is limited to the budget times the policy's `sessions_max`.
pub(crate) const SESSION_BUDGET_MIN_BYTES: u64 = 1_024;
/// The limit on total session size is never lower than this, even if `sessions_max` is small.
pub(crate) const SESSION_CAPACITY_MIN_BYTES: u64 = if cfg!(test) { 40_000 } else { 1 << 30 };
/// The share of the total session size limit that one application's live sessions may use.
pub(crate) const APPLICATION_SHARE_PERCENT: u64 = 75;

/// The maximum number of expired outcomes deleted per log entry. This exceeds the number that an
/// entry can add, so expired outcomes cannot accumulate.
pub(crate) const OUTCOMES_PRUNED_PER_ENTRY: usize = 4;
/// The maximum number of expired idempotent writes deleted per log entry. This exceeds the number
/// that an entry can add.
pub(crate) const IDEMPOTENT_WRITES_PRUNED_PER_ENTRY: usize = 4;
/// How many tombstones may be evicted to free capacity for a new session.
pub(crate) const TOMBSTONE_EVICTIONS_PER_START: usize = 2;
/// How many tombstones may be evicted to keep an application within its share. At this limit, the
/// write is accepted, because it has freed far more than it adds.
pub(crate) const TOMBSTONE_EVICTIONS_MAX: usize = 1_000;
/// A command's outcome is retained at most this much longer if the proposing node's clock is fast.
pub(crate) const PROPOSER_CLOCK_SKEW_MAX_MS: u64 = 60_000;
/// The maximum retention of a command's outcome. If an outcome has more time remaining, it was
/// stored before cluster time was set back.
pub(crate) const OUTCOME_RETENTION_MAX_MS: u64 = PROPOSER_CLOCK_SKEW_MAX_MS + COMMAND_ID_TTL_MS;

impl State {
    /// Returns the total size of all session records, including tombstones.
    pub(crate) fn session_bytes(&self) -> u64 {
        self.indexes.usage.total(Resource::SessionBytes).all()
    }

    /// Whether the sessions have grown large enough to start enforcing a size limit.
    pub fn should_limit_session_bytes(&self) -> bool {
        self.tables.session_byte_limit.singleton().is_none()
            && self.session_bytes() > self.session_bytes_max(SESSION_BUDGET_MIN_BYTES) / 2
    }

    /// Returns the per-session budget for a new size limit, chosen so that existing sessions use at
    /// most half of the limit.
    pub fn initial_session_byte_budget(&self) -> u64 {
        let budget = self.session_bytes().saturating_mul(2) / self.policy().sessions_max.max(1);
        budget.max(SESSION_BUDGET_MIN_BYTES)
    }

    /// Whether the sessions would still be at their size limit after freeing `freed` bytes.
    pub(crate) fn is_at_session_byte_limit(&self, freed: u64) -> bool {
        self.session_byte_limit()
            .is_some_and(|max| self.session_bytes().strict_sub(freed) >= max)
    }

    /// Whether an application's live sessions would still be at their size limit after freeing
    /// `freed` bytes. With [`Self::shares_capacity`], [`Self::ensure_share`] applies instead.
    pub(crate) fn is_at_application_byte_limit(&self, application: &str, freed: u64) -> bool {
        if self.shares_capacity() {
            return false;
        }
        let bytes = self
            .indexes
            .usage
            .held_by(application, Resource::SessionBytes);
        let live = bytes.live + bytes.evictable();
        self.session_byte_limit()
            .is_some_and(|max| live.strict_sub(freed) >= max / 100 * APPLICATION_SHARE_PERCENT)
    }

    pub(crate) fn session_byte_limit(&self) -> Option<u64> {
        self.tables
            .session_byte_limit
            .singleton()
            .map(|limit| self.session_bytes_max(limit.average))
    }

    pub(crate) fn session_bytes_max(&self, average: u64) -> u64 {
        self.policy()
            .sessions_max
            .saturating_mul(average)
            .max(SESSION_CAPACITY_MIN_BYTES)
    }
}
