//! Converts an application's keys between sessions and non-session keys after its patterns change.
//!
//! The leader scans all of the keys. A key that is used before the scan reaches it is converted
//! immediately.
//!
//! `state/src/apply/stored/key_migration.rs` applies each conversion.

use crate::handle::decrypt_session_key;
use crate::handle::{StoredSessions, wrong_application_error};
use crate::value_reader::value_reader;
use curfew_model::command::{
    Command, LISTED_SESSIONS_MAX, MoveKeys, MoveStep, Outcome, SessionConversion,
};
use curfew_model::domain::{NonSessionPatterns, Owner, Session, non_session_slot};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::service::{ConversionCounts, Service};
use curfew_service::write::propose_as_node;
use curfew_state::{ApplicationStore, NonSessionValue, SessionData};
use curfew_values::{Inspection, ParseStatus};
use futures::future::join_all;
use std::sync::Arc;

/// A page of keys whose current kind does not match the patterns.
enum MismatchedKeys {
    Sessions(Vec<(Arc<Session>, SessionData)>),
    NonSession(Vec<(Vec<u8>, Arc<NonSessionValue>)>),
}

/// Returns `None` if this node lacks the secret that encrypts the key.
pub(crate) fn decrypt_non_session_key(
    service: &Service,
    value: &NonSessionValue,
) -> Option<Vec<u8>> {
    let owner = Owner::PlainKey(value.token);
    service.secrets.decrypt(&owner, &value.name).ok()
}

/// Scans all of an application's keys, one page at a time. This call blocks.
fn scan_mismatched_keys(
    service: &Service,
    application: &str,
    patterns: &NonSessionPatterns,
    mut on_page: impl FnMut(MismatchedKeys),
) -> Result<(), Problem> {
    let cluster = &service.cluster;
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
            let key =
                decrypt_session_key(service, &session, &data).ok_or_else(missing_secret_error)?;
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
            let key = decrypt_non_session_key(service, &value).ok_or_else(missing_secret_error)?;
            mismatched
                .extend(becomes_session(service, patterns, &key, &value).then_some((key, value)));
        }
        on_page(MismatchedKeys::NonSession(mismatched));
    }
    Ok(())
}

fn becomes_session(
    service: &Service,
    patterns: &NonSessionPatterns,
    key: &[u8],
    value: &NonSessionValue,
) -> bool {
    let is_record = || {
        let reader = value_reader(service, &service.cluster.view().read(), &value.application);
        let parsed = reader.inspect(key, &value.content.value.0, None);
        value.content.expires_at.is_none()
            && parsed.is_ok_and(|parsed| reader.is_record(patterns, key, &parsed))
    };
    !patterns.contains(key) && !is_record()
}

fn session_conversion_step(service: &Service, key: &[u8], value: &NonSessionValue) -> MoveStep {
    let reader = value_reader(service, &service.cluster.view().read(), &value.application);
    let ttl_ms = (value.content.expires_at).map(|at| at.ms_since(service.cluster.now()));
    let inspection = reader.inspect(key, &value.content.value.0, ttl_ms).ok();
    let class = inspection.as_ref().map(|parsed| parsed.class);
    // The reindex that follows the conversion makes the guesses.
    let inspection = inspection.map(|parsed| Inspection {
        user: parsed.inspection.user.filter(|_| parsed.guess.is_none()),
        ..parsed.inspection
    });
    MoveStep::ToSession(SessionConversion {
        token: value.token,
        session_id: random::session_id(),
        class: class.unwrap_or_default(),
        is_unreadable: inspection
            .as_ref()
            .is_none_or(|inspection| inspection.status != ParseStatus::Parsed),
        user_id: inspection.and_then(|inspection| inspection.user),
    })
}

/// Returns an application's remaining conversion steps. This call blocks.
fn plan_conversion(service: &Service, store: &ApplicationStore) -> Result<Vec<MoveStep>, Problem> {
    let mut steps = Vec::new();
    scan_mismatched_keys(
        service,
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
                        .map(|(key, value)| session_conversion_step(service, key, value)),
                );
            }
        },
    )?;
    Ok(steps)
}

/// Converts all of an application's mismatched keys. Runs on the leader.
pub(crate) async fn convert_all_keys(
    service: Arc<Service>,
    store: Arc<ApplicationStore>,
) -> Result<(), Problem> {
    let cluster = service.cluster.clone();
    let task_store = store.clone();
    let steps = tokio::task::spawn_blocking(move || plan_conversion(&service, &task_store)).await;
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

/// Counts the keys that `patterns` would convert. This call blocks.
pub(crate) fn count_conversions(
    service: &Service,
    application: &str,
    patterns: &NonSessionPatterns,
) -> Result<ConversionCounts, Problem> {
    let mut counts = ConversionCounts {
        non_session_bytes: service
            .cluster
            .view()
            .read()
            .non_session_counts(application)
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
    let result = scan_mismatched_keys(service, application, patterns, &mut add);
    result.map(|()| counts)
}

impl StoredSessions<'_> {
    pub(crate) async fn convert_if_needed(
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
                .filter(|value| becomes_session(service, &store.non_session_patterns, key, value))
                .map(|value| session_conversion_step(service, key, &value))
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

pub(crate) fn missing_secret_error() -> Problem {
    Problem::new(
        Kind::ClusterSecretMissing,
        "a key is encrypted under a cluster secret that this node lacks; add that secret to the nodes and run `curfew secret rewrap`",
    )
}
