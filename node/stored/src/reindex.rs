//! Reindexes the stored sessions after an application's fields change.
//!
//! The leader scans all of them. A session that is used before the scan reaches it is reindexed
//! immediately, so a revocation takes effect on the next page load.
//!
//! `state/src/apply/stored/fields.rs` applies the results.

use crate::handle::StoredSessions;
use crate::handle::decrypt_session_key;
use crate::key_conversion::convert_all_keys;
use crate::value_reader::ValueReader;
use crate::value_reader::value_reader;
use curfew_model::command::{Command, LISTED_SESSIONS_MAX, Outcome, PeriodicTask, Reread};
use curfew_model::domain::{LogIndex, Session, TokenHash};
use curfew_platform::clock::wait;
use curfew_service::error::Problem;
use curfew_service::service::Service;
use curfew_service::write::propose_as_node;
use curfew_state::{Reindex, SessionData};
use std::sync::{Arc, Weak};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum sessions scanned per log entry.
const BATCH_MAX: usize = 1_000;

/// Runs until the node stops. Progress is stored in the replicated state, so a new leader resumes
/// the reindex.
pub async fn reindex_while_leading(service: Weak<Service>) {
    let mut has_warned = false;
    while let Some(service) = service.upgrade() {
        let (reindex, converting_stores) = {
            let state = service.cluster.view().read();
            (
                state.reindex(),
                state.migrating_stores().cloned().collect::<Vec<_>>(),
            )
        };
        let may_reindex =
            service.cluster.is_leader() && service.actors.is_task_enabled(PeriodicTask::Reindex);
        // Convert keys first, so that the reindex doesn't assign a user to a key that is about to
        // become a non-session key.
        let mut last_error = None;
        for store in converting_stores.into_iter().filter(|_| may_reindex) {
            last_error = convert_all_keys(service.clone(), store)
                .await
                .err()
                .or(last_error);
        }
        if let Some(problem) = last_error.as_ref().filter(|_| !has_warned) {
            let error = problem.detail();
            tracing::warn!(
                error,
                "a stored key cannot be converted to match the new patterns yet"
            );
        }
        has_warned = last_error.is_some();
        let has_advanced = match reindex.filter(|_| may_reindex) {
            Some(reindex) => reindex_batch(service, reindex).await,
            None => {
                drop(service);
                false
            }
        };
        if !has_advanced {
            wait::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns whether the reindex made progress.
async fn reindex_batch(service: Arc<Service>, reindex: Reindex) -> bool {
    let cluster = service.cluster.clone();
    let Ok(command) = tokio::task::spawn_blocking(move || read_next_batch(&service, reindex)).await
    else {
        return false;
    };
    let result = propose_as_node(&cluster, Command::Reread(command)).await;
    let current = cluster.view().read().reindex();
    if current.is_none() {
        tracing::info!("the stored sessions were reindexed");
    }
    result.is_ok_and(|applied| {
        current != Some(reindex) || matches!(applied.outcome, Outcome::Count(1..))
    })
}

fn read_next_batch(service: &Service, reindex: Reindex) -> Reread {
    let now = service.cluster.now();
    let state = service.cluster.view().read();
    let (page, mut next) = state.stored_sessions_page(
        |session| session.rev < reindex.index,
        now,
        reindex.next,
        BATCH_MAX,
    );
    let reader = |(session, _): &(Arc<Session>, SessionData)| {
        (
            value_reader(service, &state, &session.client_id),
            state.link(session.rev).is_some(),
        )
    };
    let readers: Vec<(ValueReader, bool)> = page.iter().map(reader).collect();
    drop(state);
    let mut sessions = Vec::new();
    for ((session, data), (reader, is_linked)) in page.iter().zip(readers) {
        if sessions.len() == LISTED_SESSIONS_MAX {
            next = Some(session.rev);
            break;
        }
        let key = decrypt_session_key(service, session, data);
        sessions.extend(reader.reindex(key.as_deref(), session, data, is_linked));
    }
    Reread {
        reindex: reindex.index,
        sessions,
        next: Some(next.unwrap_or(LogIndex::MAX)),
    }
}

impl StoredSessions<'_> {
    /// Reindexes the session at a key if the running reindex has not reached it yet.
    pub(crate) async fn reindex_if_needed(
        self,
        key: &[u8],
        token: &TokenHash,
    ) -> Result<(), Problem> {
        while let Some(command) = self.pending_reindex_command(key, token) {
            Box::pin(self.write_before_read(Command::Reread(command))).await?;
            self.call.ensure_within_deadline()?;
        }
        Ok(())
    }

    /// During a reindex, returns the start index of the session at a key if its record matches its
    /// value. Otherwise returns 0.
    pub(crate) fn reindexed_rev(self, key: &[u8], token: &TokenHash) -> LogIndex {
        let rev = {
            let state = self.call.state();
            state
                .reindex()
                .and_then(|_| Some(state.session_by_token(token)?.rev))
        };
        rev.filter(|_| self.pending_reindex_command(key, token).is_none())
            .unwrap_or(0)
    }

    fn pending_reindex_command(self, key: &[u8], token: &TokenHash) -> Option<Reread> {
        let state = self.call.state();
        state.reindex()?;
        let session = state.active_session_by_token(token, self.call.now())?;
        let reindex = state.pending_reindex(session.rev)?;
        let data = state.session_data(session.rev)?;
        let reader = value_reader(self.call.service, &state, &session.client_id);
        let is_linked = state.link(session.rev).is_some();
        drop(state);
        Some(Reread {
            reindex: reindex.index,
            sessions: vec![reader.reindex(Some(key), &session, &data, is_linked)?],
            next: None,
        })
    }
}
