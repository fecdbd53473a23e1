//! A naive reference model of the state machine. It has no indexes, so every revocation scans all
//! sessions.

use super::api_keys::ApiKeys;
use super::invitations::Invitations;
use super::keyring::ModelKeyring;
use curfew_model::command::{
    COMMAND_ID_TTL_MS, Command, Expire, Extend, Outcome, Patch, Rejection, ReplayedWrite, Request,
    Revoke, Selector, SetPolicy, Start, Touch,
};
use curfew_model::domain::{
    ActivePolicy, Actor, CommandId, EndCause, EvictionDetails, ExpiryDetails, Idempotency,
    LimitMode, LogIndex, Policy, RevocationDetails, Session, SessionEnd, SessionId, SessionStatus,
    StateLimit, Timestamp,
};
use curfew_state::{
    EVICTIONS_MAX, FACTORS_MAX, IDEMPOTENCY_RETENTION_MIN_MS, STALE_ACCEPTANCE_MAX_SECONDS,
    TOMBSTONE_RETENTION_MIN_MS,
};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct ModelSession {
    /// The stored record. `record.ended` is `None` until the session is finalized.
    pub(super) record: Session,
    /// Set as soon as the session is revoked or evicted.
    end: Option<SessionEnd>,
    /// The index of the bulk revocation that covers this session, until `FinalizeEndings` processes
    /// it.
    pending_revocation: Option<LogIndex>,
}

impl ModelSession {
    pub(super) fn status(&self, now: Timestamp) -> SessionStatus {
        match (&self.record.ended, &self.end) {
            (None, Some(end)) => SessionStatus::Ended(end.clone()),
            (Some(_), _) | (None, None) => self.record.status_from_record(now),
        }
    }

    fn compute_end(&self, index: LogIndex, now: Timestamp) -> Option<SessionEnd> {
        match self.status(now) {
            SessionStatus::Active => None,
            SessionStatus::Ended(end) => Some(end),
            SessionStatus::Expired(deadline) => Some(SessionEnd {
                at: now,
                index,
                cause: EndCause::Expired(ExpiryDetails {
                    idle: deadline.idle,
                }),
            }),
        }
    }

    fn finalize(&mut self, index: LogIndex, now: Timestamp) -> bool {
        let was_unfinalized = self.record.ended.is_none();
        if was_unfinalized {
            self.record.ended = self.compute_end(index, now);
            self.pending_revocation = None;
        }
        was_unfinalized && self.record.ended.is_some()
    }
}

#[derive(Default)]
pub(super) struct Model {
    policy: Option<ActivePolicy>,
    pub(super) now: Timestamp,
    pub(super) sessions: BTreeMap<LogIndex, ModelSession>,
    /// Outcomes by command ID, for deduplication. Never pruned.
    outcomes: BTreeMap<CommandId, ExpectedOutcome>,
    pub(super) keys: ModelKeyring,
    pub(super) api_keys: ApiKeys,
    pub(super) invitations: Invitations,
    /// How many seconds stale verifiers keep accepting JWTs, by API key name.
    pub(super) stale_acceptances: BTreeMap<String, u64>,
    /// The last write for each idempotency key. Never pruned.
    idempotent_writes: BTreeMap<[u8; 32], RecordedWrite>,
    has_newest_format: bool,
}

struct RecordedWrite {
    command: CommandId,
    body: [u8; 32],
    at: Timestamp,
    replay: ReplayedWrite,
    /// The original outcome, if modeled. For a session, only `rev` is used.
    outcome: Option<Outcome>,
}

enum ExpectedOutcome {
    Exact(Outcome),
    CurrentSession(LogIndex),
}

impl Model {
    /// Applies a request and returns the expected outcome, or `None` if it is not modeled.
    pub(super) fn apply(
        &mut self,
        index: LogIndex,
        at: Timestamp,
        request: &Request,
    ) -> Option<Outcome> {
        self.now = self.now.max(at.plus_ms(0));
        if matches!(request.command, Command::Init(_)) == self.policy.is_some() {
            return Some(Outcome::Rejected(Rejection::WrongPhase));
        }
        if self.now.ms_since(request.created_at) > COMMAND_ID_TTL_MS {
            return Some(Outcome::Rejected(Rejection::CommandTooOld));
        }
        let Some(key) = &request.idempotency else {
            return self.apply_once(index, request);
        };
        let retention_ms = self
            .policy()
            .idempotency_retention_ms
            .max(IDEMPOTENCY_RETENTION_MIN_MS);
        if let Some(write) = self
            .idempotent_writes
            .get(&key.scope)
            .filter(|write| self.now.ms_since(write.at) <= retention_ms)
        {
            return self.retry_outcome(write, request.id, key);
        }
        let is_duplicate = self.outcomes.contains_key(&request.id);
        let outcome = self.apply_once(index, request);
        let is_new = match &outcome {
            Some(Outcome::Session(session)) => {
                !matches!(request.command, Command::Start(_)) || session.rev == index
            }
            Some(Outcome::Rejected(_)) => false,
            _ => true,
        };
        if is_new && !is_duplicate {
            self.record_idempotent_write(index, request, key, outcome.clone());
        }
        outcome
    }

    fn retry_outcome(
        &self,
        write: &RecordedWrite,
        id: CommandId,
        key: &Idempotency,
    ) -> Option<Outcome> {
        let outcome = write.outcome.clone();
        if write.command == id {
            return outcome.map(|outcome| match outcome {
                Outcome::Session(session) => {
                    Outcome::Session(Arc::new(self.sessions[&session.rev].record.clone()))
                }
                other => other,
            });
        }
        if write.body != key.body {
            return Some(Outcome::Rejected(Rejection::BodyMismatch));
        }
        let session = write
            .replay
            .session
            .as_ref()
            .and_then(|session| self.sessions.get(&session.rev))
            .map(|session| Arc::new(session.record.clone()));
        outcome.map(|_| {
            Outcome::Replayed(ReplayedWrite {
                session,
                ..write.replay.clone()
            })
        })
    }

    /// Returns the log index of the write that a retry with this key would replay.
    pub(super) fn original_write_index(&self, key: &Idempotency) -> Option<LogIndex> {
        let retention_ms = self
            .policy()
            .idempotency_retention_ms
            .max(IDEMPOTENCY_RETENTION_MIN_MS);
        self.idempotent_writes
            .get(&key.scope)
            .filter(|write| self.now.ms_since(write.at) <= retention_ms)
            .map(|write| write.replay.index)
    }

    fn record_idempotent_write(
        &mut self,
        index: LogIndex,
        request: &Request,
        key: &Idempotency,
        outcome: Option<Outcome>,
    ) {
        let (session, count) = match &outcome {
            Some(Outcome::Session(session)) => (Some(session.clone()), None),
            Some(Outcome::Count(count)) => (None, Some(*count)),
            _ => (None, None),
        };
        let replay = ReplayedWrite {
            index,
            session,
            count,
            sealed: key.sealed.clone(),
        };
        self.idempotent_writes.insert(
            key.scope,
            RecordedWrite {
                command: request.id,
                body: key.body,
                at: self.now,
                replay,
                outcome,
            },
        );
    }

    fn apply_once(&mut self, index: LogIndex, request: &Request) -> Option<Outcome> {
        match self.outcomes.get(&request.id) {
            Some(ExpectedOutcome::Exact(outcome)) => return Some(outcome.clone()),
            Some(ExpectedOutcome::CurrentSession(rev)) => {
                return Some(Outcome::Session(Arc::new(
                    self.sessions[rev].record.clone(),
                )));
            }
            None => {}
        }
        let outcome = self.execute(index, &request.command);
        self.revoke_orphaned_impersonations(index);
        self.record_outcome(request, outcome.as_ref());
        outcome
    }

    fn record_outcome(&mut self, request: &Request, outcome: Option<&Outcome>) {
        let expected = match (&request.command, outcome) {
            (Command::Patch(_) | Command::Extend(_), Some(Outcome::Session(session))) => {
                ExpectedOutcome::CurrentSession(session.rev)
            }
            (Command::Revoke(_), Some(Outcome::Rejected(_))) => return,
            (Command::Revoke(revoke), Some(outcome))
                if matches!(
                    revoke.selector,
                    Selector::User(_) | Selector::IssuedBefore(_) | Selector::Application(_)
                ) || *outcome != Outcome::Count(0) =>
            {
                ExpectedOutcome::Exact(outcome.clone())
            }
            (
                Command::RotateSigningKey(_)
                | Command::WithdrawSigningKey(_)
                | Command::RetireSigningKeys(_)
                | Command::RewrapSigningKeys(_)
                | Command::SetPolicy(_),
                Some(Outcome::Done),
            ) => ExpectedOutcome::Exact(Outcome::Done),
            (
                Command::CreateApiKey(_)
                | Command::RotateApiKey(_)
                | Command::RevokeApiKey(_)
                | Command::ResetRoot(_),
                Some(Outcome::Done),
            ) => ExpectedOutcome::Exact(Outcome::Done),
            (
                Command::CreateInvitation(_)
                | Command::UseInvitation(_)
                | Command::RevokeInvitation(_),
                Some(Outcome::Done),
            ) => ExpectedOutcome::Exact(Outcome::Done),
            _ => return,
        };
        self.outcomes.insert(request.id, expected);
    }

    fn execute(&mut self, index: LogIndex, command: &Command) -> Option<Outcome> {
        let count = |count: usize| Some(Outcome::Count(count as u64));
        match command {
            Command::Init(init) => {
                self.policy = Some(ActivePolicy::initial(init.policy.clone(), self.now));
                self.keys.init(self.now, init.policy.jwt_ttl_seconds);
                self.api_keys.root = Some(init.root_key);
                Some(Outcome::Done)
            }
            Command::Start(command) => {
                Some(self.start(index, command).unwrap_or_else(Outcome::Rejected))
            }
            Command::Patch(command) => {
                Some(self.patch(index, command).unwrap_or_else(Outcome::Rejected))
            }
            Command::Extend(command) => Some(
                self.extend(index, command)
                    .unwrap_or_else(Outcome::Rejected),
            ),
            Command::Touch(command) => count(self.touch(command)),
            Command::Expire(command) => count(self.expire(index, command)),
            Command::Revoke(command) if matches!(command.selector, Selector::IssuedBefore(cutoff) if cutoff > self.now) => {
                Some(Outcome::Rejected(Rejection::InFuture(self.now)))
            }
            Command::Revoke(Revoke {
                selector: Selector::Version(expected),
                ..
            }) if self
                .session_version(&expected.session_id)
                .is_some_and(|version| version != expected.version) =>
            {
                self.session_version(&expected.session_id)
                    .map(|version| Outcome::Rejected(Rejection::VersionConflict(version)))
            }
            Command::Revoke(command) => count(self.revoke(
                index,
                &command.selector,
                &RevocationDetails {
                    by: command.revoked_by.clone(),
                    reason: command.reason.as_deref().map(Into::into),
                },
            )),
            Command::FinalizeEndings(command) => count(self.finalize_pending(index, command.max)),
            Command::DeleteExpired(command) => {
                self.prune_tombstones(command.max);
                self.api_keys.prune(self.now, command.max);
                self.invitations.prune(self.now, command.max);
                None
            }
            Command::SetPolicy(command) => Some(self.set_policy(command)),
            Command::RetireNode(_) => Some(Outcome::Done),
            Command::ResetRoot(command) => {
                self.api_keys.root = Some(command.root_key);
                Some(Outcome::Done)
            }
            Command::CreateApiKey(command) => Some(self.api_keys.create(index, self.now, command)),
            Command::RotateApiKey(command) => Some(self.api_keys.rotate(self.now, command)),
            Command::RevokeApiKey(command) => Some(self.api_keys.revoke(command.id)),
            Command::NoteApiKeys(command) => Some(self.api_keys.record_usage(self.now, command)),
            Command::RaiseLevel(_) => {
                self.has_newest_format = true;
                Some(Outcome::Done)
            }
            Command::NoteAccepting(command)
                if command.accept_seconds > STALE_ACCEPTANCE_MAX_SECONDS =>
            {
                Some(Outcome::Rejected(Rejection::AboveCap(
                    STALE_ACCEPTANCE_MAX_SECONDS,
                )))
            }
            Command::NoteAccepting(command) => {
                let seconds = self
                    .stale_acceptances
                    .entry(command.key_name.clone())
                    .or_default();
                *seconds = command.accept_seconds.max(*seconds);
                Some(Outcome::Done)
            }
            Command::CreateInvitation(command) => {
                Some(self.invitations.create(index, self.now, command))
            }
            Command::UseInvitation(command) => Some(self.invitations.join(self.now, command)),
            Command::RevokeInvitation(id) => Some(self.invitations.revoke(*id)),
            Command::RotateSigningKey(command) => {
                Some(self.keys.rotate(&self.active_policy(), self.now, command))
            }
            Command::WithdrawSigningKey(command) => {
                Some(self.keys.withdraw(&self.active_policy(), self.now, command))
            }
            Command::RetireSigningKeys(command) => {
                Some(self.keys.retire(self.now, command.generation))
            }
            Command::RewrapSigningKeys(command) => Some(self.keys.rewrap(command)),
            // Other commands have their own tests.
            _ => None,
        }
    }

    fn set_policy(&mut self, command: &SetPolicy) -> Outcome {
        let current = self.active_policy();
        if command.expected_version != current.version {
            return Outcome::Rejected(Rejection::PolicyChanged(current.version));
        }
        if *current.policy != command.policy {
            self.keys.record_jwt_ttl(command.policy.jwt_ttl_seconds);
            let longest = self
                .keys
                .longest_jwt_ttl_seconds()
                .max(current.policy.jwt_ttl_seconds);
            self.policy = Some(current.next_version(command.policy.clone(), self.now, longest));
        }
        Outcome::Done
    }

    /// Returns the active policy, including the bounds of earlier policies that still apply.
    fn active_policy(&self) -> ActivePolicy {
        self.policy.clone().expect("the cluster has formed")
    }

    fn policy(&self) -> Policy {
        Policy::clone(&self.active_policy().policy)
    }

    fn find(&self, id: &SessionId) -> Option<LogIndex> {
        self.sessions
            .values()
            .find(|session| session.record.id == *id)
            .map(|session| session.record.rev)
    }

    /// Returns a user's active sessions, oldest first.
    pub(super) fn active_user_sessions(&self, user_id: &str) -> Vec<LogIndex> {
        let user_sessions = self
            .sessions
            .values()
            .filter(|session| session.record.user_id.as_deref() == Some(user_id));
        user_sessions
            .filter(|session| session.status(self.now) == SessionStatus::Active)
            .map(|session| session.record.rev)
            .collect()
    }

    fn start(&mut self, index: LogIndex, start: &Start) -> Result<Outcome, Rejection> {
        let policy = self.policy();
        if let Some(rev) = self.find(&start.session_id) {
            let existing = &self.sessions[&rev].record;
            let is_retry = (existing.token == start.token || existing.version > 1)
                && existing.user_id == start.user_id;
            return if is_retry {
                Ok(Outcome::Session(Arc::new(existing.clone())))
            } else {
                Err(Rejection::AlreadyInUse)
            };
        }
        if self
            .sessions
            .values()
            .any(|session| session.record.token == start.token)
        {
            return Err(Rejection::AlreadyInUse);
        }
        if start.ttl_ms.unwrap_or(0) > policy.session_ttl_max_ms {
            return Err(Rejection::AboveCap(policy.session_ttl_max_ms));
        }
        if let (Some(cap), Some(requested)) = (policy.idle_timeout_max_ms, start.idle_timeout_ms)
            && requested > cap
        {
            return Err(Rejection::AboveCap(cap));
        }
        let actor = self.resolve_impersonator(index, start)?;
        let evicted = match &start.user_id {
            Some(user_id) if actor.is_none() => self.sessions_to_evict(&policy, user_id)?,
            _ => Vec::new(),
        };
        self.ensure_capacity(&policy)?;
        for rev in evicted {
            let end = SessionEnd {
                at: self.now,
                index,
                cause: EndCause::Evicted(EvictionDetails {
                    replaced_by: start.session_id,
                }),
            };
            let session = self.sessions.get_mut(&rev).expect("session exists");
            session.end = Some(end.clone());
            session.record.ended = Some(end);
        }
        let actor_session = actor
            .as_ref()
            .map(|actor| &self.sessions[&actor.rev].record);
        let (actor_expiry, actor_idle_ms) = actor_session
            .map_or((Timestamp(u64::MAX), None), |session| {
                (session.expires_at, session.idle_timeout_ms)
            });
        let record = Session {
            id: start.session_id,
            rev: index,
            user_id: start.user_id.clone(),
            token: start.token,
            client_id: start.client_id.clone(),
            started_at: self.now,
            last_seen_at: self.now,
            expires_at: self
                .now
                .plus_ms(match &start.user_id {
                    Some(_) => start.ttl_ms.unwrap_or(policy.session_ttl_ms),
                    None => start.ttl_ms.map_or(policy.visitor_ttl_ms, |ttl_ms| {
                        ttl_ms.min(policy.visitor_ttl_ms)
                    }),
                })
                .min(actor_expiry),
            idle_timeout_ms: start
                .idle_timeout_ms
                .or(policy.idle_timeout_ms)
                .or(policy.idle_timeout_max_ms)
                .into_iter()
                .chain(actor_idle_ms)
                .min(),
            attributes: start.attributes.clone(),
            claims: start.claims.clone(),
            factors: start.factors.clone(),
            audience: start.audience.clone(),
            version: 1,
            ended: None,
            stored_key: None,
            changed_at: 0,
            actor,
            rotation: None,
            replaced_tokens: Vec::new(),
            max_age_at: None,
            browser: None,
            is_provisional: false,
            tags: Vec::new(),
            limits: Default::default(),
            token_replaced_at: 0,
        };
        self.sessions.insert(
            index,
            ModelSession {
                record: record.clone(),
                end: None,
                pending_revocation: None,
            },
        );
        Ok(Outcome::Session(Arc::new(record)))
    }

    /// Only a logged-in user can impersonate another user.
    fn resolve_impersonator(
        &self,
        index: LogIndex,
        start: &Start,
    ) -> Result<Option<Actor>, Rejection> {
        let Some(request) = &start.actor else {
            return Ok(None);
        };
        let actor_session =
            &self.sessions[&self.require_active(index, &request.session_id)?].record;
        match &actor_session.user_id {
            Some(user_id) if actor_session.actor.is_none() && start.user_id.is_some() => {
                Ok(Some(Actor {
                    rev: actor_session.rev,
                    session_id: actor_session.id,
                    user_id: user_id.clone(),
                    reason: request.reason.clone(),
                }))
            }
            _ => Err(Rejection::SessionNotFound),
        }
    }

    /// Revokes the sessions whose impersonator's session has ended or has just got a new token.
    fn revoke_orphaned_impersonations(&mut self, index: LogIndex) {
        let ended: Vec<LogIndex> = self
            .sessions
            .values()
            .filter(|session| {
                session.record.ended.is_some()
                    || session.pending_revocation.is_some()
                    || session.record.token_replaced_at == index
            })
            .map(|session| session.record.rev)
            .collect();
        let now = self.now;
        for session in self.sessions.values_mut() {
            let Some(actor) = &session.record.actor else {
                continue;
            };
            if ended.contains(&actor.rev) && session.status(now) == SessionStatus::Active {
                let details = RevocationDetails {
                    by: actor.session_id.to_string(),
                    reason: Some("the session of the actor has ended".into()),
                };
                let end = SessionEnd {
                    at: now,
                    index,
                    cause: EndCause::Revoked(details),
                };
                session.end = Some(end.clone());
                session.record.ended = Some(end);
            }
        }
    }

    fn sessions_to_evict(
        &self,
        policy: &Policy,
        user_id: &str,
    ) -> Result<Vec<LogIndex>, Rejection> {
        let active = self.active_user_sessions(user_id);
        let active: Vec<LogIndex> = active
            .into_iter()
            .filter(|rev| self.sessions[rev].record.actor.is_none())
            .collect();
        match policy.sessions_per_user {
            Some(limit) if active.len() as u64 >= limit.max => match limit.mode {
                LimitMode::Reject => Err(Rejection::SessionLimit(limit.max)),
                LimitMode::EvictOldest => {
                    let excess = active.len() + 1 - limit.max as usize;
                    Ok(active.into_iter().take(excess.min(EVICTIONS_MAX)).collect())
                }
            },
            _ => Ok(Vec::new()),
        }
    }

    fn ensure_capacity(&mut self, policy: &Policy) -> Result<(), Rejection> {
        let mut evicted_anonymous = false;
        for _ in 0..2 {
            if self.sessions.len() as u64 >= policy.sessions_max {
                let before = self.sessions.len();
                self.prune_oldest_tombstone(TOMBSTONE_RETENTION_MIN_MS);
                if self.sessions.len() == before {
                    self.evict_oldest_anonymous();
                    evicted_anonymous |= self.has_newest_format && self.sessions.len() < before;
                }
            }
        }
        if evicted_anonymous || (self.sessions.len() as u64) < policy.sessions_max {
            Ok(())
        } else {
            Err(Rejection::Overloaded(StateLimit::Sessions))
        }
    }

    /// Evicts an anonymous session, preferring those that were never changed.
    fn evict_oldest_anonymous(&mut self) {
        let records = self.sessions.values().map(|session| &session.record);
        let oldest = records
            .filter(|record| record.user_id.is_none() && record.ended.is_none())
            .map(|record| (record.version > 1, record.rev))
            .min();
        if let Some((_, rev)) = oldest {
            self.sessions.remove(&rev);
        }
    }

    /// Expired anonymous sessions leave no tombstone.
    fn remove_expired_anonymous(&mut self) {
        self.sessions.retain(|_, session| {
            let end = session.record.ended.as_ref();
            session.record.user_id.is_some()
                || !end.is_some_and(|end| matches!(end.cause, EndCause::Expired(_)))
        });
    }

    fn prune_oldest_tombstone(&mut self, older_than_ms: u64) {
        let tombstones = self.sessions.values().filter_map(|session| {
            session
                .record
                .ended
                .as_ref()
                .map(|end| (end.at, session.record.rev))
        });
        if let Some((at, rev)) = tombstones.min()
            && self.now.ms_since(at) > older_than_ms
        {
            self.sessions.remove(&rev);
        }
    }

    fn require_active(&self, index: LogIndex, id: &SessionId) -> Result<LogIndex, Rejection> {
        let rev = self.find(id).ok_or(Rejection::SessionNotFound)?;
        match self.sessions[&rev].compute_end(index, self.now) {
            None => Ok(rev),
            Some(end) => Err(Rejection::SessionEnded(Arc::new(Session {
                ended: Some(end),
                ..self.sessions[&rev].record.clone()
            }))),
        }
    }

    fn patch(&mut self, index: LogIndex, patch: &Patch) -> Result<Outcome, Rejection> {
        let rev = self.require_active(index, &patch.session_id)?;
        let is_token_in_use = patch.token.is_some_and(|token| {
            self.sessions
                .values()
                .any(|session| session.record.token == token && session.record.rev != rev)
        });
        let is_step_up = patch.add_factor.is_some() && self.policy().rotate_on_reauthentication;
        let ends_credentials = self.has_newest_format && (patch.token.is_some() || is_step_up);
        let record = &mut self.sessions.get_mut(&rev).expect("session exists").record;
        if record.version != patch.expected_version {
            return Err(Rejection::VersionConflict(record.version));
        }
        // At the factor limit, replace the oldest factor with the same method.
        let mut replaced = None;
        if let Some(factor) = patch
            .add_factor
            .as_ref()
            .filter(|_| record.factors.len() == FACTORS_MAX)
        {
            let mut same_method: Vec<usize> = (0..FACTORS_MAX)
                .filter(|i| record.factors[*i].method == factor.method)
                .collect();
            same_method.sort_by_key(|i| record.factors[*i].at);
            replaced = Some(
                *same_method
                    .first()
                    .ok_or(Rejection::AboveCap(FACTORS_MAX as u64))?,
            );
        }
        if is_token_in_use {
            return Err(Rejection::AlreadyInUse);
        }
        record.version += 1;
        if (patch.revoke_old_jwts || ends_credentials) && record.user_id.is_some() {
            record.changed_at = index;
        }
        if ends_credentials && record.user_id.is_some() {
            record.token_replaced_at = index;
        }
        record.attributes = patch
            .attributes
            .clone()
            .unwrap_or(record.attributes.clone());
        if patch.add_factor.is_some() {
            record.last_seen_at = self.now;
        }
        if let Some(i) = replaced {
            record.factors.remove(i);
        }
        record.factors.extend(patch.add_factor.clone());
        if self.has_newest_format && patch.token.is_some_and(|token| token != record.token) {
            record.replaced_tokens.insert(0, record.token);
            record.replaced_tokens.truncate(16);
        }
        record.token = patch.token.unwrap_or(record.token);
        Ok(Outcome::Session(Arc::new(record.clone())))
    }

    fn extend(&mut self, index: LogIndex, extend: &Extend) -> Result<Outcome, Rejection> {
        let rev = self.require_active(index, &extend.session_id)?;
        let policy = self.policy();
        let cap = policy.session_ttl_max_ms;
        if extend.ttl_ms > cap {
            return Err(Rejection::AboveCap(cap));
        }
        let longest_jwt_ms = 1000
            * self
                .keys
                .longest_jwt_ttl_seconds()
                .max(policy.jwt_ttl_seconds);
        let actor = self.sessions[&rev].record.actor.as_ref();
        let actor_expiry = actor.map_or(Timestamp(u64::MAX), |actor| {
            self.sessions[&actor.rev].record.expires_at
        });
        let record = &mut self.sessions.get_mut(&rev).expect("session exists").record;
        let latest_expiry = self.now.plus_ms(match record.user_id {
            // The session must outlive any JWT that was just issued.
            Some(_) => cap.max(longest_jwt_ms),
            None => policy.visitor_ttl_ms,
        });
        record.expires_at = record
            .expires_at
            .max(self.now.plus_ms(extend.ttl_ms))
            .min(latest_expiry)
            .min(actor_expiry);
        if let Some(idle_cap) = policy.idle_timeout_max_ms {
            record.idle_timeout_ms = Some(
                record
                    .idle_timeout_ms
                    .map_or(idle_cap, |idle_ms| idle_ms.min(idle_cap)),
            );
        }
        record.last_seen_at = self.now;
        Ok(Outcome::Session(Arc::new(record.clone())))
    }

    fn touch(&mut self, touch: &Touch) -> usize {
        let mut touched = 0;
        for (rev, seen_at) in &touch.seen {
            let Some(session) = self.sessions.get_mut(rev) else {
                continue;
            };
            let seen_at = (*seen_at).min(self.now);
            if seen_at > session.record.last_seen_at
                && session.status(self.now) == SessionStatus::Active
            {
                session.record.last_seen_at = seen_at;
                touched += 1;
            }
        }
        touched
    }

    fn expire(&mut self, index: LogIndex, expire: &Expire) -> usize {
        let now = self.now;
        let mut expired = 0;
        for (rev, deadline) in &expire.due {
            if let Some(session) = self
                .sessions
                .get_mut(rev)
                .filter(|session| session.record.deadline().at == *deadline)
            {
                expired += usize::from(session.finalize(index, now));
            }
        }
        self.remove_expired_anonymous();
        expired
    }

    fn session_version(&self, id: &SessionId) -> Option<u64> {
        self.sessions
            .values()
            .find(|session| session.record.id == *id)
            .map(|session| session.record.version)
    }

    /// Returns the active sessions that match `selector`.
    pub(super) fn revocable_sessions(&self, selector: &Selector) -> Vec<LogIndex> {
        let is_selected = |session: &&ModelSession| match selector {
            Selector::SessionId(id) => session.record.id == *id,
            Selector::Token(token) => {
                session.record.token == *token || session.record.replaced_tokens.contains(token)
            }
            Selector::Version(expected) => session.record.id == expected.session_id,
            Selector::IssuedBefore(cutoff) => session.record.started_at < *cutoff,
            Selector::Application(name) => session.record.client_id == *name,
            Selector::Listed(revs) => revs.contains(&session.record.rev),
            Selector::Browser(_) => unreachable!("the generated logs have no browser IDs"),
            Selector::User(user) => {
                session.record.user_id.as_ref() == Some(&user.user_id)
                    && Some(session.record.id) != user.except_session_id
            }
        };
        let selected = self.sessions.values().filter(is_selected);
        selected
            .filter(|session| session.status(self.now) == SessionStatus::Active)
            .map(|session| session.record.rev)
            .collect()
    }

    fn revoke(
        &mut self,
        index: LogIndex,
        selector: &Selector,
        details: &RevocationDetails,
    ) -> usize {
        let end = SessionEnd {
            at: self.now,
            index,
            cause: EndCause::Revoked(details.clone()),
        };
        let revs = self.revocable_sessions(selector);
        for rev in &revs {
            let session = self.sessions.get_mut(rev).expect("session exists");
            let actor = session.record.actor.as_ref().map(|actor| actor.rev);
            if matches!(selector, Selector::Listed(_))
                && actor.is_some_and(|rev| revs.contains(&rev))
            {
                // This session is revoked along with the impersonator's session.
                continue;
            }
            session.end = Some(end.clone());
            match selector {
                Selector::User(_) | Selector::IssuedBefore(_) | Selector::Application(_) => {
                    session.pending_revocation = Some(index)
                }
                _ => session.record.ended = Some(end.clone()),
            }
        }
        let is_bulk = matches!(
            selector,
            Selector::User(_) | Selector::IssuedBefore(_) | Selector::Application(_)
        );
        if is_bulk && !revs.is_empty() {
            // `FinalizeEndings` also finalizes any expired sessions in the revocation's scope.
            let now = self.now;
            let is_in_scope = |session: &&mut ModelSession| match selector {
                Selector::IssuedBefore(cutoff) => session.record.started_at < *cutoff,
                Selector::Application(name) => session.record.client_id == *name,
                Selector::User(user) => session.record.user_id.as_ref() == Some(&user.user_id),
                Selector::SessionId(_)
                | Selector::Version(_)
                | Selector::Token(_)
                | Selector::Browser(_)
                | Selector::Listed(_) => false,
            };
            let unfinalized = self
                .sessions
                .values_mut()
                .filter(is_in_scope)
                .filter(|session| session.record.ended.is_none());
            for session in unfinalized.filter(|session| {
                session.pending_revocation.is_none() && session.status(now) != SessionStatus::Active
            }) {
                session.pending_revocation = Some(index);
            }
        }
        revs.len()
    }

    fn finalize_pending(&mut self, index: LogIndex, max: u64) -> usize {
        let now = self.now;
        let mut pending: Vec<(LogIndex, LogIndex)> = self
            .sessions
            .values()
            .filter_map(|session| Some((session.pending_revocation?, session.record.rev)))
            .collect();
        pending.sort_unstable();
        pending.truncate(max as usize);
        for (_, rev) in &pending {
            assert!(
                self.sessions
                    .get_mut(rev)
                    .expect("session exists")
                    .finalize(index, now)
            );
        }
        self.remove_expired_anonymous();
        pending.len()
    }

    fn prune_tombstones(&mut self, max: u64) {
        let retention = self
            .policy()
            .tombstone_retention_ms
            .max(TOMBSTONE_RETENTION_MIN_MS);
        for _ in 0..max.min(1_000) {
            self.prune_oldest_tombstone(retention);
        }
    }

    pub(super) fn unfinalized_count(&self) -> usize {
        self.sessions
            .values()
            .filter(|session| session.pending_revocation.is_some())
            .count()
    }
}
