//! Converts an application's keys between sessions and non-session keys after its patterns change.
//!
//! The leader scans all of the keys. A key that is used before the scan reaches it is converted
//! immediately.

use super::handle::{StoredSessions, keys_have_changed, other_application, token_of};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::node::Service;
use crate::write::propose_as_node;
use curfew_model::command::{Command, LISTED_MAX, MoveKeys, MoveStep, MovedValue, Outcome};
use curfew_model::domain::{Owner, PlainKeys, Session, plain_slot};
use curfew_platform::random;
use curfew_state::{ApplicationStore, PlainValue, SessionData};
use curfew_values::Reading;
use futures::future::join_all;
use std::sync::Arc;

/// The effect of a pattern change on the existing keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct MoveCounts {
    /// Sessions that become non-session keys.
    pub to_plain: u64,
    /// The subset of `to_non_session` that has a user.
    pub logins_to_plain: u64,
    /// Non-session keys that become sessions.
    pub to_sessions: u64,
    /// The total size of non-session values after conversion.
    pub plain_bytes: u64,
}

/// A page of keys whose current kind does not match the patterns.
enum Misplaced {
    Sessions(Vec<(Arc<Session>, SessionData)>),
    Plain(Vec<(Vec<u8>, Arc<PlainValue>)>),
}

impl Service {
    /// Returns `None` if this node lacks the secret that encrypts the key.
    pub(super) fn plain_key_of(&self, value: &PlainValue) -> Option<Vec<u8>> {
        let owner = Owner::PlainKey(value.token);
        self.secrets.decrypt(&owner, &value.name).ok()
    }

    /// Scans all of an application's keys, one page at a time. This call blocks.
    fn find_misplaced(
        &self,
        application: &str,
        keys: &PlainKeys,
        mut found: impl FnMut(Misplaced),
    ) -> Result<(), Problem> {
        let (cluster, mut next) = (&self.cluster, Some(0));
        while let Some(from) = next {
            let is_own = |it: &Session| it.client_id == application;
            let (now, page, mut misplaced) = (cluster.now(), LISTED_MAX, Vec::new());
            let sessions;
            (sessions, next) = cluster.view().read().stored_page(is_own, now, from, page);
            for (session, data) in sessions {
                let key = self.key_of(&session, &data).ok_or_else(secret_lacking)?;
                misplaced.extend(keys.contains(&key).then_some((session, data)));
            }
            found(Misplaced::Sessions(misplaced));
        }
        next = Some(0);
        while let Some(from) = next {
            let (now, page, mut misplaced) = (cluster.now(), LISTED_MAX, Vec::new());
            let values;
            (values, next) = (cluster.view().read()).plain_page(application, now, from, page);
            for value in values {
                let key = self.plain_key_of(&value).ok_or_else(secret_lacking)?;
                misplaced.extend((!keys.contains(&key)).then_some((key, value)));
            }
            found(Misplaced::Plain(misplaced));
        }
        Ok(())
    }

    fn step_to_session(&self, key: &[u8], value: &PlainValue) -> MoveStep {
        let reader = self.value_reader(&self.cluster.view().read(), &value.application);
        let found = reader.inspect(key, &value.content.value.0).ok();
        MoveStep::ToSession(MovedValue {
            token: value.token,
            session_id: random::session_id(),
            is_unreadable: found.as_ref().is_none_or(|it| it.reading != Reading::Read),
            user_id: found.and_then(|it| it.user),
        })
    }

    /// Returns an application's remaining conversion steps. This call blocks.
    fn move_steps(&self, store: &ApplicationStore) -> Result<Vec<MoveStep>, Problem> {
        let mut steps = Vec::new();
        self.find_misplaced(&store.application, &store.plain, |found| match found {
            Misplaced::Sessions(all) if all.is_empty() => {}
            Misplaced::Sessions(all) => {
                steps.push(MoveStep::ToPlain(
                    all.iter().map(|(it, _)| it.rev).collect(),
                ));
            }
            Misplaced::Plain(all) => {
                steps.extend(all.iter().map(|(key, it)| self.step_to_session(key, it)));
            }
        })?;
        Ok(steps)
    }
}

/// Converts all of an application's mismatched keys. Runs on the leader.
pub(super) async fn move_all(
    service: Arc<Service>,
    store: Arc<ApplicationStore>,
) -> Result<(), Problem> {
    let (cluster, of) = (service.cluster.clone(), store.clone());
    let steps = tokio::task::spawn_blocking(move || service.move_steps(&of)).await;
    let steps = steps.map_err(|_| problems::surprise("move"))??;
    let propose = async |step: MoveStep| match propose_as_node(&cluster, command(&store, step))
        .await?
        .outcome
    {
        Outcome::Refused(refusal) => Err(problems::refused(refusal)),
        _ => Ok(()),
    };
    let mut result = Ok(());
    // Continue after a failure, so that one key cannot block the others.
    for some in steps.chunks(LISTED_MAX) {
        let done = join_all(some.iter().cloned().map(&propose)).await;
        result = done.into_iter().fold(result, Result::and);
    }
    result?;
    propose(MoveStep::Done(())).await
}

impl ServiceCall<'_> {
    /// Counts the keys that `patterns` would convert.
    ///
    /// # Errors
    /// If this node cannot decrypt a key.
    pub async fn count_moves(
        self,
        application: &str,
        keys: PlainKeys,
    ) -> Result<MoveCounts, Problem> {
        let (service, application) = (self.service.clone(), application.to_owned());
        let count = move || {
            let mut counts = MoveCounts {
                plain_bytes: service.cluster.view().read().plain_in(&application).bytes,
                ..MoveCounts::default()
            };
            let mut add = |found| match found {
                Misplaced::Sessions(all) => {
                    for (session, data) in all {
                        counts.to_plain += 1;
                        counts.logins_to_plain += u64::from(session.user_id.is_some());
                        let cost = |name| PlainValue::cost(name, &data.data.0);
                        counts.plain_bytes += data.name.as_ref().map_or(0, cost);
                    }
                }
                Misplaced::Plain(all) => {
                    counts.to_sessions += all.len() as u64;
                    let bytes = all.iter().map(|(_, it)| it.bytes()).sum();
                    counts.plain_bytes = counts.plain_bytes.saturating_sub(bytes);
                }
            };
            let visited = service.find_misplaced(&application, &keys, &mut add);
            visited.map(|()| counts)
        };
        let counted = tokio::task::spawn_blocking(count).await;
        counted.map_err(|_| problems::surprise("count"))?
    }
}

impl StoredSessions<'_> {
    pub(super) async fn move_if_due(
        self,
        store: &ApplicationStore,
        key: &[u8],
    ) -> Result<(), Problem> {
        let (service, token, now) = (self.call.service, token_of(key)?, self.call.now());
        let step = if store.plain.contains(key) {
            let session = self.call.state().active_by_token(&token, now);
            let own = session.filter(|it| it.client_id == store.application);
            own.map(|it| MoveStep::ToPlain(vec![it.rev]))
        } else {
            let slot = plain_slot(&store.application, &token);
            let value = self.call.state().plain_value(&slot, now).cloned();
            value.map(|it| service.step_to_session(key, &it))
        };
        let Some(step) = step else { return Ok(()) };
        match self.write_for_a_read(command(store, step)).await {
            Err(problem) if problem.kind() == Kind::VersionMismatch => Err(keys_have_changed()),
            Err(problem) if problem.is_taken() => Err(other_application()),
            Err(problem) => Err(problem),
            // Catch up, because the caller reads this node's state next.
            Ok(()) => self.call.catch_up().await.map(drop),
        }
    }
}

fn command(store: &ApplicationStore, step: MoveStep) -> Command {
    Command::MoveKeys(MoveKeys {
        application: store.application.clone(),
        fields_version: store.fields_version,
        step,
    })
}

pub(super) fn secret_lacking() -> Problem {
    Problem::new(
        Kind::SecretLacking,
        "a key is encrypted under a cluster secret that this node lacks; add that secret to the nodes and run `curfew secret rewrap`",
    )
}
