//! Describes what a policy change will really do: when it takes effect, which other settings
//! override it, and what happens to logins and to existing sessions.

use super::draft::Plan;
use super::settings::diff_settings;
use crate::call::ServiceCall;
use curfew_model::domain::{LogIndex, Policy, find_setting};
use curfew_state::{State, state_memory_max};

/// The number of sessions to visit before releasing the state lock.
const SCAN_BATCH: usize = 512;

/// Each setting with the setting that caps it, other than the pairs that validation enforces.
const CAPS: [(&str, &str); 8] = [
    ("session_ttl_seconds", "session_max_age_seconds"),
    ("session_ttl_max_seconds", "session_max_age_seconds"),
    ("idle_timeout_seconds", "session_max_age_seconds"),
    ("idle_timeout_seconds", "idle_timeout_max_seconds"),
    ("idle_timeout_max_seconds", "session_max_age_seconds"),
    ("jwt_ttl_seconds", "session_max_age_seconds"),
    ("visitors_max", "sessions_max"),
    ("sessions_per_user_max", "sessions_max"),
];

/// Describes what changing a setting does.
#[rustfmt::skip] // One setting per line is easier to scan.
pub fn setting_effect(name: &str) -> &'static str {
    match name {
        "session_ttl_seconds" => "Applies to new sessions. Existing sessions keep their expiration time.",
        "session_ttl_max_seconds" => "Logins and extensions that ask for a longer lifetime are rejected. Existing sessions get the limit when they are extended.",
        "session_max_age_seconds" => "A lower value also applies to existing sessions, after a grace period. A higher value does not.",
        "idle_timeout_seconds" => "Applies to new sessions, except for stored sessions. Existing sessions keep their current idle timeout, if any.",
        "idle_timeout_max_seconds" => "While this is set, logins that ask for a longer idle timeout are rejected. Existing sessions get the limit when they are extended, except for stored sessions, which have no idle timeout.",
        "visitor_ttl_seconds" => "Applies to new sessions. Existing sessions keep their expiration time.",
        "max_staleness_ms" => "Applies to all nodes and verifiers. A lower value makes them reject valid sessions sooner on slow networks.",
        "jwt_ttl_seconds" => "Applies to the next JWT for each session. With a lower value, applications request JWTs more often.",
        "refresh_by_expired_jwt" => "Applies immediately to all JWTs. While refresh is allowed, a JWT in a log file is a credential.",
        "leeway_seconds" => "Applies immediately. A service with more clock skew than this rejects valid JWTs.",
        "sessions_per_user_max" => "No sessions are revoked now. The limit applies at each user's next login.",
        "sessions_per_user_mode" => "Applies to the next login of each user.",
        "rotate_on_reauthentication" => "Applies when a user next adds a factor to a session.",
        "acr" => "Applies immediately. Users who no longer meet a level must log in again for pages that require it.",
        "key_rotation_seconds" => "Applies to the current signing key. No one is logged out.",
        "key_lead_seconds" => "Applies to the existing next key. Services that fetch the keys less often will reject new JWTs.",
        "jwt_alg" => "Applies to upcoming rotations. Every service must accept the new algorithm before then.",
        "jwt_typ" => "Applies to new JWTs.",
        "issuer" => "Services that expect only the old issuer will reject all new JWTs. Have them accept both first.",
        "sessions_max" => "No sessions are revoked. If the limit is exceeded, users cannot log in until capacity is available.",
        "visitors_max" => "Anonymous sessions over the limit are evicted as new ones are created.",
        "session_data_max_bytes" => "Sessions keep their existing data, but writes that exceed the limit are rejected.",
        "data_total_max_bytes" => "No data is deleted until an application stores more.",
        "tombstone_retention_seconds" => "Also applies to sessions that have already ended.",
        "audit_entries_max" => "The oldest entries over the limit are permanently deleted within seconds.",
        "audit_retention_seconds" => "Older entries are permanently deleted within seconds.",
        "voters" => "Spares are promoted up to this number. Voters over it become spares.",
        _ => "Applies immediately on all nodes.",
    }
}

impl ServiceCall<'_> {
    /// `shortened` remembers how many sessions a maximum age shortens, for later attempts.
    pub(super) async fn predict_consequences(
        self,
        plan: &mut Plan<'_>,
        old: &Policy,
        shortened: &mut Option<u64>,
    ) {
        let new = &plan.draft.settings.policy.clone();
        let lowered = |name| {
            value_of(new, name).filter(|new| value_of(old, name).is_none_or(|old| *new < old))
        };
        for change in diff_settings(&old.into(), &new.into()) {
            let (name, state) = (change.name.as_str(), self.state());
            let is_file_voters = name == "voters" && self.service.has_voters_file;
            let is_idle = name.starts_with("idle_timeout") && !change.to.is_null();
            let warnings = [
                describe_cap(new, name),
                describe_memory_cap(&state, new, name),
                is_file_voters.then(|| "voters will change back, because cluster.voters_file overrides it".to_owned()),
                (is_idle && !state.stored_counts().is_empty()).then(|| {
                    format!("{name} doesn't apply to stored sessions; lower the TTL in the application instead")
                }),
            ];
            warnings
                .iter()
                .flatten()
                .for_each(|warning| plan.warn(warning));
        }
        let Some(age_seconds) = lowered("session_max_age_seconds") else {
            return;
        };
        let count = match *shortened {
            Some(count) => count,
            None => *shortened.insert(self.count_shortened_sessions(age_seconds * 1000).await),
        };
        if count > 0 {
            let sessions = if count == 1 { "session" } else { "sessions" };
            plan.warn(&format!(
                "session_max_age_seconds shortens {count} existing {sessions}, and raising it again won't undo that"
            ));
            plan.result.sessions_shortened = Some(count);
        }
    }

    async fn count_shortened_sessions(self, age_ms: u64) -> u64 {
        let (now, mut cursor, mut count) = (self.now(), LogIndex::MAX, 0);
        loop {
            tokio::task::yield_now().await;
            let (state, start) = (self.state(), cursor);
            for encoded in state.encoded_sessions(start).take(SCAN_BATCH) {
                cursor = encoded.rev;
                let session = state.session_by_rev(cursor);
                count += u64::from(
                    session
                        .is_some_and(|session| state.would_max_age_shorten(&session, age_ms, now)),
                );
            }
            if cursor == start {
                return count;
            }
        }
    }
}

/// Returns the value of a numeric setting, or `None` if it is unlimited.
fn value_of(policy: &Policy, name: &str) -> Option<u64> {
    (find_setting(name)?.number.as_ref()?.get)(policy)
}

/// Names the lowest setting that keeps the changed one from taking full effect.
fn describe_cap(policy: &Policy, name: &str) -> Option<String> {
    let caps = CAPS.iter().filter(|(capped, _)| *capped == name);
    let (max, cap) = caps
        .filter_map(|(_, cap)| Some((value_of(policy, cap)?, cap)))
        .min()?;
    let is_overridden = match value_of(policy, name) {
        Some(value) => value > max,
        // Removing a timeout has no effect while it has a maximum.
        None => *cap == "idle_timeout_max_seconds",
    };
    is_overridden.then(|| format!("{name} is overridden by {cap}={max}; change that setting too"))
}

fn describe_memory_cap(state: &State, policy: &Policy, name: &str) -> Option<String> {
    let unit_bytes = match name {
        "sessions_max" | "visitors_max" => curfew_state::SESSION_MIN_BYTES,
        "data_total_max_bytes" => 1,
        _ => return None,
    };
    let max = state_memory_max(state.voter_memory()?);
    (value_of(policy, name)?.saturating_mul(unit_bytes) > max).then(|| {
        format!("{name} is overridden by memory_max_bytes, which is {max}; add memory to every voter to reach it")
    })
}
