//! Converts an application's keys between sessions and non-session keys after its patterns change.
//!
//! The leader scans all of the keys. A key that is used before the scan reaches it is converted
//! immediately.
//!
//! `state/src/apply/stored/key_migration.rs` applies each conversion.

use super::handle::{StoredSessions, wrong_application_error};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::service::Service;
use crate::write::propose_as_node;
use curfew_model::command::{
    Command, LISTED_SESSIONS_MAX, MoveKeys, MoveStep, Outcome, SessionConversion,
};
use curfew_model::domain::{NonSessionPatterns, Owner, Session, non_session_slot};
use curfew_platform::random;
use curfew_state::{ApplicationStore, NonSessionValue, SessionData};
use curfew_values::{Inspection, ParseStatus};
use futures::future::join_all;
use std::sync::Arc;

/// The effect of a pattern change on the existing keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ConversionCounts {
    /// Sessions that become non-session keys.
    pub to_non_session: u64,
    /// The subset of `to_non_session` that has a user.
    pub logins_to_non_session: u64,
    /// Non-session keys that become sessions.
    pub to_sessions: u64,
    /// The total size of non-session values after conversion.
    pub non_session_bytes: u64,
}

/// A page of keys whose current kind does not match the patterns.
enum MismatchedKeys {
    Sessions(Vec<(Arc<Session>, SessionData)>),
    NonSession(Vec<(Vec<u8>, Arc<NonSessionValue>)>),
}

impl Service {
    /// Returns `None` if this node lacks the secret that encrypts the key.
    pub(super) fn decrypt_non_session_key(&self, value: &NonSessionValue) -> Option<Vec<u8>> {
        let owner = Owner::PlainKey(value.token);
        self.secrets.decrypt(&owner, &value.name).ok()
    }

    /// Scans all of an application's keys, one page at a time. This call blocks.
    fn scan_mismatched_keys(
        &self,
        application: &str,
        patterns: &NonSessionPatterns,
        mut on_page: impl FnMut(MismatchedKeys),
    ) -> Result<(), Problem> {
        let cluster = &self.cluster;
        let mut next = Some(0);
        while let Some(from) = next {
            let in_application = |session: &Session| session.client_id == application;
            let now = cluster.now();
            let page_size = LISTED_SESSIONS_MAX;
            let mut mismatched = Vec::new();
            let sessions;
            (sessions, next) =
                cluster
                    .view()
                    .read()
                    .stored_sessions_page(in_application, now, from, page_size);
            for (session, data) in sessions {
                let key = self
                    .decrypt_session_key(&session, &data)
                    .ok_or_else(missing_secret_error)?;
                mismatched.extend(patterns.contains(&key).then_some((session, data)));
            }
            on_page(MismatchedKeys::Sessions(mismatched));
        }
        next = Some(0);
        while let Some(from) = next {
            let now = cluster.now();
            let page_size = LISTED_SESSIONS_MAX;
            let mut mismatched = Vec::new();
            let values;
            (values, next) =
                (cluster.view().read()).scan_non_session_values(application, now, from, page_size);
            for value in values {
                let key = self
                    .decrypt_non_session_key(&value)
                    .ok_or_else(missing_secret_error)?;
                mismatched.extend(
                    self.becomes_session(patterns, &key, &value)
                        .then_some((key, value)),
                );
            }
            on_page(MismatchedKeys::NonSession(mismatched));
        }
        Ok(())
    }

    fn becomes_session(
        &self,
        patterns: &NonSessionPatterns,
        key: &[u8],
        value: &NonSessionValue,
    ) -> bool {
        let is_record = || {
            let reader = self.value_reader(&self.cluster.view().read(), &value.application);
            let parsed = reader.inspect(key, &value.content.value.0, false);
            value.content.expires_at.is_none()
                && parsed.is_ok_and(|parsed| reader.is_record(patterns, key, &parsed))
        };
        !patterns.contains(key) && !is_record()
    }

    fn session_conversion_step(&self, key: &[u8], value: &NonSessionValue) -> MoveStep {
        let reader = self.value_reader(&self.cluster.view().read(), &value.application);
        let inspection = reader.inspect(key, &value.content.value.0, false).ok();
        // The reindex that follows the conversion makes the guesses.
        let inspection = inspection.map(|parsed| Inspection {
            user: parsed.inspection.user.filter(|_| parsed.guess.is_none()),
            ..parsed.inspection
        });
        MoveStep::ToSession(SessionConversion {
            token: value.token,
            session_id: random::session_id(),
            is_unreadable: inspection
                .as_ref()
                .is_none_or(|inspection| inspection.status != ParseStatus::Parsed),
            user_id: inspection.and_then(|inspection| inspection.user),
        })
    }

    /// Returns an application's remaining conversion steps. This call blocks.
    fn plan_conversion(&self, store: &ApplicationStore) -> Result<Vec<MoveStep>, Problem> {
        let mut steps = Vec::new();
        self.scan_mismatched_keys(
            &store.application,
            &store.non_session_patterns,
            |page| match page {
                MismatchedKeys::Sessions(sessions) if sessions.is_empty() => {}
                MismatchedKeys::Sessions(sessions) => {
                    steps.push(MoveStep::ToNonSession(
                        sessions.iter().map(|(session, _)| session.rev).collect(),
                    ));
                }
                MismatchedKeys::NonSession(values) => {
                    steps.extend(
                        values
                            .iter()
                            .map(|(key, value)| self.session_conversion_step(key, value)),
                    );
                }
            },
        )?;
        Ok(steps)
    }
}

/// Converts all of an application's mismatched keys. Runs on the leader.
pub(super) async fn convert_all_keys(
    service: Arc<Service>,
    store: Arc<ApplicationStore>,
) -> Result<(), Problem> {
    let cluster = service.cluster.clone();
    let task_store = store.clone();
    let steps = tokio::task::spawn_blocking(move || service.plan_conversion(&task_store)).await;
    let steps = steps.map_err(|_| problems::unexpected_outcome("move"))??;
    let propose =
        async |step: MoveStep| match propose_as_node(&cluster, conversion_command(&store, step))
            .await?
            .outcome
        {
            Outcome::Rejected(rejection) => Err(problems::from_rejection(rejection)),
            _ => Ok(()),
        };
    let mut result = Ok(());
    // Continue after a failure, so that one key cannot block the others.
    for batch in steps.chunks(LISTED_SESSIONS_MAX) {
        let results = join_all(batch.iter().cloned().map(&propose)).await;
        result = results.into_iter().fold(result, Result::and);
    }
    result?;
    propose(MoveStep::Done).await
}

impl ServiceCall<'_> {
    /// Counts the keys that `patterns` would convert.
    pub async fn count_conversions(
        self,
        application: &str,
        patterns: NonSessionPatterns,
    ) -> Result<ConversionCounts, Problem> {
        let service = self.service.clone();
        let application = application.to_owned();
        let count = move || {
            let mut counts = ConversionCounts {
                non_session_bytes: service
                    .cluster
                    .view()
                    .read()
                    .non_session_counts(&application)
                    .bytes,
                ..ConversionCounts::default()
            };
            let mut add = |page| match page {
                MismatchedKeys::Sessions(sessions) => {
                    for (session, data) in sessions {
                        counts.to_non_session += 1;
                        counts.logins_to_non_session += u64::from(session.user_id.is_some());
                        let cost = |name| NonSessionValue::cost(name, &data.data.0);
                        counts.non_session_bytes += data.name.as_ref().map_or(0, cost);
                    }
                }
                MismatchedKeys::NonSession(values) => {
                    counts.to_sessions += values.len() as u64;
                    let bytes = values.iter().map(|(_, value)| value.bytes()).sum();
                    counts.non_session_bytes = counts.non_session_bytes.saturating_sub(bytes);
                }
            };
            let result = service.scan_mismatched_keys(&application, &patterns, &mut add);
            result.map(|()| counts)
        };
        let result = tokio::task::spawn_blocking(count).await;
        result.map_err(|_| problems::unexpected_outcome("count"))?
    }
}

impl StoredSessions<'_> {
    pub(super) async fn convert_if_needed(
        self,
        store: &ApplicationStore,
        key: &[u8],
    ) -> Result<(), Problem> {
        let service = self.call.service;
        let token = self.token(key)?;
        let now = self.call.now();
        let step = if store.non_session_patterns.contains(key) {
            let session = self.call.state().active_session_by_token(&token, now);
            let session = session.filter(|session| session.client_id == store.application);
            session.map(|session| MoveStep::ToNonSession(vec![session.rev]))
        } else {
            let slot = non_session_slot(&store.application, &token);
            let value = self.call.state().non_session_value(&slot, now).cloned();
            value
                .filter(|value| service.becomes_session(&store.non_session_patterns, key, value))
                .map(|value| service.session_conversion_step(key, &value))
        };
        let Some(step) = step else { return Ok(()) };
        match self
            .write_before_read(conversion_command(store, step))
            .await
        {
            Err(problem) if problem.kind() == Kind::VersionMismatch => Err(problems::key_moved()),
            Err(problem) if problem.is_token_in_use() => Err(wrong_application_error()),
            Err(problem) => Err(problem),
            // Catch up, because the caller reads this node's state next.
            Ok(()) => self.call.catch_up().await.map(drop),
        }
    }
}

fn conversion_command(store: &ApplicationStore, step: MoveStep) -> Command {
    Command::MoveKeys(MoveKeys {
        application: store.application.clone(),
        fields_version: store.fields_version,
        step,
    })
}

pub(super) fn missing_secret_error() -> Problem {
    Problem::new(
        Kind::ClusterSecretMissing,
        "a key is encrypted under a cluster secret that this node lacks; add that secret to the nodes and run `curfew secret rewrap`",
    )
}
