//! Applies the revocation log that another cluster wrote with version 0.2.0.
//!
//! After a restore or a recovery, two clusters may have had the same sessions and API keys. A
//! revocation in either cluster must be honored.

use super::part::Part;
use crate::boot::backups::files::BackupFiles;
use crate::boot::backups::parts::RevocationLogFile;
use curfew_backup::EndedStep;
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{ApiKey, Timestamp};
use curfew_state::State;
use std::collections::BTreeSet;

/// Revokes the sessions listed in another cluster's revocation log. Returns warnings for the
/// operator.
pub(super) fn end_by_other_cluster(
    state: &mut State,
    (files, parts): (&BackupFiles, &[RevocationLogFile]),
    ring: Option<&SecretRing>,
    now: Timestamp,
) -> Vec<String> {
    let Some(RevocationLogFile { cluster, .. }) = parts.first() else {
        return Vec::new();
    };
    let active_before = state.count_active_at(now);
    let (mut until, mut missing_keys, mut unread) = (None, BTreeSet::new(), None);
    let api_keys = state.api_keys_after(None, usize::MAX);
    for file in parts {
        match Part::read(files, file, ring) {
            Ok(part) => {
                until = until.max(Some(part.header.at));
                // Only warn about these keys, because the other cluster may never have had them.
                let missing = api_keys.iter().filter(|key| may_have_ended(&part, key));
                missing_keys.extend(missing.map(|key| &key.name));
                for step in part.steps {
                    end_named_sessions(state, step);
                }
            }
            Err(error) => unread = Some(format!("{} {error}", file.path.display())),
        }
    }
    let ended = active_before.saturating_sub(state.count_active_at(now));

    let mut warnings = Vec::new();
    if let Some(until) = until {
        warnings.push(format!(
            "the cluster {cluster} has also stored logouts there, until {until}. Sessions that end only for that reason: {ended}. \
             If both clusters have run with the same sessions, further ones may be missing, such as those that it has deleted: \
             revoke those again"
        ));
    }
    warnings.extend(missing_keys.iter().map(|name| {
        format!("the cluster {cluster} does not accept the API key {name}: if you have revoked or rotated it there, do that again")
    }));
    warnings.extend(unread.map(|why| {
        format!("{why}. So logouts of the cluster {cluster} are not known, and do not count")
    }));
    warnings
}

fn may_have_ended(part: &Part, key: &ApiKey) -> bool {
    let is_older = |at: Timestamp| at <= part.header.at;
    is_older(key.created_at) && part.lacks(key)
        || is_older(key.rotated_at.unwrap_or(key.created_at)) && part.has_another_secret_for(key)
}

/// Ignores token and claim changes, because either cluster's could be newer. Also ignores blanket
/// revocations of stored or anonymous sessions, which would affect sessions that only the backup's
/// cluster has.
fn end_named_sessions(state: &mut State, step: EndedStep) {
    let at = step.export.until.0;
    for revocation in step.export.revocations {
        state.end_revoked(&revocation.into(), at);
    }
    for end in step.export.early_ends.into_iter().flatten() {
        state.end_early(&end.session_id.0, end.expires_at.0, at);
    }
    for id in step.without_user.into_iter().flatten() {
        state.end_session(&id.0, at);
    }
}
