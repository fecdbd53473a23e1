//! `GET /v1/revocations/export` returns everything that ended after a position, for use when
//! restoring a backup.
//!
//! The revocation feed reports what services must reject. A restore also needs to know which API
//! keys were deleted and which sessions have a new token. The export collects all of this in a
//! single read of the state, so that nothing can be missed.

use crate::request::call::{Call, HandlerResult};
use crate::routes::revocations::position;
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_backup::{
    ChangedSession, EarlyEnd, ExistingApiKey, ExportPart, ExportedPolicy, ExportedRevocation,
};
use curfew_model::as_text::AsText;
use curfew_model::domain::{
    ClusterId, Fingerprint, LogIndex, Policy, Position, RevocationEntry, Session, SessionId,
    Timestamp,
};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem, problems};
use curfew_state::{Frozen, State};
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Maximum number of revocations per response.
const ENTRIES_MAX: usize = 100_000;
/// Maximum number of changed sessions per response (about 45 MB).
const CHANGED_MAX: usize = 500_000;

/// Returns everything that ended after the `after` position. The `until` parameter is that
/// position's timestamp. Without it, the node must scan all sessions.
pub(crate) async fn export(call: Call) -> HandlerResult {
    if call.caller.added_application().is_some() {
        let detail = "an export shows the users of all applications; use an API key that belongs to no application";
        return Err(Problem::new(Kind::InsufficientScope, detail).of_key(call.caller.presented));
    }
    let after = position(call.query.get("after"), "after")?;
    let since = call
        .query
        .get("until")
        .map(str::parse::<Timestamp>)
        .transpose()
        .map_err(|error| Problem::field(format!("until: {error}")))?;
    // Read the time before catching up, so that the export includes everything acknowledged before
    // it. Later writes may be missing.
    let until = call.shared.cluster.now();
    ReadConsistency::Strict.ready(call.service()).await?;
    let cluster = call
        .shared
        .cluster
        .cluster_id()
        .ok_or_else(problems::not_formed)?;
    let read = EndedSince::read(&call.shared.cluster.view().read(), cluster, after, since)?;
    let part = export_part(read, until).await?;
    Ok(HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(part))
}

async fn export_part(read: EndedSince, until: Timestamp) -> Result<ExportPart, Problem> {
    let sessions = match read.changed {
        ChangedSessions::Known(sessions) => sessions,
        ChangedSessions::Unknown(state) => {
            let all = spawn_blocking(move || {
                state
                    .changed_sessions()
                    .take(CHANGED_MAX + 1)
                    .map(|session| changed_session(&session))
                    .collect::<Vec<_>>()
            })
            .await;
            all.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?
        }
    };
    let revoked: usize = read
        .revocations
        .iter()
        .map(|entry| entry.revocations.len())
        .sum();
    if revoked > ENTRIES_MAX || sessions.len() > CHANGED_MAX {
        return Err(gap("too much has ended since that position"));
    }
    let revocations = read
        .revocations
        .iter()
        .flat_map(|entry| &entry.revocations)
        .filter_map(|it| ExportedRevocation::from_scope(&it.scope))
        .collect();
    Ok(ExportPart {
        after: AsText(read.after),
        position: AsText(read.position),
        until: AsText(until),
        revocations,
        sessions,
        early_ends: Some(read.early_ends),
        stored_sessions_below: read.stored_below,
        api_keys: Some(read.api_keys),
        policy: read.policy,
    })
}

/// The data for an export, captured in a single read of the state.
struct EndedSince {
    after: Position,
    position: Position,
    revocations: Vec<Arc<RevocationEntry>>,
    changed: ChangedSessions,
    early_ends: Vec<EarlyEnd>,
    /// The index of the last entry in this export that replaced a compromised secret or changed a
    /// session's user.
    stored_below: Option<LogIndex>,
    api_keys: Vec<ExistingApiKey>,
    policy: ExportedPolicy,
}

enum ChangedSessions {
    Known(Vec<ChangedSession>),
    /// The state doesn't track changes that far back, so the export lists every session that has
    /// ever changed.
    Unknown(Box<Frozen>),
}

impl EndedSince {
    fn read(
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
            return Err(gap("that position is of another cluster"));
        }
        if after.index < state.revocations_floor() {
            return Err(gap(
                "the cluster no longer has every revocation since that position",
            ));
        }
        if after.index > position.index {
            return Err(gap("the cluster has not reached that position"));
        }
        let early_ends = state.early_ends_after(after.index).ok_or_else(|| {
            gap("the cluster no longer has every session that was deleted or shortened since that position")
        })?;
        let known = if after == position {
            Some(Vec::new())
        } else {
            since.and_then(|since| state.sessions_changed_after(after.index, since))
        };
        let all = state
            .policies_after(after.index)
            .map(|policies| policies.cloned().collect::<Vec<_>>());
        let policies = all.clone().unwrap_or_else(|| vec![state.policy().clone()]);
        Ok(Self {
            after,
            position,
            revocations: state.revocations_after(after.index, position.index, ENTRIES_MAX + 1),
            changed: known.map_or_else(
                || ChangedSessions::Unknown(Box::new(state.frozen())),
                |known| {
                    ChangedSessions::Known(
                        known
                            .iter()
                            .map(|session| changed_session(session))
                            .collect(),
                    )
                },
            ),
            early_ends: early_ends.into_iter().map(early_end).collect(),
            stored_below: state
                .stolen_ended()
                .map(|ended| ended.index)
                .filter(|index| *index > after.index)
                .max(state.users_changed_after(after.index)),
            api_keys: state
                .api_keys_after(None, usize::MAX)
                .iter()
                .map(|key| existing_api_key(key))
                .collect(),
            policy: ExportedPolicy {
                version: state.policy_in_force().version,
                session_ttl_max_ms: lowest_ttl_max_ms(&policies, state.longest_jwt_ttl_seconds()),
                idle_timeout_max_ms: policies
                    .iter()
                    .filter_map(|policy| policy.idle_timeout_max_ms)
                    .min(),
                of_all: all.is_some(),
            },
        })
    }
}

/// Returns the lowest cap on an extended session's TTL across `policies`, the last of which is
/// current. A session lasts at least as long as its longest JWT. That lifetime is unknown for
/// earlier policies, so their JWT TTL is used as a lower bound.
fn lowest_ttl_max_ms(policies: &[Arc<Policy>], longest_jwt_seconds: u64) -> u64 {
    let longest = |nth: usize, policy: &Policy| {
        if nth + 1 == policies.len() {
            longest_jwt_seconds
        } else {
            policy.jwt_ttl_seconds
        }
    };
    let limits = policies.iter().enumerate().map(|(nth, policy)| {
        policy
            .session_ttl_max_ms
            .max(longest(nth, policy).saturating_mul(1_000))
    });
    limits.min().unwrap_or(0)
}

fn gap(why: &str) -> Problem {
    Problem::new(
        Kind::Conflict,
        format!("{why}: make a new backup, and begin a new export before it"),
    )
}

fn changed_session(session: &Session) -> ChangedSession {
    ChangedSession {
        session_id: AsText(session.id),
        fingerprint: AsText(Fingerprint::of_session(session)),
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
        fingerprint: AsText(Fingerprint::of_api_key(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_jwts_raise_no_earlier_limit() {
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
