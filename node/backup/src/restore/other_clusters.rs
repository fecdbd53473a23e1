//! Applies the revocation log that another cluster wrote with version 0.2.0.
//!
//! After a restore or a recovery, two clusters may have had the same sessions and API keys. A
//! revocation in either cluster must be honored.

use super::log_file::LogFileContents;
use crate::destination::files::BackupFiles;
use crate::destination::revocation_log::RevocationLogFile;
use crate::format::RevocationLogRecord;
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{ApiKey, Timestamp};
use curfew_state::State;
use std::collections::BTreeSet;

/// Revokes the sessions in another cluster's revocation log. Returns warnings for the operator.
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
