//! Replays later revocations from an export or the revocation log onto a backup's state.

use super::part::{Part, fingerprints};
use crate::boot::BootError;
use crate::boot::backups::inventory::Destination;
use crate::boot::backups::parts::{self, Gap, RevocationLogFile};
use curfew_backup::{
    BackupError, BackupHeader, EndedStep, ExistingApiKey, ExportError, ExportLines, ExportPart,
    ExportedPolicy,
};
use curfew_model::codec::SEQUENCE_IDS_LEVEL;
use curfew_model::domain::{
    AllScope, ApiKey, Fingerprint, LogIndex, Position, RevocationScope, Timestamp,
};
use curfew_state::State;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

/// If a backup is this much newer than the revocation log, logging had stopped.
const PART_AGE_MAX_MS: u64 = 10_000;

/// The changes since a backup, according to an export, a revocation log, or an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exported {
    /// Whether every policy change since the backup is known. If not, all sessions are revoked.
    pub has_all_policies: bool,
    /// All revocations acknowledged before this time are included.
    pub until: Timestamp,
    pub kept_visitors: u64,
    /// The number of sessions that have ended since the backup.
    pub ended: u64,
    /// The number of API keys revoked or rotated since the backup.
    pub api_keys_revoked: u64,
    /// Warnings about missing revocations and other clusters at the destination.
    pub warnings: Vec<String>,
}

/// Replays an export onto a backup's state. `now` is the local wall clock time.
///
/// # Errors
/// Fails if the export is corrupt, belongs to another cluster, or doesn't cover the backup's
/// position.
pub(super) fn end_exported(
    state: &mut State,
    taken: Position,
    path: &Path,
    now: Timestamp,
) -> Result<Exported, BootError> {
    let refuse = |why: String| BootError::Restore(format!("{} {why}", path.display()));
    let unusable = |error: ExportError| refuse(error.to_string());
    let file = File::open(path).map_err(|error| unusable(error.into()))?;
    let mut lines = ExportLines::begin(BufReader::new(file)).map_err(unusable)?;
    let start = lines.start;
    if start.cluster != taken.cluster {
        return Err(refuse(format!(
            "is an export of the cluster {}, but the backup is of the cluster {}",
            start.cluster, taken.cluster
        )));
    }
    if start.index > taken.index {
        return Err(refuse(format!(
            "begins at {start}, after the backup, which was made at {taken}: name an export that began before the backup"
        )));
    }
    let (mut changes, mut api_keys) = (Changes::begin(state, taken.index, now), Vec::new());
    while let Some(mut part) = lines.next_part().map_err(unusable)? {
        api_keys = part.api_keys.take().unwrap_or(api_keys);
        changes.end(part);
    }
    let Some(until) = lines.until else {
        return Err(refuse(
            "has only its beginning, from before the backup: continue it with `curfew revocations export`, or name another export".to_owned(),
        ));
    };
    if lines.position.index < taken.index {
        return Err(refuse(format!(
            "ends at {}, before the backup, which was made at {taken}: name an export that reaches further",
            lines.position
        )));
    }
    changes.keep_api_keys(&api_keys);
    changes.state.end_linked_without_user(until);
    Ok(changes.finish(until, Vec::new()))
}

/// Like [`replay_export`], but reads the cluster's revocation log. Returns `None` if there is none.
///
/// # Errors
/// The log has a gap, or an unreadable file may contain revocations that no other file has.
pub(super) fn end_by_parts(
    state: &mut State,
    (backup, made_at): (Position, Timestamp),
    Destination {
        files,
        path,
        secrets,
    }: &Destination,
    log_files: &[RevocationLogFile],
    now: Timestamp,
) -> Result<Option<Exported>, BootError> {
    let refuse = |why: String| {
        let otherwise = "To restore without the sessions, specify a single backup file";
        BootError::Restore(format!("{why}. {otherwise}"))
    };
    let needed = parts::after(log_files.to_vec(), backup);
    let (mut changes, mut furthest, mut unread) =
        (Changes::begin(state, backup.index, now), None, Vec::new());
    let joined = parts::join(&needed, backup.index, |part| {
        match Part::read(files, part, secrets.as_deref()).and_then(|it| changes.take_part(it)) {
            Ok(header) => {
                furthest = furthest.max(Some((header.index, header.at)));
                Some(header.index)
            }
            Err(error) => {
                unread.push((part.clone(), format!("{} {error}", part.path.display())));
                None
            }
        }
    });
    let (Ok(reached) | Err(Gap(reached, _))) = joined;
    let may_have_more = |part: &RevocationLogFile| match files.header(&part.path) {
        Ok(header) => header.index > reached,
        Err(_) => part.next_after.is_none_or(|next| next > reached),
    };
    if let Some((_, why)) = unread
        .iter()
        .find(|(part, _)| furthest.is_none() || may_have_more(part))
    {
        let without = "If you remove it and all later files, their logouts are undone";
        return Err(refuse(format!(
            "{why}. No other file contains its logouts. {without}"
        )));
    }
    joined.map_err(|Gap(after, to)| {
        refuse(format!(
            "the revocation log in {} has a gap between entries {after} and {to}. Use a later backup, or add the missing files from another copy",
            path.display()
        ))
    })?;
    let Some((_, until)) = furthest else {
        return Ok(None);
    };
    let harmless = |(_, why)| format!("{why}. The backup or other files contain its logouts");
    let mut warnings: Vec<_> = unread.into_iter().map(harmless).collect();
    if made_at.ms_since(until) > PART_AGE_MAX_MS {
        warnings.push(format!(
            "the logouts there end at {until}, before the backup was made, so no logout after the backup is known. \
             Was backup.revocations off? To end all sessions, name the file of the backup alone"
        ));
    }
    Ok(Some(changes.finish(until, warnings)))
}

/// Applies later changes to a backup's state. Duplicate changes are harmless.
struct Changes<'a> {
    state: &'a mut State,
    backup: LogIndex,
    now: Timestamp,
    active_before: u64,
    limits: Limits,
    /// If set, explains why early expirations of stored sessions are unknown.
    lacks_early_ends: Option<&'static str>,
    api_keys_revoked: u64,
}

impl<'a> Changes<'a> {
    fn begin(state: &'a mut State, backup: LogIndex, now: Timestamp) -> Self {
        let (active_before, limits) = (state.count_active_at(now), Limits::from_state(state));
        Self {
            lacks_early_ends: (!state.has_level(SEQUENCE_IDS_LEVEL))
                .then_some("the backup was made while a node ran an earlier release"),
            state,
            backup,
            now,
            active_before,
            limits,
            api_keys_revoked: 0,
        }
    }

    fn take_part(&mut self, part: Part) -> Result<BackupHeader, BackupError> {
        if part.header.index > self.backup {
            let stays = |key: &ApiKey| !part.lacks(key) && !part.has_another_secret_for(key);
            self.api_keys_revoked += self.state.retain_api_keys(stays);
        }
        let mut steps = part.steps;
        steps.retain(|it| it.export.position.0.index > self.backup);
        for EndedStep {
            export,
            without_user,
            provider_logouts,
        } in steps
        {
            match without_user {
                Some(ids) => ids
                    .iter()
                    .for_each(|id| self.state.end_session(&id.0, export.until.0)),
                None => self.state.end_all_without_user(export.until.0),
            }
            for logout in provider_logouts {
                self.state
                    .keep_provider_logout(&logout)
                    .map_err(|_| BackupError::Damaged)?;
            }
            self.end(export);
        }
        Ok(part.header)
    }

    fn end(&mut self, part: ExportPart) {
        if part.position.0.index <= self.backup {
            return;
        }
        self.limits.take(part.policy);
        for revocation in part.revocations {
            self.state.end_revoked(&revocation.into(), part.until.0);
        }
        if let Some(rev_below) = part.stored_sessions_below.filter(|it| *it > self.backup) {
            self.state.end_stored(rev_below, part.until.0);
        }
        if part.early_ends.is_none() {
            self.lacks_early_ends
                .get_or_insert("an earlier release has written the export");
        }
        for end in part.early_ends.into_iter().flatten() {
            self.state
                .end_early(&end.session_id.0, end.expires_at.0, part.until.0);
        }
        for session in part.sessions {
            self.state
                .end_changed(&session.session_id.0, session.fingerprint.0, part.until.0);
        }
    }

    fn keep_api_keys(&mut self, existing: &[ExistingApiKey]) {
        let existing = fingerprints(existing);
        self.api_keys_revoked += self
            .state
            .retain_api_keys(|key| existing.get(&key.id) == Some(&Fingerprint::of_api_key(key)));
    }

    fn finish(self, until: Timestamp, mut warnings: Vec<String>) -> Exported {
        self.limits.apply(self.state, until);
        let now = self.now.max(until);
        let (kept, stored) = (
            self.state.count_active_at(now),
            self.state.count_stored(|_| true, now),
        );
        if let Some(why) = self.lacks_early_ends.filter(|_| stored > 0) {
            let names = (self.state.stored_counts().keys())
                .filter(|name| self.state.count_stored(|it| it == *name, now) > 0)
                .cloned()
                .collect::<Vec<_>>()
                .join(", ");
            warnings.push(format!(
                "{why}. So a stored session returns if the application has shortened its lifetime since, has made its value \
                 unreadable for Curfew, or has deleted it while it had no user. Stored sessions that stay: {stored}. To end them after the start, run \
                 `curfew session revoke --application NAME` for each of these: {names}"
            ));
        }
        Exported {
            has_all_policies: !self.limits.is_incomplete,
            until,
            kept_visitors: self.state.count_visitors_at(now),
            ended: self.active_before.saturating_sub(kept),
            api_keys_revoked: self.api_keys_revoked,
            warnings,
        }
    }
}

/// The strictest limits of any policy since the backup. Extending a session under that policy may
/// have shortened it to these limits.
struct Limits {
    version: u64,
    session_ttl_max_ms: u64,
    idle_timeout_max_ms: Option<u64>,
    /// Whether the export missed a short-lived policy, in which case all sessions are revoked.
    is_incomplete: bool,
}

impl Limits {
    fn from_state(state: &State) -> Self {
        let policy = state.policy();
        let session_ttl_max_ms = policy
            .session_ttl_max_ms
            .max(state.longest_jwt_ttl_seconds().saturating_mul(1_000));
        let version = state.policy_in_force().version;
        Self {
            version,
            session_ttl_max_ms,
            idle_timeout_max_ms: policy.idle_timeout_max_ms,
            is_incomplete: false,
        }
    }

    fn take(&mut self, policy: ExportedPolicy) {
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
            state.end_revoked(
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
    use curfew_backup::ExportFile;
    use curfew_model::as_text::AsText;
    use curfew_model::domain::ClusterId;

    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

    /// Replays an export of indexes 10 to 20 onto an empty backup.
    fn outcome(cluster: ClusterId, backup_index: u64) -> Result<Exported, String> {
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
        end_exported(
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
    fn export_must_contain_the_backup() {
        for index in [10, 15, 20] {
            assert_eq!(
                outcome(CLUSTER, index).unwrap().until,
                Timestamp(1_767_261_700_000)
            );
        }
        assert!(
            outcome(CLUSTER, 9)
                .unwrap_err()
                .contains("begins at 7f3ac210.10, after the backup")
        );
        assert!(
            outcome(CLUSTER, 21)
                .unwrap_err()
                .contains("ends at 7f3ac210.20, before the backup")
        );
        assert!(
            outcome(ClusterId(1), 15)
                .unwrap_err()
                .contains("is an export of the cluster 00000001")
        );
    }

    #[test]
    fn lowest_limits_count() {
        let policy = |version, session_ttl_max_ms, idle_timeout_max_ms| ExportedPolicy {
            version,
            session_ttl_max_ms,
            idle_timeout_max_ms,
            of_all: false,
        };
        let mut limits = Limits {
            version: 3,
            session_ttl_max_ms: 50,
            idle_timeout_max_ms: None,
            is_incomplete: false,
        };
        for later in [
            policy(3, 50, None),
            policy(4, 20, Some(9)),
            policy(5, 70, None),
        ] {
            limits.take(later);
        }
        assert_eq!(
            (
                limits.session_ttl_max_ms,
                limits.idle_timeout_max_ms,
                limits.is_incomplete
            ),
            (20, Some(9), false)
        );
        limits.take(ExportedPolicy {
            of_all: true,
            ..policy(7, 15, None)
        });
        assert_eq!(
            (limits.session_ttl_max_ms, limits.is_incomplete),
            (15, false),
            "the part knows policy 6 too"
        );
        limits.take(policy(9, 70, None));
        assert!(limits.is_incomplete, "no part shows policy 8");
    }
}
