//! The rules that changed with a format level.
//!
//! A node replays recent entries at startup, and each must have the same result as in the release
//! that first applied it. So `apply` keeps every old rule, and asks one of these predicates which
//! rule is in effect. Their levels never change.

use crate::State;
use std::ops::RangeInclusive;

macro_rules! rules {
    ($($(#[$doc:meta])+ $visibility:vis $name:ident since $level:expr;)+) => {
        impl State {
            $(
                $(#[$doc])+
                $visibility fn $name(&self) -> bool {
                    self.has_level($level)
                }
            )+
        }
    };
}

rules! {
    /// A token is recorded as exposed when the cached response that contains it is pruned.
    pub(crate) tracks_pruned_tokens since 21;
    /// A login that keeps an anonymous session's token also keeps its stored key.
    pub(crate) inherits_stored_keys since 21;
    /// A repeated save returns the outcome of the first one.
    pub(crate) stores_save_outcomes since 21;
    /// The age limit for saves applies to all writes of a stored session.
    pub(crate) limits_age_of_all_writes since 21;
    /// A tombstone records the saves that it drops.
    pub(crate) counts_dropped_saves since 21;
    /// Every renewal sets the expiry, and a lifetime no longer includes the full margin.
    pub(crate) has_exact_lifetimes since 21;
    /// Deleting an anonymous session can leave a tombstone.
    pub(crate) keeps_anonymous_tombstones since 21;
    /// A PHP save that specifies no last read has not read the session.
    pub(crate) tracks_last_reads since 21;

    /// A provider's record shows whether its logouts have ever succeeded.
    pub(crate) monitors_provider_logouts since 22;
    /// A write evicts sessions only if it is then accepted.
    pub(crate) plans_evictions since 22;
    /// Saves are checked for logins that are encrypted, revoked, or under a new key.
    pub(crate) detects_returned_logins since 22;
    /// A save without a TTL is marked as such.
    pub(crate) detects_missing_ttls since 22;
    /// A stored session whose lifetime is cut short is recorded for restores.
    pub records_early_expiries since 22;
    /// A lock may reuse the key of an ended session.
    pub(crate) recognizes_locks since 22;

    /// A provider's record contains the time of its last logout request.
    pub(crate) records_logout_arrivals since 23;
    /// The state records how each application saves its sessions, and why saves are dropped.
    pub(crate) observes_applications since 23;
    /// A login under a new key is also recognized for known frameworks that reuse keys.
    pub(crate) knows_key_reusing_writers since 23;
    /// Turning `--new-key-at-login` off lets locked-out browsers log in again.
    pub(crate) can_unlock_browsers since 23;

    /// The limit on revocations counts records instead of entries, and blocks impersonation.
    pub(crate) limits_revocation_records since 24;
    /// The audit record for a reused refresh token identifies the user.
    pub(crate) audits_user_of_reused_token since 24;
    /// A replaced token can revoke its session.
    pub(crate) remembers_replaced_tokens since 24;
    /// The state remembers when a login last returned.
    pub(crate) dates_returned_logins since 24;
    /// Evicting a revoked stored session leaves its tombstone.
    pub(crate) keeps_tombstones_on_eviction since 24;

    /// A revoked or replaced secret can't be declared again.
    pub(crate) remembers_used_secrets since 25;
    /// Applications share the capacity limits fairly.
    pub(crate) shares_capacity since 25;
    /// Logouts and console logins succeed at the capacity limits.
    pub(crate) reserves_capacity since 25;
    /// Idempotency records expire sooner when their table is nearly full.
    pub(crate) prunes_idempotency_early since 25;
    /// A login can end both an earlier login and an anonymous session.
    pub(crate) ends_both_replaced_sessions since 25;
    /// `apply` rejects a stored value that is too large.
    pub(crate) checks_value_sizes since 25;

    /// A declaration can return to a key's previous secret, shorten its overlap, and widen it.
    pub(crate) allows_key_rollback since 26;
    /// The unmodified anonymous sessions of all applications are evicted first.
    pub(crate) has_eviction_classes since 26;
    /// An application's field settings record the entry that changed them.
    pub(crate) versions_fields since 26;

    /// Stored sessions have guessed users, a default quarantine, exact TTLs, and separate databases,
    /// and other values without a TTL are permanent.
    pub(crate) needs_no_store_settings since 27;
    /// Operations revoke users, and replacing a token ends every earlier credential.
    pub(crate) has_operations since 27;
    /// The records of immediate updates count toward the memory limit.
    pub(crate) limits_memory_of_updates since 27;
    /// The configuration has a version and changes atomically, and the state records why each secret
    /// ended.
    pub(crate) versions_configuration since 27;
    /// A caller's reason is never mistaken for one of Curfew's own.
    pub(crate) has_typed_reasons since 27;

    /// A write includes the changes that overlap its request, and every revocation of many sessions
    /// stops the logins in flight.
    pub includes_overlapping_changes since 28;
    /// A change that doesn't fit fails or waits instead of revoking the session.
    pub(crate) changes_wait_for_room since 28;
    /// The feed never lists a revoked application's sessions, so their tombstones can be deleted.
    pub(crate) has_one_feed_dialect since 28;
    /// A logout blocks only the saves that are evidently late, and a revocation also stops a change of keys.
    pub drops_only_on_evidence since 28;
    /// Only a recognized session has a guessed user or a capped lifetime.
    pub classifies_values since 28;
    /// A transaction can be applied to values that have changed since it read them.
    pub rebases_transactions since 28;
    /// A non-session value's ID shows which entry created it.
    pub(crate) orders_values_by_entry since 28;
    /// The previous release can no longer read the data.
    pub has_left_previous_release since 28;
}

/// Whether these levels find other users than older releases did, so that the stored sessions must
/// be parsed again.
pub(crate) fn finds_other_users(added: &RangeInclusive<u32>) -> bool {
    [21, 24, 27, 28].iter().any(|level| added.contains(level))
}

/// Whether these levels guess fewer users.
pub(crate) fn narrows_guesses(added: &RangeInclusive<u32>) -> bool {
    added.contains(&28)
}

/// Whether these levels separate the Redis databases.
pub(crate) fn separates_databases(added: &RangeInclusive<u32>) -> bool {
    added.contains(&27)
}

/// Whether these levels begin to record a session's Redis database.
pub(crate) fn numbers_databases(added: &RangeInclusive<u32>) -> bool {
    added.contains(&21)
}

/// Whether these levels give the presets a maximum age.
pub(crate) fn adds_max_age(added: &RangeInclusive<u32>) -> bool {
    added.contains(&25)
}
