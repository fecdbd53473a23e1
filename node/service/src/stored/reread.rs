//! Reindexes the stored sessions after an application's fields change.
//!
//! The leader scans all of them. A session that is used before the scan reaches it is reindexed
//! immediately, so a revocation takes effect on the next page load.

use super::handle::StoredSessions;
use super::move_keys::move_all;
use super::value::ValueReader;
use crate::error::Problem;
use crate::node::Service;
use crate::write::propose_as_node;
use curfew_model::command::{Command, LISTED_MAX, Outcome, PeriodicTask, Reread};
use curfew_model::domain::{LogIndex, Session, TokenHash};
use curfew_platform::clock::wait;
use curfew_state::{Reindex, SessionData};
use std::sync::{Arc, Weak};
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::service::stored::reread";

const PAUSE: Duration = Duration::from_millis(250);
/// Maximum sessions scanned per log entry.
const STEP_MAX: usize = 1_000;

/// Runs until the node stops. Progress is stored in the replicated state, so a new leader resumes
/// the reindex.
pub async fn reindex_while_leading(service: Weak<Service>) {
    let mut has_warned = false;
    while let Some(service) = service.upgrade() {
        let (reindex, moving) = {
            let state = service.cluster.view().read();
            (
                state.reindex(),
                state.moving_stores().cloned().collect::<Vec<_>>(),
            )
        };
        let may_reindex = service.cluster.is_leader() && service.actors.runs(PeriodicTask::Reindex);
        // Convert keys first, so that the reindex doesn't assign a user to a key that is about to
        // become a non-session key.
        let mut failed = None;
        for store in moving.into_iter().filter(|_| may_reindex) {
            failed = move_all(service.clone(), store).await.err().or(failed);
        }
        if let Some(problem) = failed.as_ref().filter(|_| !has_warned) {
            let error = problem.detail();
            tracing::warn!(target: LOG_TARGET, error, "a stored key cannot be converted to match the new patterns yet");
        }
        has_warned = failed.is_some();
        let has_advanced = match reindex.filter(|_| may_reindex) {
            Some(reindex) => step(service, reindex).await,
            None => {
                drop(service);
                false
            }
        };
        if !has_advanced {
            wait::sleep(PAUSE).await;
        }
    }
}

/// Returns whether the reindex made progress.
async fn step(service: Arc<Service>, reindex: Reindex) -> bool {
    let cluster = service.cluster.clone();
    let Ok(reread) = tokio::task::spawn_blocking(move || read_next(&service, reindex)).await else {
        return false;
    };
    let done = propose_as_node(&cluster, Command::Reread(reread)).await;
    let now = cluster.view().read().reindex();
    if now.is_none() {
        tracing::info!(target: LOG_TARGET, "the stored sessions were reindexed");
    }
    done.is_ok_and(|done| now != Some(reindex) || matches!(done.outcome, Outcome::Count(1..)))
}

fn read_next(service: &Service, reindex: Reindex) -> Reread {
    let (now, state) = (service.cluster.now(), service.cluster.view().read());
    let (page, mut next) =
        state.stored_page(|it| it.rev < reindex.index, now, reindex.next, STEP_MAX);
    let reader = |(session, _): &(Arc<Session>, SessionData)| {
        (
            service.value_reader(&state, &session.client_id),
            state.link(session.rev).is_some(),
        )
    };
    let readers: Vec<(ValueReader, bool)> = page.iter().map(reader).collect();
    drop(state);
    let mut sessions = Vec::new();
    for ((session, data), (reader, is_linked)) in page.iter().zip(readers) {
        if sessions.len() == LISTED_MAX {
            next = Some(session.rev);
            break;
        }
        let key = service.key_of(session, data);
        sessions.extend(reader.reread(key.as_deref(), session, data, is_linked));
    }
    Reread {
        reindex: reindex.index,
        sessions,
        next: Some(next.unwrap_or(LogIndex::MAX)),
    }
}

impl StoredSessions<'_> {
    /// Reindexes the session at a key if the running reindex has not reached it yet.
    pub(super) async fn reread_if_due(self, key: &[u8], token: &TokenHash) -> Result<(), Problem> {
        while let Some(reread) = self.due_reread(key, token) {
            self.write_for_a_read(Command::Reread(reread)).await?;
            self.call.must_be_recent()?;
        }
        Ok(())
    }

    /// During a reindex, returns the start index of the session at a key if its record matches its
    /// value. Otherwise returns 0.
    pub(super) fn checked_rev(self, key: &[u8], token: &TokenHash) -> LogIndex {
        let rev = {
            let state = self.call.state();
            state
                .reindex()
                .and_then(|_| Some(state.session_by_token(token)?.rev))
        };
        rev.filter(|_| self.due_reread(key, token).is_none())
            .unwrap_or(0)
    }

    fn due_reread(self, key: &[u8], token: &TokenHash) -> Option<Reread> {
        let state = self.call.state();
        state.reindex()?;
        let session = state.active_by_token(token, self.call.now())?;
        let (reindex, data) = (state.reindex_before(session.rev)?, state.data(session.rev)?);
        let reader = self.call.service.value_reader(&state, &session.client_id);
        let is_linked = state.link(session.rev).is_some();
        drop(state);
        Some(Reread {
            reindex: reindex.index,
            sessions: vec![reader.reread(Some(key), &session, &data, is_linked)?],
            next: None,
        })
    }
}
