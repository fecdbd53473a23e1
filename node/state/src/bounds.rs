//! The limits on the state and on a single entry, each documented with what happens at the limit.
//! Also tracks the total size of the sessions and whether there is capacity for more.

use super::State;
use curfew_model::command::COMMAND_ID_LIFE_MS;
use curfew_model::domain::{ID_TOKEN_AGE_MAX_MS, PROVIDER_LEEWAY_MS, Session};
use std::collections::BTreeMap;

/// The maximum number of factors per session. At the limit, a new factor replaces the oldest one
/// with the same method. If there is none, the new factor is rejected with `Refusal::AboveCap`.
pub const FACTORS_MAX: usize = 16;
/// The maximum number of last-seen times per entry. Any more are ignored, but no node sends more.
pub(crate) const TOUCHES_MAX: usize = 10_000;
/// The most sessions that one start may evict. Later starts evict the rest.
pub const EVICTIONS_MAX: usize = 100;
/// Up to this many active sessions of all users are counted one by one. Above it, the count
/// includes sessions that have expired but whose ending no entry has recorded.
pub(crate) const COUNTED_EXACTLY_MAX: u64 = 1_000;
/// Up to this many active sessions of one user are counted one by one. No policy allows a user
/// more, so the limit of the policy is exact.
pub(crate) const USER_COUNTED_EXACTLY_MAX: u64 = 10_000;
/// The most retained revocations. At this number, commands that need another one are refused with
/// `Refusal::Overloaded`, because it would be unsafe to delete a revocation too early.
pub(crate) const REVOCATIONS_MAX: usize = 2_000_000;
/// The most retired node ids. At this number, retiring another one is refused with
/// `Refusal::Overloaded`.
pub(crate) const RETIRED_NODES_MAX: usize = 10_000;
/// The maximum number of remembered idempotent writes. At the limit, a new one evicts the oldest,
/// even within their retention period. Writes newer than [`KEYED_LIFE_MIN_MS`] are never evicted.
/// If all are newer than that, idempotent writes are rejected, but other writes continue.
pub(crate) const KEYED_MAX: usize = if cfg!(test) { 20 } else { 2_000_000 };
/// The minimum time for which every idempotent write is remembered. Callers can rely on this
/// regardless of the policy and the number of writes.
pub const KEYED_LIFE_MIN_MS: u64 = 600_000;
/// How much older than the moment of its commit the time of an entry is assumed to be, milliseconds.
pub const STAMP_AGE_MAX_MS: u64 = 15_000;
/// How long the record of an ended session is kept at least, milliseconds, however full the state
/// is.
pub const TOMBSTONE_LIFE_MIN_MS: u64 = 60_000;
/// How long the record of an ended session under a key of an application is kept at least. It tells
/// late writes: with a shorter time, a request of two minutes could bring the login back.
pub(crate) const KEY_TOMBSTONE_LIFE_MIN_MS: u64 = 3_600_000;
/// The most applications.
pub(crate) const APPLICATIONS_MAX: usize = 1_000;
/// The most login providers.
pub(crate) const PROVIDERS_MAX: usize = 1_000;
/// How long a logout at a provider counts for logins that come after it, milliseconds.
pub(crate) const PROVIDER_LOGOUT_LIFE_MS: u64 = ID_TOKEN_AGE_MAX_MS + 2 * PROVIDER_LEEWAY_MS;
/// The maximum number of retained provider logouts. At the limit, a new one replaces the oldest.
pub(crate) const PROVIDER_LOGOUTS_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// The most webhooks.
pub(crate) const WEBHOOKS_MAX: usize = 16;
/// How long the earlier secret of a webhook signs after a rotation, milliseconds.
pub(crate) const WEBHOOK_OVERLAP_MS: u64 = 24 * 3_600_000;
/// How long a message waits for its receiver, milliseconds: a long weekend, and a day for the repair.
pub(crate) const OUTBOX_LIFE_MS: u64 = 4 * 24 * 3_600_000;
/// The maximum number of revoked sessions and users in the outbox. At the limit, new ones replace
/// the oldest, so that an unresponsive receiver never blocks a revocation.
pub(crate) const OUTBOX_SIZE_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// For how long after its last run an import is open, milliseconds.
pub const IMPORT_OPEN_MS: u64 = 7 * 24 * 3_600_000;
/// The most exclusions. At this number, all imports are closed, and refuse to go on unasked.
pub(crate) const EXCLUSIONS_MAX: usize = if cfg!(test) { 20 } else { 1_000_000 };
/// The most ended sessions that are kept under one key of an application.
pub(crate) const ENDED_PER_KEY_MAX: usize = 8;
/// The oldest write under a key that is still done, milliseconds. The caller gives up after two
/// seconds, and its next write must not be overtaken by this one.
pub const PUT_AGE_MAX_MS: u64 = 1_500;
/// How many of the most recent writes to a session's data are remembered.
pub(crate) const DATA_WRITES_REMEMBERED: usize = 4;
/// How many anonymous sessions one write may evict to stay within the data limit.
pub(crate) const VISITORS_DROPPED_PER_ENTRY: usize = 64;
/// How many it may delete if it needs their bytes itself. That many admit it, whatever they free.
pub(crate) const VISITORS_DROPPED_PER_WRITE_MAX: usize = 1_000;
/// How many anonymous sessions a new one may evict. This is more than one so that the total
/// converges on a lowered limit.
pub(crate) const VISITORS_DROPPED_PER_VISITOR: usize = 2;
/// The most keys that sign, will sign or still verify. At this number, a rotation is refused with
/// `Refusal::Overloaded` until a key has retired. A withdrawal needs no room, because it ends a
/// key.
pub(crate) const KEYS_IN_USE_MAX: usize = 64;
/// How many ended keys are kept, so that a JWT under one of them is refused with the right cause.
/// The oldest are deleted first.
pub const KEYS_ENDED_MAX: usize = 32;
/// The maximum number of API keys. Any more are rejected with `Refusal::Overloaded`.
pub(crate) const API_KEYS_MAX: usize = 10_000;
/// The longest time for which the previous secret of an API key stays valid after a rotation,
/// milliseconds. More is refused with `Refusal::AboveCap`.
pub const API_KEY_OVERLAP_MAX_MS: u64 = 30 * 24 * 3_600_000;
/// A use of an API key is recorded only if it is at least this much later than the last recorded
/// one, milliseconds.
pub const API_KEY_NOTE_INTERVAL_MS: u64 = 60_000;
/// The maximum number of API key uses per entry. Any more are ignored.
pub const API_KEYS_NOTED_MAX: usize = API_KEYS_MAX;
/// How long an expired API key is still listed, milliseconds.
pub const EXPIRED_API_KEY_LIFE_MS: u64 = 30 * 24 * 3_600_000;

/// How many earlier issuers are remembered. JWTs of an even earlier issuer are refused.
pub(crate) const EARLIER_ISSUERS_MAX: usize = 8;
/// The maximum number of active impersonation sessions, all of which a bulk revocation must check.
/// Any more are rejected with `Refusal::Overloaded`.
pub(crate) const ACTING_SESSIONS_MAX: usize = if cfg!(test) { 8 } else { 1_000 };
/// The maximum number of invitations, open or closed. Any more are rejected with
/// `Refusal::Overloaded`.
pub(crate) const INVITATIONS_MAX: usize = 256;
/// The longest time for which an invitation may be open, milliseconds. More is refused with
/// `Refusal::AboveCap`.
pub const INVITATION_LIFE_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// The most nodes that may use one invitation. More is refused with `Refusal::AboveCap`.
pub const INVITATION_USES_MAX: u64 = 32;
/// How long an expired invitation is still listed, milliseconds.
pub const EXPIRED_INVITATION_LIFE_MS: u64 = 24 * 3_600_000;

/// The most API keys whose verifiers may accept while stale. At this number, the stream of such a
/// verifier is refused with `Refusal::Overloaded` if its key is a new one.
pub const ACCEPTING_KEYS_MAX: usize = 4_096;
/// The longest time for which a verifier may accept while it is not fresh, seconds. More is refused
/// with `Refusal::AboveCap`.
pub const ACCEPT_SECONDS_MAX: u64 = 86_400;

/// The most entries of the audit log that a policy may keep. More is refused with
/// `Refusal::AboveCap`.
pub const AUDIT_ENTRIES_MAX: u64 = 1_000_000;
/// How many entries of the audit log are kept if no policy has changed the number. The oldest are
/// deleted first.
pub(crate) const AUDIT_ENTRIES_DEFAULT: u64 = 100_000;
/// The maximum number of calls that one command appends to the audit log. Any more are ignored, but
/// no node sends more.
pub const AUDIT_BATCH_MAX: usize = 500;

/// The maximum number of receipts per listener. At the limit, a new one replaces the oldest.
pub(crate) const RECEIPTS_PER_LISTENER_MAX: usize = if cfg!(test) { 4 } else { 1_000 };
/// The most bytes of a receipt. A larger one is refused with `Refusal::AboveCap`. A usual receipt
/// has less than 1,000.
pub const RECEIPT_MAX_BYTES: usize = 16 * 1024;

/// The least value of the average that bounds the bytes of all sessions. The bound is the average,
/// multiplied by the number of sessions that the policy allows. At the bound, no session starts
/// until there is room. A usual session has 150 to 400 bytes.
pub(crate) const SESSION_BYTES_AVERAGE_MAX: u64 = 1_024;
/// The sessions may always have this many bytes, even if the policy allows only a few sessions.
pub(crate) const SESSION_BYTES_GRANTED: u64 = if cfg!(test) { 40_000 } else { 1 << 30 };
/// The share of these bytes that the live sessions of one application may have, percent. The rest
/// is left for the other applications.
pub(crate) const APPLICATION_SHARE_PERCENT: u64 = 75;

/// How many expired outcomes are deleted with each entry. An entry adds fewer than this, so they
/// cannot pile up.
pub(crate) const FORGOTTEN_PER_ENTRY: usize = 4;
/// How many expired idempotent writes each entry deletes. An entry adds fewer than this.
pub(crate) const KEYED_FORGOTTEN_PER_ENTRY: usize = 4;
/// How many tombstones a start may delete to make room for its session.
pub(crate) const TOMBSTONES_DROPPED_PER_START: usize = 2;
/// How far a command's drawing time may be ahead of the entry's time, milliseconds, when `apply`
/// decides how long to remember the outcome. A later drawing time counts as this limit.
pub(crate) const DRAWN_AHEAD_MAX_MS: u64 = 60_000;
/// The longest time for which an outcome is remembered after its entry, milliseconds. An outcome
/// that claims more is from a time that was set back.
pub(crate) const REMEMBERED_MAX_MS: u64 = DRAWN_AHEAD_MAX_MS + COMMAND_ID_LIFE_MS;

/// The bytes of the stored sessions. They follow from the rows, so they are the same on every node.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct SessionBytes {
    all: u64,
    /// The bytes of the sessions without an ending in their record, by the application that started
    /// them.
    live: BTreeMap<String, u64>,
}

impl SessionBytes {
    pub(crate) fn add(&mut self, session: &Session, bytes: usize) {
        self.all += bytes as u64;
        if session.ended.is_some() {
            return;
        }
        match self.live.get_mut(&session.client_id) {
            Some(live) => *live += bytes as u64,
            None => drop(self.live.insert(session.client_id.clone(), bytes as u64)),
        }
    }

    pub(crate) fn remove(&mut self, session: &Session, bytes: usize) {
        self.all = self.all.strict_sub(bytes as u64);
        if session.ended.is_some() {
            return;
        }
        let live = self
            .live
            .get_mut(&session.client_id)
            .expect("a live session is counted");
        *live = live.strict_sub(bytes as u64);
        if *live == 0 {
            self.live.remove(&session.client_id);
        }
    }
}

impl State {
    /// How many bytes the stored sessions have, active and ended ones.
    #[must_use]
    pub(crate) fn session_bytes(&self) -> u64 {
        self.indexes.bytes.all
    }

    /// Whether the sessions have so many bytes that the cluster should begin to limit them.
    #[must_use]
    pub fn should_bound_session_bytes(&self) -> bool {
        self.tables.bytes_bound.only().is_none()
            && self.session_bytes() > self.session_bytes_max(SESSION_BYTES_AVERAGE_MAX) / 2
    }

    /// How many bytes a session may have on average when the bound begins. It is chosen so that the
    /// existing sessions use at most half of the allowed bytes.
    #[must_use]
    pub fn session_bytes_average(&self) -> u64 {
        let twice = self.session_bytes().saturating_mul(2) / self.policy().sessions_max.max(1);
        twice.max(SESSION_BYTES_AVERAGE_MAX)
    }

    /// Whether the stored sessions have reached their limit of bytes, also without `freed` bytes.
    pub(crate) fn sessions_fill_their_room(&self, freed: u64) -> bool {
        self.bound()
            .is_some_and(|max| self.session_bytes().strict_sub(freed) >= max)
    }

    /// Whether the live sessions of an application have reached the limit of bytes for one
    /// application, also without `freed` bytes.
    pub(crate) fn application_fills_its_room(&self, application: &str, freed: u64) -> bool {
        let live = self
            .indexes
            .bytes
            .live
            .get(application)
            .copied()
            .unwrap_or(0);
        self.bound()
            .is_some_and(|max| live.strict_sub(freed) >= max / 100 * APPLICATION_SHARE_PERCENT)
    }

    /// How many bytes the sessions would have at this `sessions_max`. A session counts with the
    /// present average, and with 1 KiB at least.
    #[must_use]
    pub fn session_bytes_when_full(&self, sessions_max: u64) -> u64 {
        let average = self.session_bytes() / (self.tables.sessions.len() as u64).max(1);
        let allowed = self.tables.bytes_bound.only();
        let allowed = allowed.map_or(SESSION_BYTES_AVERAGE_MAX, |bound| bound.average);
        let bytes = |each: u64| sessions_max.saturating_mul(each);
        bytes(average.max(SESSION_BYTES_AVERAGE_MAX)).min(bytes(allowed).max(SESSION_BYTES_GRANTED))
    }

    fn bound(&self) -> Option<u64> {
        self.tables
            .bytes_bound
            .only()
            .map(|bound| self.session_bytes_max(bound.average))
    }

    fn session_bytes_max(&self, average: u64) -> u64 {
        self.policy()
            .sessions_max
            .saturating_mul(average)
            .max(SESSION_BYTES_GRANTED)
    }
}
