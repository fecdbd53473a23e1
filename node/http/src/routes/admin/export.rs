//! `GET /v1/revocations/export` returns everything that ended after a position, for use when
//! restoring a backup.
//!
//! The revocation feed reports what services must reject. A restore also needs to know which API
//! keys were deleted and which sessions have a new token. The export collects all of this in a
//! single read of the state, so that nothing can be missed.

use crate::request::call::{Call, HandlerResult};
use crate::routes::revocations::parse_position;
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_backup::format::{
    ChangedSession, EarlyEnd, ExistingApiKey, ExportPart, ExportedPolicy, ExportedRevocation,
};
use curfew_model::domain::{
    ClusterId, Fingerprint, LogIndex, Policy, Position, RevocationEntry, Session, SessionId,
    Timestamp,
};
use curfew_model::serde_string::AsText;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem, problems};
use curfew_state::{FrozenState, State};
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Maximum number of revocations per response.
const REVOCATIONS_MAX: usize = 100_000;
/// Maximum number of changed sessions per response (about 45 MB).
const CHANGED_SESSIONS_MAX: usize = 500_000;
const TOO_MANY_REVOCATIONS: &str = "too much has ended since that position";

/// Returns everything that ended after the `after` position. The `until` parameter is that
/// position's timestamp. Without it, the node must scan all sessions.
pub(crate) async fn export(call: Call) -> HandlerResult {
    if call.caller.scoped_application().is_some() {
        let detail = "an export shows the users of all applications; use an API key that belongs to no application";
        return Err(Problem::new(Kind::InsufficientScope, detail)
            .with_api_key_hash(call.caller.api_key_hash));
    }
    let after = parse_position(call.query.get("after"), "after")?;
    let since = call
        .query
        .get("until")
        .map(str::parse::<Timestamp>)
        .transpose()
        .map_err(|error| Problem::invalid_field(format!("until: {error}")))?;
    // Read the time before catching up, so that the export includes everything acknowledged before
    // it. Later writes may be missing.
    let until = call.shared.cluster.now();
    ReadConsistency::Strict
        .ensure_readable(call.service())
        .await?;
    let cluster = call
        .shared
        .cluster
        .cluster_id()
        .ok_or_else(problems::not_formed)?;
    let snapshot = ExportSnapshot::capture(&call.service().state(), cluster, after, since)?;
    let part = build_export(snapshot, until).await?;
    Ok(HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(part))
}

async fn build_export(snapshot: ExportSnapshot, until: Timestamp) -> Result<ExportPart, Problem> {
    let sessions = match snapshot.changed_sessions {
        ChangedSessions::Known(sessions) => sessions,
        ChangedSessions::Unknown(state) => {
            let result = spawn_blocking(move || {
                state
                    .changed_sessions()
                    .take(CHANGED_SESSIONS_MAX + 1)
                    .map(|session| changed_session(&session))
                    .collect::<Vec<_>>()
            })
            .await;
            result.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?
        }
    };
    let revocation_count: usize = snapshot
        .revocations
        .iter()
        .map(|entry| entry.revocations.len())
        .sum();
    if revocation_count > REVOCATIONS_MAX || sessions.len() > CHANGED_SESSIONS_MAX {
        return Err(gap_error(TOO_MANY_REVOCATIONS));
    }
    let revocations = snapshot
        .revocations
        .iter()
        .flat_map(|entry| &entry.revocations)
        .filter_map(|revocation| ExportedRevocation::from_scope(&revocation.scope))
        .collect();
    Ok(ExportPart {
        after: AsText(snapshot.after),
        position: AsText(snapshot.position),
        until: AsText(until),
        revocations,
        sessions,
        early_ends: Some(snapshot.early_ends),
        stored_sessions_below: snapshot.stored_sessions_below,
        api_keys: Some(snapshot.api_keys),
        policy: snapshot.policy,
    })
}

/// The data for an export, captured in a single read of the state.
struct ExportSnapshot {
    after: Position,
    position: Position,
    revocations: Vec<Arc<RevocationEntry>>,
    changed_sessions: ChangedSessions,
    early_ends: Vec<EarlyEnd>,
    /// The index of the last entry in this export that replaced a compromised secret or changed a
    /// session's user.
    stored_sessions_below: Option<LogIndex>,
    api_keys: Vec<ExistingApiKey>,
    policy: ExportedPolicy,
}

enum ChangedSessions {
    Known(Vec<ChangedSession>),
    /// The state doesn't track changes that far back, so the export lists every session that has
    /// ever changed.
    Unknown(Box<FrozenState>),
}

impl ExportSnapshot {
    fn capture(
        state: &State,
        cluster: ClusterId,
        after: Option<Position>,
        since: Option<Timestamp>,
    ) -> Result<Self, Problem> {
        let position = Position {
            cluster,
            index: state.last_applied(),
        };
        let after = after.unwrap_or(position);
        if after.cluster != cluster {
            return Err(gap_error("that position is of another cluster"));
        }
        if after.index < state.revocations_floor() {
            return Err(gap_error(
                "the cluster no longer has every revocation since that position",
            ));
        }
        if after.index > position.index {
            return Err(gap_error("the cluster has not reached that position"));
        }
        let early_ends = state.early_expiries_after(after.index).ok_or_else(|| {
            gap_error("the cluster no longer has every session that was deleted or shortened since that position")
        })?;
        let tracked_changes = if after == position {
            Some(Vec::new())
        } else {
            since.and_then(|since| state.sessions_changed_after(after.index, since))
        };
        let policy_history = state
            .policies_after(after.index)
            .map(|policies| policies.cloned().collect::<Vec<_>>());
        let policies = policy_history
            .clone()
            .unwrap_or_else(|| vec![state.policy().clone()]);
        Ok(Self {
            after,
            position,
            revocations: state.revocations_after(after.index, position.index, REVOCATIONS_MAX + 1),
            changed_sessions: tracked_changes.map_or_else(
                || ChangedSessions::Unknown(Box::new(state.freeze())),
                |sessions| {
                    ChangedSessions::Known(
                        sessions
                            .iter()
                            .map(|session| changed_session(session))
                            .collect(),
                    )
                },
            ),
            early_ends: early_ends.into_iter().map(early_end).collect(),
            stored_sessions_below: state
                .last_compromise_recovery()
                .map(|recovery| recovery.index)
                .filter(|index| *index > after.index)
                .max(state.last_user_change_after(after.index)),
            api_keys: state
                .api_keys_after(None, usize::MAX)
                .iter()
                .filter(|key| !key.is_disabled)
                .map(|key| existing_api_key(key))
                .collect(),
            policy: ExportedPolicy {
                version: state.active_policy().version,
                session_ttl_max_ms: lowest_ttl_max_ms(&policies, state.longest_jwt_ttl_seconds()),
                idle_timeout_max_ms: policies
                    .iter()
                    .filter_map(|policy| policy.idle_timeout_max_ms)
                    .min(),
                of_all: policy_history.is_some(),
            },
        })
    }
}

/// Returns the lowest cap on an extended session's TTL across `policies`, the last of which is
/// current. A session lasts at least as long as its longest JWT. That lifetime is unknown for
/// earlier policies, so their JWT TTL is used as a lower bound.
fn lowest_ttl_max_ms(policies: &[Arc<Policy>], longest_jwt_seconds: u64) -> u64 {
    let jwt_seconds = |index: usize, policy: &Policy| {
        if index + 1 == policies.len() {
            longest_jwt_seconds
        } else {
            policy.jwt_ttl_seconds
        }
    };
    let limits = policies.iter().enumerate().map(|(index, policy)| {
        // A lower maximum age leaves existing sessions as little as half of that age.
        let age_ms = |policy: &Policy| policy.session_max_age_ms.unwrap_or(u64::MAX);
        let is_lowered = age_ms(policy) < age_ms(&policies[index.saturating_sub(1)]);
        policy
            .session_ttl_max_ms
            .min(age_ms(policy) / if is_lowered { 2 } else { 1 })
            .max(jwt_seconds(index, policy).saturating_mul(1_000))
    });
    limits.min().unwrap_or(0)
}

fn gap_error(reason: &str) -> Problem {
    Problem::new(
        Kind::Conflict,
        format!("{reason}: make a new backup, and begin a new export before it"),
    )
}

fn changed_session(session: &Session) -> ChangedSession {
    ChangedSession {
        session_id: AsText(session.id),
        fingerprint: AsText(Fingerprint::from_session(session)),
    }
}

fn early_end((id, expires_at): (SessionId, Timestamp)) -> EarlyEnd {
    EarlyEnd {
        session_id: AsText(id),
        expires_at: AsText(expires_at),
    }
}

fn existing_api_key(key: &curfew_model::domain::ApiKey) -> ExistingApiKey {
    ExistingApiKey {
        key_id: AsText(key.id),
        fingerprint: AsText(Fingerprint::from_api_key(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_maximum_age_limits_restored_sessions() {
        let policies = [None, Some(3_600_000)].map(|session_max_age_ms| {
            Arc::new(Policy {
                session_max_age_ms,
                ..Policy::default()
            })
        });
        assert_eq!(lowest_ttl_max_ms(&policies, 300), 1_800_000);
        assert_eq!(lowest_ttl_max_ms(&policies[1..], 300), 3_600_000);
    }

    #[test]
    fn longer_jwt_ttl_does_not_raise_earlier_policy_limit() {
        let policy = |minutes: u64, jwt_ttl_seconds| {
            Arc::new(Policy {
                session_ttl_max_ms: minutes * 60_000,
                jwt_ttl_seconds,
                ..Policy::default()
            })
        };
        assert_eq!(
            lowest_ttl_max_ms(
                &[policy(43_200, 300), policy(10, 300), policy(43_200, 3_600)],
                3_600
            ),
            600_000
        );
        assert_eq!(lowest_ttl_max_ms(&[policy(10, 300)], 3_600), 3_600_000);
    }
}
