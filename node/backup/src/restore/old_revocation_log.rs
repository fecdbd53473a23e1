//! Replays the revocation log of version 0.2.0 (`destination/old_formats.rs`) onto a backup's state.

use super::revocation_replay::{Replay, ReplaySummary};
use crate::RestoreError;
use crate::destination::files::BackupFiles;
use crate::destination::inventory::Destination;
use crate::destination::old_formats::{
    self, Gap, LogFileContents, RevocationLogFile, RevocationLogRecord,
};
use crate::format::{BackupError, BackupHeader};
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{ApiKey, Position, Timestamp};
use curfew_state::State;
use std::collections::BTreeSet;

/// Revocation logging is assumed to have stopped if it lags the backup by more than this.
const LOG_AGE_MAX_MS: u64 = 10_000;

/// Replays the cluster's own log. Returns `None` if there is none.
///
/// # Errors
/// The log has a gap, or an unreadable file may contain revocations that no other file has.
pub(super) fn replay_revocation_log(
    state: &mut State,
    (backup, backup_time): (Position, Timestamp),
    Destination {
        files,
        path,
        secrets,
    }: &Destination,
    log_files: &[RevocationLogFile],
    now: Timestamp,
) -> Result<Option<ReplaySummary>, RestoreError> {
    let restore_error = |reason: String| {
        let hint = "To restore without the sessions, specify a single backup file";
        RestoreError(format!("{reason}. {hint}"))
    };
    let needed_files = old_formats::files_after(log_files.to_vec(), backup);
    let mut replay = Replay::new(state, backup.index, now);
    let mut log_end = None;
    let mut unreadable = Vec::new();
    let coverage =
        old_formats::contiguous_end(
            &needed_files,
            backup.index,
            |file| match LogFileContents::read(files, file, secrets.as_deref())
                .and_then(|contents| replay.apply_log_file(contents))
            {
                Ok(header) => {
                    log_end = log_end.max(Some((header.index, header.at)));
                    Some(header.index)
                }
                Err(error) => {
                    unreadable.push((file.clone(), format!("{} {error}", file.path.display())));
                    None
                }
            },
        );
    let (Ok(last_index) | Err(Gap(last_index, _))) = coverage;
    let may_have_more = |file: &RevocationLogFile| match files.header(&file.path) {
        Ok(header) => header.index > last_index,
        Err(_) => file.next_after.is_none_or(|next| next > last_index),
    };
    if let Some((_, reason)) = unreadable
        .iter()
        .find(|(file, _)| log_end.is_none() || may_have_more(file))
    {
        let hint = "If you remove it and all later files, their logouts are undone";
        return Err(restore_error(format!(
            "{reason}. No other file contains its logouts. {hint}"
        )));
    }
    coverage.map_err(|Gap(after, to)| {
        restore_error(format!(
            "the revocation log in {} has a gap between entries {after} and {to}. Use a later backup, or add the missing files from another copy",
            path.display()
        ))
    })?;
    let Some((_, until)) = log_end else {
        return Ok(None);
    };
    let to_warning =
        |(_, reason)| format!("{reason}. The backup or other files contain its logouts");
    let mut warnings: Vec<_> = unreadable.into_iter().map(to_warning).collect();
    if backup_time.ms_since(until) > LOG_AGE_MAX_MS {
        warnings.push(format!(
            "the logouts there end at {until}, before the backup was made, so no logout after the backup is known. \
             Was backup.revocations off? To end all sessions, name the file of the backup alone"
        ));
    }
    Ok(Some(replay.finish(until, warnings)))
}

impl Replay<'_> {
    fn apply_log_file(&mut self, contents: LogFileContents) -> Result<BackupHeader, BackupError> {
        if contents.header.index > self.backup_index {
            let is_valid =
                |key: &ApiKey| !contents.is_key_revoked(key) && !contents.is_key_rotated(key);
            self.api_keys_revoked += self.state.retain_api_keys(is_valid);
        }
        let mut records = contents.records;
        records.retain(|record| record.export.position.0.index > self.backup_index);
        for RevocationLogRecord {
            export,
            without_user,
            provider_logouts,
        } in records
        {
            match without_user {
                Some(ids) => ids
                    .iter()
                    .for_each(|id| self.state.replay_session_end(&id.0, export.until.0)),
                None => self.state.revoke_all_anonymous_sessions(export.until.0),
            }
            for logout in provider_logouts {
                self.state
                    .restore_provider_logout(&logout)
                    .map_err(|_| BackupError::Damaged)?;
            }
            self.apply_export_part(export);
        }
        Ok(contents.header)
    }
}

/// Revokes the sessions in another cluster's revocation log. Returns warnings for the operator.
///
/// After a restore or a recovery, two clusters may have had the same sessions and API keys. A
/// revocation in either cluster must be honored.
pub(super) fn replay_other_cluster_log(
    state: &mut State,
    (files, log_files): (&BackupFiles, &[RevocationLogFile]),
    ring: Option<&SecretRing>,
    now: Timestamp,
) -> Vec<String> {
    let Some(RevocationLogFile { cluster, .. }) = log_files.first() else {
        return Vec::new();
    };
    let active_before = state.count_active_at(now);
    let mut until = None;
    let mut missing_keys = BTreeSet::new();
    let mut read_error = None;
    let api_keys = state.api_keys_after(None, usize::MAX);
    for file in log_files {
        match LogFileContents::read(files, file, ring) {
            Ok(contents) => {
                until = until.max(Some(contents.header.at));
                // Only warn about these keys, because the other cluster may never have had them.
                let missing = api_keys.iter().filter(|key| may_be_revoked(&contents, key));
                missing_keys.extend(missing.map(|key| &key.name));
                for record in contents.records {
                    revoke_listed_sessions(state, record);
                }
            }
            Err(error) => read_error = Some(format!("{} {error}", file.path.display())),
        }
    }
    let revoked_count = active_before.saturating_sub(state.count_active_at(now));

    let mut warnings = Vec::new();
    if let Some(until) = until {
        warnings.push(format!(
            "the cluster {cluster} has also stored logouts there, until {until}. Sessions that end only for that reason: {revoked_count}. \
             If both clusters have run with the same sessions, further ones may be missing, such as those that it has deleted: \
             revoke those again"
        ));
    }
    warnings.extend(missing_keys.iter().map(|name| {
        format!("the cluster {cluster} does not accept the API key {name}: if you have revoked or rotated it there, do that again")
    }));
    warnings.extend(read_error.map(|reason| {
        format!("{reason}. So logouts of the cluster {cluster} are not known, and do not count")
    }));
    warnings
}

fn may_be_revoked(contents: &LogFileContents, key: &ApiKey) -> bool {
    let is_older = |at: Timestamp| at <= contents.header.at;
    is_older(key.created_at) && contents.is_key_revoked(key)
        || is_older(key.rotated_at.unwrap_or(key.created_at)) && contents.is_key_rotated(key)
}

/// Ignores token and claim changes, because either cluster's could be newer. Also ignores blanket
/// revocations of stored or anonymous sessions, which would affect sessions that only the backup's
/// cluster has.
fn revoke_listed_sessions(state: &mut State, record: RevocationLogRecord) {
    let at = record.export.until.0;
    for revocation in record.export.revocations {
        state.replay_revocation(&revocation.into(), at);
    }
    for expiry in record.export.early_ends.into_iter().flatten() {
        state.replay_early_expiry(&expiry.session_id.0, expiry.expires_at.0, at);
    }
    for id in record.without_user.into_iter().flatten() {
        state.replay_session_end(&id.0, at);
    }
}
