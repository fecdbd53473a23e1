//! Replays later revocations from an export onto a backup's state.
//!
//! `state/src/early_expiry.rs` tracks the stored sessions that an export must also end.

use crate::RestoreError;
use crate::format::{ExistingApiKey, ExportError, ExportPart, ExportReader, ExportedPolicy};
use curfew_model::domain::{AllScope, Fingerprint, LogIndex, Position, RevocationScope, Timestamp};
use curfew_state::State;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

/// The changes since a backup, according to an export, a revocation log, or an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplaySummary {
    /// Whether every policy change since the backup is known. If not, all sessions are revoked.
    pub has_all_policies: bool,
    /// All revocations acknowledged before this time are included.
    pub until: Timestamp,
    pub retained_anonymous_sessions: u64,
    /// The number of sessions that have ended since the backup.
    pub ended_sessions: u64,
    /// The number of API keys revoked or rotated since the backup.
    pub api_keys_revoked: u64,
    /// Warnings about missing revocations and other clusters at the destination.
    pub warnings: Vec<String>,
}

/// Replays an export onto a backup's state. `now` is the local wall clock time.
pub(super) fn replay_export(
    state: &mut State,
    backup: Position,
    path: &Path,
    now: Timestamp,
) -> Result<ReplaySummary, RestoreError> {
    let restore_error = |reason: String| RestoreError(format!("{} {reason}", path.display()));
    let export_error = |error: ExportError| restore_error(error.to_string());
    let file = File::open(path).map_err(|error| export_error(error.into()))?;
    let mut reader = ExportReader::new(BufReader::new(file)).map_err(export_error)?;
    let start = reader.start;
    if start.cluster != backup.cluster {
        return Err(restore_error(format!(
            "is an export of the cluster {}, but the backup is of the cluster {}",
            start.cluster, backup.cluster
        )));
    }
    if start.index > backup.index {
        return Err(restore_error(format!(
            "begins at {start}, after the backup, which was made at {backup}: name an export that began before the backup"
        )));
    }
    let mut replay = Replay::new(state, backup.index, now);
    let mut api_keys = Vec::new();
    while let Some(mut part) = reader.next_part().map_err(export_error)? {
        api_keys = part.api_keys.take().unwrap_or(api_keys);
        replay.apply_export_part(part);
    }
    let Some(until) = reader.until else {
        return Err(restore_error(
            "has only its beginning, from before the backup: continue it with `curfew revocations export`, or name another export".to_owned(),
        ));
    };
    if reader.position.index < backup.index {
        return Err(restore_error(format!(
            "ends at {}, before the backup, which was made at {backup}: name an export that reaches further",
            reader.position
        )));
    }
    replay.retain_api_keys(&api_keys);
    replay.state.revoke_linked_anonymous_sessions(until);
    Ok(replay.finish(until, Vec::new()))
}

/// Applies later changes to a backup's state. Duplicate changes are harmless.
pub(super) struct Replay<'a> {
    pub(super) state: &'a mut State,
    pub(super) backup_index: LogIndex,
    now: Timestamp,
    active_before: u64,
    limits: StrictestLimits,
    /// If set, explains why early expirations of stored sessions are unknown.
    missing_expirations_reason: Option<&'static str>,
    pub(super) api_keys_revoked: u64,
}

impl<'a> Replay<'a> {
    pub(super) fn new(state: &'a mut State, backup_index: LogIndex, now: Timestamp) -> Self {
        let active_before = state.count_active_at(now);
        let limits = StrictestLimits::from_state(state);
        Self {
            missing_expirations_reason: (!state.records_early_expiries())
                .then_some("the backup was made while a node ran an earlier release"),
            state,
            backup_index,
            now,
            active_before,
            limits,
            api_keys_revoked: 0,
        }
    }

    pub(super) fn apply_export_part(&mut self, part: ExportPart) {
        if part.position.0.index <= self.backup_index {
            return;
        }
        self.limits.merge(part.policy);
        for revocation in part.revocations {
            self.state
                .replay_revocation(&revocation.into(), part.until.0);
        }
        if let Some(rev_below) = part
            .stored_sessions_below
            .filter(|index| *index > self.backup_index)
        {
            self.state.revoke_stored_sessions(rev_below, part.until.0);
        }
        if part.early_ends.is_none() {
            self.missing_expirations_reason
                .get_or_insert("an earlier release has written the export");
        }
        for expiry in part.early_ends.into_iter().flatten() {
            self.state
                .replay_early_expiry(&expiry.session_id.0, expiry.expires_at.0, part.until.0);
        }
        for session in part.sessions {
            self.state.revoke_if_changed(
                &session.session_id.0,
                session.fingerprint.0,
                part.until.0,
            );
        }
    }

    fn retain_api_keys(&mut self, existing: &[ExistingApiKey]) {
        let existing = ExistingApiKey::fingerprints(existing);
        self.api_keys_revoked += self
            .state
            .retain_api_keys(|key| existing.get(&key.id) == Some(&Fingerprint::from_api_key(key)));
    }

    pub(super) fn finish(self, until: Timestamp, mut warnings: Vec<String>) -> ReplaySummary {
        self.limits.apply(self.state, until);
        let now = self.now.max(until);
        let active_count = self.state.count_active_at(now);
        let stored_count = self.state.count_stored_sessions(|_, _| true, now);
        if let Some(reason) = self.missing_expirations_reason.filter(|_| stored_count > 0) {
            let names = (self.state.stored_counts().keys())
                .filter(|name| {
                    self.state
                        .count_stored_sessions(|application, _| application == *name, now)
                        > 0
                })
                .cloned()
                .collect::<Vec<_>>()
                .join(", ");
            warnings.push(format!(
                "{reason}. So a stored session returns if the application has shortened its lifetime since, has made its value \
                 unreadable for Curfew, or has deleted it while it had no user. Stored sessions that stay: {stored_count}. To end them after the start, run \
                 `curfew session revoke --application NAME` for each of these: {names}"
            ));
        }
        ReplaySummary {
            has_all_policies: !self.limits.is_incomplete,
            until,
            retained_anonymous_sessions: self.state.count_anonymous_at(now),
            ended_sessions: self.active_before.saturating_sub(active_count),
            api_keys_revoked: self.api_keys_revoked,
            warnings,
        }
    }
}

/// The lowest lifetime limits of any policy since the backup. A restore applies them because a
/// session that was renewed under a stricter policy may have had its lifetime shortened.
struct StrictestLimits {
    version: u64,
    session_ttl_max_ms: u64,
    idle_timeout_max_ms: Option<u64>,
    /// Whether the export missed a short-lived policy, in which case all sessions are revoked.
    is_incomplete: bool,
}

impl StrictestLimits {
    fn from_state(state: &State) -> Self {
        let policy = state.policy();
        let session_ttl_max_ms = policy
            .session_ttl_max_ms
            .max(state.longest_jwt_ttl_seconds().saturating_mul(1_000));
        let version = state.active_policy().version;
        Self {
            version,
            session_ttl_max_ms,
            idle_timeout_max_ms: policy.idle_timeout_max_ms,
            is_incomplete: false,
        }
    }

    fn merge(&mut self, policy: ExportedPolicy) {
        self.is_incomplete |= policy.version > self.version + 1 && !policy.of_all;
        self.version = self.version.max(policy.version);
        self.session_ttl_max_ms = self.session_ttl_max_ms.min(policy.session_ttl_max_ms);
        self.idle_timeout_max_ms = self
            .idle_timeout_max_ms
            .into_iter()
            .chain(policy.idle_timeout_max_ms)
            .min();
    }

    fn apply(&self, state: &mut State, until: Timestamp) {
        if self.is_incomplete {
            state.replay_revocation(
                &RevocationScope::All(AllScope {
                    rev_below: u64::MAX,
                }),
                until,
            );
        }
        state.limit_lifetimes(self.session_ttl_max_ms, self.idle_timeout_max_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::ExportFile;
    use curfew_model::domain::ClusterId;
    use curfew_model::serde_string::AsText;

    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

    /// Replays an export of indexes 10 to 20 onto an empty backup.
    fn replay_test_export(cluster: ClusterId, backup_index: u64) -> Result<ReplaySummary, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("export");
        let at = |index| Position { cluster, index };
        let part = ExportPart {
            after: AsText(at(10)),
            position: AsText(at(20)),
            until: AsText(Timestamp(1_767_261_700_000)),
            revocations: Vec::new(),
            sessions: Vec::new(),
            early_ends: Some(Vec::new()),
            stored_sessions_below: None,
            api_keys: Some(Vec::new()),
            policy: ExportedPolicy {
                version: 1,
                session_ttl_max_ms: 1,
                idle_timeout_max_ms: None,
                of_all: true,
            },
        };
        ExportFile::create(&path, at(10))
            .unwrap()
            .append(part)
            .unwrap();
        replay_export(
            &mut State::default(),
            Position {
                cluster: CLUSTER,
                index: backup_index,
            },
            &path,
            Timestamp(0),
        )
        .map_err(|error| error.to_string())
    }

    #[test]
    fn export_must_cover_backup_position() {
        for index in [10, 15, 20] {
            assert_eq!(
                replay_test_export(CLUSTER, index).unwrap().until,
                Timestamp(1_767_261_700_000)
            );
        }
        assert!(
            replay_test_export(CLUSTER, 9)
                .unwrap_err()
                .contains("begins at 7f3ac210.10, after the backup")
        );
        assert!(
            replay_test_export(CLUSTER, 21)
                .unwrap_err()
                .contains("ends at 7f3ac210.20, before the backup")
        );
        assert!(
            replay_test_export(ClusterId(1), 15)
                .unwrap_err()
                .contains("is an export of the cluster 00000001")
        );
    }

    #[test]
    fn merge_keeps_strictest_limits() {
        let policy = |version, session_ttl_max_ms, idle_timeout_max_ms| ExportedPolicy {
            version,
            session_ttl_max_ms,
            idle_timeout_max_ms,
            of_all: false,
        };
        let mut limits = StrictestLimits {
            version: 3,
            session_ttl_max_ms: 50,
            idle_timeout_max_ms: None,
            is_incomplete: false,
        };
        for next_policy in [
            policy(3, 50, None),
            policy(4, 20, Some(9)),
            policy(5, 70, None),
        ] {
            limits.merge(next_policy);
        }
        assert_eq!(
            (
                limits.session_ttl_max_ms,
                limits.idle_timeout_max_ms,
                limits.is_incomplete
            ),
            (20, Some(9), false)
        );
        limits.merge(ExportedPolicy {
            of_all: true,
            ..policy(7, 15, None)
        });
        assert_eq!(
            (limits.session_ttl_max_ms, limits.is_incomplete),
            (15, false),
            "the cumulative limits include policy 6"
        );
        limits.merge(policy(9, 70, None));
        assert!(limits.is_incomplete, "policy 8 is missing");
    }
}
