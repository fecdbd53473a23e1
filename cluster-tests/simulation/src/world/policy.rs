//! Generates random policies, both for a new cluster and for changes during a run. Some limits are
//! lower than an operator may set, so that a short run reaches them.

use super::node::Node;
use super::writes::{generate_next_key, propose_opaque};
use curfew_model::command::{Command, SetPolicy};
use curfew_model::domain::{
    AcrTable, Alg, LimitMode, Policy, RefreshByExpiredJwt, Session, SessionLimit,
};
use curfew_state::State;
use simulated_machine::rng::{below, log_uniform, one_in, pick, uniform};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The shortest TTL or idle timeout in any policy.
pub(super) const LIFETIME_MIN_MS: u64 = 500;
/// A lifetime that outlasts every run, and that every policy allows.
pub(super) const LONG_LIFETIME_MS: u64 = 3_600_000;

/// The bounds of all policies in one run. The history checker relies on them.
#[derive(Clone, Debug)]
pub(super) struct PolicyRanges {
    pub(super) max_staleness_ms: RangeInclusive<u64>,
    /// Whether a login may evict the user's older sessions.
    pub(super) may_evict: bool,
    /// Whether the default TTLs and idle timeout can elapse during the run.
    pub(super) has_short_lifetimes: bool,
}

impl PolicyRanges {
    pub(super) fn generate(staleness_min_ms: u64) -> Self {
        let spread_ms = pick(&[0, 0, 1_000, 4_000]).expect("the list is not empty");
        Self {
            max_staleness_ms: staleness_min_ms..=staleness_min_ms + spread_ms,
            may_evict: one_in(3),
            has_short_lifetimes: one_in(6),
        }
    }

    pub(super) fn random_policy(&self) -> Policy {
        let long_ms = || log_uniform(LONG_LIFETIME_MS..=720 * LONG_LIFETIME_MS);
        let lifetime_ms = || {
            if self.has_short_lifetimes {
                log_uniform(LIFETIME_MIN_MS..=30_000)
            } else {
                long_ms()
            }
        };
        let session_ttl_ms = lifetime_ms();
        let limit = SessionLimit {
            max: uniform(1..=4),
            mode: if self.may_evict && !one_in(4) {
                LimitMode::EvictOldest
            } else {
                LimitMode::Reject
            },
        };
        let key_lead_ms = uniform(10_000..=20_000);
        Policy {
            session_ttl_ms,
            session_ttl_max_ms: long_ms().max(session_ttl_ms),
            idle_timeout_ms: one_in(2).then(lifetime_ms),
            idle_timeout_max_ms: one_in(2).then(long_ms),
            visitor_ttl_ms: lifetime_ms(),
            jwt_ttl_seconds: log_uniform(10..=300),
            leeway_seconds: log_uniform(1..=31) - 1,
            max_staleness_ms: uniform(self.max_staleness_ms.clone()),
            refresh_by_expired_jwt: match below(3) {
                0 => RefreshByExpiredJwt::Off,
                1 => RefreshByExpiredJwt::Within(one_in(2).then(|| uniform(1_000..=60_000))),
                _ => RefreshByExpiredJwt::On,
            },
            tombstone_retention_ms: 60_000 + below(2) * below(30_000),
            idempotency_retention_ms: uniform(600_000..=LONG_LIFETIME_MS),
            sessions_max: if one_in(6) {
                uniform(30..=300)
            } else {
                100_000
            },
            sessions_per_user: (self.may_evict || one_in(4)).then_some(limit),
            visitors_max: log_uniform(1..=16),
            session_data_max_bytes: log_uniform(64..=1 << 20),
            session_max_age_ms: None,
            voters: None,
            replace_after_ms: Policy::default().replace_after_ms,
            data_total_max_bytes: log_uniform(1 << 10..=1 << 30),
            key_lead_ms,
            // RSA keys come from the system RNG and vary in length, so runs wouldn't repeat.
            jwt_alg: if one_in(4) { Alg::EdDsa } else { Alg::Es256 },
            key_rotation_ms: if one_in(3) {
                uniform(key_lead_ms..=30_000)
            } else {
                long_ms()
            },
            rotate_on_reauthentication: one_in(2),
            acr: AcrTable {
                aal2: random_method_sets(),
                aal3: random_method_sets(),
            },
        }
    }
}

fn random_method_sets() -> Vec<Vec<String>> {
    let method = |_| ["pwd", "otp", "sms"][below(3) as usize].to_owned();
    let set = |_| (0..uniform(1..=3)).map(method).collect();
    (0..below(4)).map(set).collect()
}

pub(super) async fn propose_random(node: Arc<Node>) {
    let policy = node.plan.policies.random_policy();
    let change = build_command(&node, &node.cluster.view().read(), policy);
    propose_opaque(&node, change).await;
}

pub(super) fn build_command(node: &Node, state: &State, mut policy: Policy) -> Command {
    // Random policies must not undo the settings of the `Replacement` scenario.
    if policy.voters.is_none() {
        policy.voters = state.policy().voters;
        policy.replace_after_ms = state.policy().replace_after_ms;
    }
    Command::SetPolicy(SetPolicy {
        expected_version: state.active_policy().version,
        next: (policy.jwt_alg != state.policy().jwt_alg)
            .then(|| generate_next_key(node, policy.jwt_alg)),
        policy,
    })
}

/// Returns when a session with default lifetimes must expire under the policy it was created with,
/// or `None` if that policy predates the node's loaded state.
pub(super) fn default_deadline_ms(state: &State, session: &Session) -> Option<u64> {
    let policy = state.policies_after(session.rev)?.next()?;
    let ttl_ms = match session.user_id {
        Some(_) => policy.session_ttl_ms,
        None => policy.visitor_ttl_ms,
    };
    let idle_ms = policy.idle_timeout_ms.unwrap_or(LONG_LIFETIME_MS);
    Some((session.started_at.0 + ttl_ms).min(session.last_seen_at.0 + idle_ms))
}
