//! A naive reference model of the state machine. It has no indexes, so every revocation scans all
//! sessions.

use super::api_keys::ApiKeys;
use super::invitations::Invitations;
use super::keys::ModelKeyring;
use curfew_model::command::{
    COMMAND_ID_LIFE_MS, Command, Expire, Extend, Outcome, Patch, Refusal, Replayed, Request,
    Revoke, Selector, SetPolicy, Start, Touch,
};
use curfew_model::domain::{
    Actor, Cause, CommandId, Ending, Evicted, Expired, Idempotency, LimitMode, LogIndex, Policy,
    PolicyInForce, Revoked, Session, SessionId, SessionStatus, StateLimit, Timestamp,
};
use curfew_state::{
    ACCEPT_SECONDS_MAX, EVICTIONS_MAX, FACTORS_MAX, KEYED_LIFE_MIN_MS, TOMBSTONE_LIFE_MIN_MS,
};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct ModelSession {
    /// The stored record. `record.ended` is `None` until the session is finalized.
    pub(super) record: Session,
    /// Set as soon as the session is revoked or evicted.
    end: Option<Ending>,
    /// The index of the bulk revocation that covers this session, until `FinalizeEndings` processes
    /// it.
    waits_for: Option<LogIndex>,
}

impl ModelSession {
    pub(super) fn status(&self, now: Timestamp) -> SessionStatus {
        match (&self.record.ended, &self.end) {
            (None, Some(ending)) => SessionStatus::Ended(ending.clone()),
            (Some(_), _) | (None, None) => self.record.status_by_record(now),
        }
    }

    fn ending(&self, index: LogIndex, now: Timestamp) -> Option<Ending> {
        match self.status(now) {
            SessionStatus::Active => None,
            SessionStatus::Ended(ending) => Some(ending),
            SessionStatus::Expired(it) => Some(Ending {
                at: now,
                index,
                cause: Cause::Expired(Expired { idle: it.idle }),
            }),
        }
    }

    fn write_ending(&mut self, index: LogIndex, now: Timestamp) -> bool {
        let unwritten = self.record.ended.is_none();
        if unwritten {
            self.record.ended = self.ending(index, now);
            self.waits_for = None;
        }
        unwritten && self.record.ended.is_some()
    }
}

#[derive(Default)]
pub(super) struct Model {
    policy: Option<PolicyInForce>,
    pub(super) now: Timestamp,
    pub(super) sessions: BTreeMap<LogIndex, ModelSession>,
    /// Outcomes by command ID, for deduplication. Never pruned.
    answers: BTreeMap<CommandId, ExpectedOutcome>,
    pub(super) keys: ModelKeyring,
    pub(super) api_keys: ApiKeys,
    pub(super) invitations: Invitations,
    /// How many seconds stale verifiers keep accepting JWTs, by API key name.
    pub(super) accepting: BTreeMap<String, u64>,
    /// The last write for each idempotency key. Never pruned.
    keyed: BTreeMap<[u8; 32], RecordedWrite>,
    is_newest: bool,
}

struct RecordedWrite {
    command: CommandId,
    body: [u8; 32],
    at: Timestamp,
    first: Replayed,
    /// The original outcome, if modeled. For a session, only `rev` is used.
    outcome: Option<Outcome>,
}

enum ExpectedOutcome {
    Whole(Outcome),
    PresentSession(LogIndex),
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
            return Some(Outcome::Refused(Refusal::WrongPhase(())));
        }
        if self.now.ms_since(request.drawn_at) > COMMAND_ID_LIFE_MS {
            return Some(Outcome::Refused(Refusal::CommandTooOld(())));
        }
        let Some(name) = &request.idempotency else {
            return self.once(index, request);
        };
        let retention_ms = self
            .policy()
            .idempotency_retention_ms
            .max(KEYED_LIFE_MIN_MS);
        if let Some(known) = self
            .keyed
            .get(&name.scope)
            .filter(|it| self.now.ms_since(it.at) <= retention_ms)
        {
            return self.repeated(known, request.id, name);
        }
        let known_by_id = self.answers.contains_key(&request.id);
        let outcome = self.once(index, request);
        let is_new = match &outcome {
            Some(Outcome::Session(it)) => {
                !matches!(request.command, Command::Start(_)) || it.rev == index
            }
            Some(Outcome::Refused(_)) => false,
            _ => true,
        };
        if is_new && !known_by_id {
            self.keep_name(index, request, name, outcome.clone());
        }
        outcome
    }

    fn repeated(
        &self,
        known: &RecordedWrite,
        id: CommandId,
        name: &Idempotency,
    ) -> Option<Outcome> {
        let outcome = known.outcome.clone();
        if known.command == id {
            return outcome.map(|outcome| match outcome {
                Outcome::Session(it) => {
                    Outcome::Session(Arc::new(self.sessions[&it.rev].record.clone()))
                }
                other => other,
            });
        }
        if known.body != name.body {
            return Some(Outcome::Refused(Refusal::OtherBody(())));
        }
        let session = known
            .first
            .session
            .as_ref()
            .and_then(|it| self.sessions.get(&it.rev))
            .map(|it| Arc::new(it.record.clone()));
        outcome.map(|_| {
            Outcome::Replayed(Replayed {
                session,
                ..known.first.clone()
            })
        })
    }

    /// Returns the log index of the write that a retry with this key would replay.
    pub(super) fn first_of(&self, name: &Idempotency) -> Option<LogIndex> {
        let retention_ms = self
            .policy()
            .idempotency_retention_ms
            .max(KEYED_LIFE_MIN_MS);
        self.keyed
            .get(&name.scope)
            .filter(|it| self.now.ms_since(it.at) <= retention_ms)
            .map(|it| it.first.index)
    }

    fn keep_name(
        &mut self,
        index: LogIndex,
        request: &Request,
        name: &Idempotency,
        outcome: Option<Outcome>,
    ) {
        let (session, count) = match &outcome {
            Some(Outcome::Session(it)) => (Some(it.clone()), None),
            Some(Outcome::Count(count)) => (None, Some(*count)),
            _ => (None, None),
        };
        let first = Replayed {
            index,
            session,
            count,
            sealed: name.sealed.clone(),
        };
        self.keyed.insert(
            name.scope,
            RecordedWrite {
                command: request.id,
                body: name.body,
                at: self.now,
                first,
                outcome,
            },
        );
    }

    fn once(&mut self, index: LogIndex, request: &Request) -> Option<Outcome> {
        match self.answers.get(&request.id) {
            Some(ExpectedOutcome::Whole(outcome)) => return Some(outcome.clone()),
            Some(ExpectedOutcome::PresentSession(rev)) => {
                return Some(Outcome::Session(Arc::new(
                    self.sessions[rev].record.clone(),
                )));
            }
            None => {}
        }
        let outcome = self.decide(index, &request.command);
        self.end_acting(index);
        self.keep_in_mind(request, outcome.as_ref());
        outcome
    }

    fn keep_in_mind(&mut self, request: &Request, outcome: Option<&Outcome>) {
        let answer = match (&request.command, outcome) {
            (Command::Patch(_) | Command::Extend(_), Some(Outcome::Session(it))) => {
                ExpectedOutcome::PresentSession(it.rev)
            }
            (Command::Revoke(_), Some(Outcome::Refused(_))) => return,
            (Command::Revoke(it), Some(outcome))
                if matches!(it.selector, Selector::User(_) | Selector::IssuedBefore(_))
                    || *outcome != Outcome::Count(0) =>
            {
                ExpectedOutcome::Whole(outcome.clone())
            }
            (
                Command::RotateSigningKey(_)
                | Command::WithdrawSigningKey(_)
                | Command::RetireSigningKeys(_)
                | Command::RewrapSigningKeys(_)
                | Command::SetPolicy(_),
                Some(Outcome::Done(())),
            ) => ExpectedOutcome::Whole(Outcome::Done(())),
            (
                Command::CreateApiKey(_)
                | Command::RotateApiKey(_)
                | Command::RevokeApiKey(_)
                | Command::ResetRoot(_),
                Some(Outcome::Done(())),
            ) => ExpectedOutcome::Whole(Outcome::Done(())),
            (
                Command::CreateInvitation(_)
                | Command::UseInvitation(_)
                | Command::RevokeInvitation(_),
                Some(Outcome::Done(())),
            ) => ExpectedOutcome::Whole(Outcome::Done(())),
            _ => return,
        };
        self.answers.insert(request.id, answer);
    }

    fn decide(&mut self, index: LogIndex, command: &Command) -> Option<Outcome> {
        let count = |count: usize| Some(Outcome::Count(count as u64));
        match command {
            Command::Init(init) => {
                self.policy = Some(PolicyInForce::first(init.policy.clone(), self.now));
                self.keys.begin(self.now, init.policy.jwt_ttl_seconds);
                self.api_keys.root = Some(init.root_key);
                Some(Outcome::Done(()))
            }
            Command::Start(it) => Some(self.start(index, it).unwrap_or_else(Outcome::Refused)),
            Command::Patch(it) => Some(self.patch(index, it).unwrap_or_else(Outcome::Refused)),
            Command::Extend(it) => Some(self.extend(index, it).unwrap_or_else(Outcome::Refused)),
            Command::Touch(it) => count(self.touch(it)),
            Command::Expire(it) => count(self.expire(index, it)),
            Command::Revoke(it) if matches!(it.selector, Selector::IssuedBefore(moment) if moment > self.now) => {
                Some(Outcome::Refused(Refusal::InFuture(self.now)))
            }
            Command::Revoke(Revoke {
                selector: Selector::Version(shown),
                ..
            }) if self
                .version_of(&shown.session_id)
                .is_some_and(|it| it != shown.version) =>
            {
                self.version_of(&shown.session_id)
                    .map(|version| Outcome::Refused(Refusal::VersionConflict(version)))
            }
            Command::Revoke(it) => count(self.revoke(
                index,
                &it.selector,
                &Revoked {
                    by: it.by.clone(),
                    reason: it.reason.clone(),
                },
            )),
            Command::FinalizeEndings(it) => count(self.reap(index, it.max)),
            Command::DeleteExpired(it) => {
                self.trim(it.max);
                self.api_keys.trim(self.now, it.max);
                self.invitations.trim(self.now, it.max);
                None
            }
            Command::SetPolicy(it) => Some(self.set_policy(it)),
            Command::RetireNode(_) => Some(Outcome::Done(())),
            Command::ResetRoot(it) => {
                self.api_keys.root = Some(it.root_key);
                Some(Outcome::Done(()))
            }
            Command::CreateApiKey(it) => Some(self.api_keys.create(index, self.now, it)),
            Command::RotateApiKey(it) => Some(self.api_keys.rotate(self.now, it)),
            Command::RevokeApiKey(it) => Some(self.api_keys.revoke(it.id)),
            Command::NoteApiKeys(it) => Some(self.api_keys.note(self.now, it)),
            Command::RaiseLevel(_) => {
                self.is_newest = true;
                Some(Outcome::Done(()))
            }
            Command::NoteAccepting(it) if it.accept_seconds > ACCEPT_SECONDS_MAX => {
                Some(Outcome::Refused(Refusal::AboveCap(ACCEPT_SECONDS_MAX)))
            }
            Command::NoteAccepting(it) => {
                let known = self.accepting.entry(it.key_name.clone()).or_default();
                *known = it.accept_seconds.max(*known);
                Some(Outcome::Done(()))
            }
            Command::CreateInvitation(it) => Some(self.invitations.create(index, self.now, it)),
            Command::UseInvitation(it) => Some(self.invitations.join(self.now, it)),
            Command::RevokeInvitation(id) => Some(self.invitations.revoke(*id)),
            Command::RotateSigningKey(it) => Some(self.keys.rotate(&self.in_force(), self.now, it)),
            Command::WithdrawSigningKey(it) => {
                Some(self.keys.withdraw(&self.in_force(), self.now, it))
            }
            Command::RetireSigningKeys(it) => Some(self.keys.retire(self.now, it.generation)),
            Command::RewrapSigningKeys(it) => Some(self.keys.rewrap(it)),
            // Other commands have their own tests.
            _ => None,
        }
    }

    fn set_policy(&mut self, set: &SetPolicy) -> Outcome {
        let present = self.in_force();
        if set.expected_version != present.version {
            return Outcome::Refused(Refusal::PolicyChanged(present.version));
        }
        if *present.policy != set.policy {
            self.keys.live_longer(set.policy.jwt_ttl_seconds);
            let longest = self.keys.longest_life().max(present.policy.jwt_ttl_seconds);
            self.policy = Some(present.replaced_by(set.policy.clone(), self.now, longest));
        }
        Outcome::Done(())
    }

    /// Returns the active policy, including the bounds of earlier policies that still apply.
    fn in_force(&self) -> PolicyInForce {
        self.policy.clone().expect("the cluster has formed")
    }

    fn policy(&self) -> Policy {
        Policy::clone(&self.in_force().policy)
    }

    fn find(&self, id: &SessionId) -> Option<LogIndex> {
        self.sessions
            .values()
            .find(|it| it.record.id == *id)
            .map(|it| it.record.rev)
    }

    /// Returns a user's active sessions, oldest first.
    pub(super) fn active_of(&self, user_id: &str) -> Vec<LogIndex> {
        let of_user = self
            .sessions
            .values()
            .filter(|it| it.record.user_id.as_deref() == Some(user_id));
        of_user
            .filter(|it| it.status(self.now) == SessionStatus::Active)
            .map(|it| it.record.rev)
            .collect()
    }

    fn start(&mut self, index: LogIndex, start: &Start) -> Result<Outcome, Refusal> {
        let policy = self.policy();
        if let Some(rev) = self.find(&start.session_id) {
            let known = &self.sessions[&rev].record;
            let same =
                (known.token == start.token || known.version > 1) && known.user_id == start.user_id;
            return if same {
                Ok(Outcome::Session(Arc::new(known.clone())))
            } else {
                Err(Refusal::Taken(()))
            };
        }
        if self
            .sessions
            .values()
            .any(|it| it.record.token == start.token)
        {
            return Err(Refusal::Taken(()));
        }
        if start.ttl_ms.unwrap_or(0) > policy.session_ttl_max_ms {
            return Err(Refusal::AboveCap(policy.session_ttl_max_ms));
        }
        if let (Some(cap), Some(asked)) = (policy.idle_timeout_max_ms, start.idle_timeout_ms)
            && asked > cap
        {
            return Err(Refusal::AboveCap(cap));
        }
        let actor = self.actor(index, start)?;
        let evicted = match &start.user_id {
            Some(user_id) if actor.is_none() => self.over_the_limit(&policy, user_id)?,
            _ => Vec::new(),
        };
        self.make_room(&policy)?;
        for rev in evicted {
            let ending = Ending {
                at: self.now,
                index,
                cause: Cause::Evicted(Evicted {
                    by: start.session_id,
                }),
            };
            let known = self.sessions.get_mut(&rev).expect("it was listed");
            (known.end, known.record.ended) = (Some(ending.clone()), Some(ending));
        }
        let own = actor
            .as_ref()
            .map(|actor| &self.sessions[&actor.rev].record);
        let (own_expiry, own_idle_ms) = own.map_or((Timestamp(u64::MAX), None), |own| {
            (own.expires_at, own.idle_timeout_ms)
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
                    None => start
                        .ttl_ms
                        .map_or(policy.visitor_ttl_ms, |own| own.min(policy.visitor_ttl_ms)),
                })
                .min(own_expiry),
            idle_timeout_ms: start
                .idle_timeout_ms
                .or(policy.idle_timeout_ms)
                .or(policy.idle_timeout_max_ms)
                .into_iter()
                .chain(own_idle_ms)
                .min(),
            attributes: start.attributes.clone(),
            claims: start.claims.clone(),
            factors: start.factors.clone(),
            audience: start.audience.clone(),
            version: 1,
            ended: None,
            own_key: None,
            changed_at: 0,
            actor,
            rotation: None,
        };
        self.sessions.insert(
            index,
            ModelSession {
                record: record.clone(),
                end: None,
                waits_for: None,
            },
        );
        Ok(Outcome::Session(Arc::new(record)))
    }

    /// Only a logged-in user can impersonate another user.
    fn actor(&self, index: LogIndex, start: &Start) -> Result<Option<Actor>, Refusal> {
        let Some(asked) = &start.actor else {
            return Ok(None);
        };
        let own = &self.sessions[&self.active(index, &asked.session_id)?].record;
        match &own.user_id {
            Some(user_id) if own.actor.is_none() && start.user_id.is_some() => Ok(Some(Actor {
                rev: own.rev,
                session_id: own.id,
                user_id: user_id.clone(),
                reason: asked.reason.clone(),
            })),
            _ => Err(Refusal::SessionNotFound(())),
        }
    }

    /// Revokes the sessions whose impersonator's session has ended.
    fn end_acting(&mut self, index: LogIndex) {
        let ended: Vec<LogIndex> = self
            .sessions
            .values()
            .filter(|it| it.record.ended.is_some() || it.waits_for.is_some())
            .map(|it| it.record.rev)
            .collect();
        let now = self.now;
        for known in self.sessions.values_mut() {
            let Some(actor) = &known.record.actor else {
                continue;
            };
            if ended.contains(&actor.rev) && known.status(now) == SessionStatus::Active {
                let revoked = Revoked {
                    by: actor.session_id.to_string(),
                    reason: Some("the session of the actor has ended".to_owned()),
                };
                let ending = Ending {
                    at: now,
                    index,
                    cause: Cause::Revoked(revoked),
                };
                (known.end, known.record.ended) = (Some(ending.clone()), Some(ending));
            }
        }
    }

    fn over_the_limit(&self, policy: &Policy, user_id: &str) -> Result<Vec<LogIndex>, Refusal> {
        let active = self.active_of(user_id);
        let active: Vec<LogIndex> = active
            .into_iter()
            .filter(|rev| self.sessions[rev].record.actor.is_none())
            .collect();
        match policy.sessions_per_user {
            Some(limit) if active.len() as u64 >= limit.max => match limit.mode {
                LimitMode::Refuse(()) => Err(Refusal::SessionLimit(limit.max)),
                LimitMode::EvictOldest(()) => {
                    let excess = active.len() + 1 - limit.max as usize;
                    Ok(active.into_iter().take(excess.min(EVICTIONS_MAX)).collect())
                }
            },
            _ => Ok(Vec::new()),
        }
    }

    fn make_room(&mut self, policy: &Policy) -> Result<(), Refusal> {
        let mut replaces_visitor = false;
        for _ in 0..2 {
            if self.sessions.len() as u64 >= policy.sessions_max {
                let before = self.sessions.len();
                self.forget_oldest_tombstone(TOMBSTONE_LIFE_MIN_MS);
                if self.sessions.len() == before {
                    self.drop_oldest_visitor();
                    replaces_visitor |= self.is_newest && self.sessions.len() < before;
                }
            }
        }
        if replaces_visitor || (self.sessions.len() as u64) < policy.sessions_max {
            Ok(())
        } else {
            Err(Refusal::Overloaded(StateLimit::Sessions))
        }
    }

    /// Evicts an anonymous session, preferring those that were never changed.
    fn drop_oldest_visitor(&mut self) {
        let visitors = self.sessions.values().map(|it| &it.record);
        let oldest = visitors
            .filter(|record| record.user_id.is_none() && record.ended.is_none())
            .map(|record| (record.version > 1, record.rev))
            .min();
        if let Some((_, rev)) = oldest {
            self.sessions.remove(&rev);
        }
    }

    /// Expired anonymous sessions leave no tombstone.
    fn forget_expired_visitors(&mut self) {
        self.sessions.retain(|_, it| {
            let ending = it.record.ended.as_ref();
            it.record.user_id.is_some()
                || !ending.is_some_and(|ending| matches!(ending.cause, Cause::Expired(_)))
        });
    }

    fn forget_oldest_tombstone(&mut self, older_than_ms: u64) {
        let ends = self.sessions.values().filter_map(|it| {
            it.record
                .ended
                .as_ref()
                .map(|ending| (ending.at, it.record.rev))
        });
        if let Some((at, rev)) = ends.min()
            && self.now.ms_since(at) > older_than_ms
        {
            self.sessions.remove(&rev);
        }
    }

    fn active(&self, index: LogIndex, id: &SessionId) -> Result<LogIndex, Refusal> {
        let rev = self.find(id).ok_or(Refusal::SessionNotFound(()))?;
        match self.sessions[&rev].ending(index, self.now) {
            None => Ok(rev),
            Some(ending) => Err(Refusal::SessionEnded(Arc::new(Session {
                ended: Some(ending),
                ..self.sessions[&rev].record.clone()
            }))),
        }
    }

    fn patch(&mut self, index: LogIndex, patch: &Patch) -> Result<Outcome, Refusal> {
        let rev = self.active(index, &patch.session_id)?;
        let taken = patch.token.is_some_and(|token| {
            self.sessions
                .values()
                .any(|it| it.record.token == token && it.record.rev != rev)
        });
        let record = &mut self.sessions.get_mut(&rev).expect("it is active").record;
        if record.version != patch.expected_version {
            return Err(Refusal::VersionConflict(record.version));
        }
        // At the factor limit, replace the oldest factor with the same method.
        let mut replaced = None;
        if let Some(factor) = patch
            .add_factor
            .as_ref()
            .filter(|_| record.factors.len() == FACTORS_MAX)
        {
            let mut same: Vec<usize> = (0..FACTORS_MAX)
                .filter(|at| record.factors[*at].method == factor.method)
                .collect();
            same.sort_by_key(|at| record.factors[*at].at);
            replaced = Some(*same.first().ok_or(Refusal::AboveCap(FACTORS_MAX as u64))?);
        }
        if taken {
            return Err(Refusal::Taken(()));
        }
        record.version += 1;
        if patch.at_once && record.user_id.is_some() {
            record.changed_at = index;
        }
        record.attributes = patch
            .attributes
            .clone()
            .unwrap_or(record.attributes.clone());
        if patch.add_factor.is_some() {
            record.last_seen_at = self.now;
        }
        if let Some(at) = replaced {
            record.factors.remove(at);
        }
        record.factors.extend(patch.add_factor.clone());
        record.token = patch.token.unwrap_or(record.token);
        Ok(Outcome::Session(Arc::new(record.clone())))
    }

    fn extend(&mut self, index: LogIndex, extend: &Extend) -> Result<Outcome, Refusal> {
        let rev = self.active(index, &extend.session_id)?;
        let policy = self.policy();
        let cap = policy.session_ttl_max_ms;
        if extend.ttl_ms > cap {
            return Err(Refusal::AboveCap(cap));
        }
        let longest_jwt_ms = 1000 * self.keys.longest_life().max(policy.jwt_ttl_seconds);
        let actor = self.sessions[&rev].record.actor.as_ref();
        let own_expiry = actor.map_or(Timestamp(u64::MAX), |actor| {
            self.sessions[&actor.rev].record.expires_at
        });
        let record = &mut self.sessions.get_mut(&rev).expect("it is active").record;
        let last = self.now.plus_ms(match record.user_id {
            // The session must outlive any JWT that was just issued.
            Some(_) => cap.max(longest_jwt_ms),
            None => policy.visitor_ttl_ms,
        });
        record.expires_at = record
            .expires_at
            .max(self.now.plus_ms(extend.ttl_ms))
            .min(last)
            .min(own_expiry);
        if let Some(idle_cap) = policy.idle_timeout_max_ms {
            record.idle_timeout_ms = Some(
                record
                    .idle_timeout_ms
                    .map_or(idle_cap, |own| own.min(idle_cap)),
            );
        }
        record.last_seen_at = self.now;
        Ok(Outcome::Session(Arc::new(record.clone())))
    }

    fn touch(&mut self, touch: &Touch) -> usize {
        let mut touched = 0;
        for (rev, seen) in &touch.seen {
            let Some(known) = self.sessions.get_mut(rev) else {
                continue;
            };
            let seen = (*seen).min(self.now);
            if seen > known.record.last_seen_at && known.status(self.now) == SessionStatus::Active {
                known.record.last_seen_at = seen;
                touched += 1;
            }
        }
        touched
    }

    fn expire(&mut self, index: LogIndex, expire: &Expire) -> usize {
        let now = self.now;
        let mut expired = 0;
        for (rev, deadline) in &expire.due {
            if let Some(known) = self
                .sessions
                .get_mut(rev)
                .filter(|it| it.record.deadline().at == *deadline)
            {
                expired += usize::from(known.write_ending(index, now));
            }
        }
        self.forget_expired_visitors();
        expired
    }

    fn version_of(&self, id: &SessionId) -> Option<u64> {
        self.sessions
            .values()
            .find(|it| it.record.id == *id)
            .map(|it| it.record.version)
    }

    /// Returns the active sessions that match `selector`.
    pub(super) fn revocable(&self, selector: &Selector) -> Vec<LogIndex> {
        let chosen = |it: &&ModelSession| match selector {
            Selector::SessionId(id) => it.record.id == *id,
            Selector::Token(token) => it.record.token == *token,
            Selector::Version(shown) => it.record.id == shown.session_id,
            Selector::IssuedBefore(moment) => it.record.started_at < *moment,
            Selector::Listed(revs) => revs.contains(&it.record.rev),
            Selector::User(user) => {
                it.record.user_id.as_ref() == Some(&user.user_id)
                    && Some(it.record.id) != user.except_session_id
            }
        };
        let chosen = self.sessions.values().filter(chosen);
        chosen
            .filter(|it| it.status(self.now) == SessionStatus::Active)
            .map(|it| it.record.rev)
            .collect()
    }

    fn revoke(&mut self, index: LogIndex, selector: &Selector, revoked: &Revoked) -> usize {
        let ending = Ending {
            at: self.now,
            index,
            cause: Cause::Revoked(revoked.clone()),
        };
        let revs = self.revocable(selector);
        for rev in &revs {
            let known = self.sessions.get_mut(rev).expect("it was listed");
            let actor = known.record.actor.as_ref().map(|actor| actor.rev);
            if matches!(selector, Selector::Listed(_)) && actor.is_some_and(|it| revs.contains(&it))
            {
                // This session is revoked along with the impersonator's session.
                continue;
            }
            known.end = Some(ending.clone());
            match selector {
                Selector::User(_) | Selector::IssuedBefore(_) => known.waits_for = Some(index),
                _ => known.record.ended = Some(ending.clone()),
            }
        }
        let is_wide = matches!(selector, Selector::User(_) | Selector::IssuedBefore(_));
        if is_wide && !revs.is_empty() {
            // `FinalizeEndings` also finalizes any expired sessions in the revocation's scope.
            let now = self.now;
            let within = |it: &&mut ModelSession| match selector {
                Selector::IssuedBefore(moment) => it.record.started_at < *moment,
                Selector::User(user) => it.record.user_id.as_ref() == Some(&user.user_id),
                Selector::SessionId(_)
                | Selector::Version(_)
                | Selector::Token(_)
                | Selector::Listed(_) => false,
            };
            let unwritten = self
                .sessions
                .values_mut()
                .filter(within)
                .filter(|it| it.record.ended.is_none());
            for known in unwritten
                .filter(|it| it.waits_for.is_none() && it.status(now) != SessionStatus::Active)
            {
                known.waits_for = Some(index);
            }
        }
        revs.len()
    }

    fn reap(&mut self, index: LogIndex, max: u64) -> usize {
        let now = self.now;
        let mut waiting: Vec<(LogIndex, LogIndex)> = self
            .sessions
            .values()
            .filter_map(|it| Some((it.waits_for?, it.record.rev)))
            .collect();
        waiting.sort_unstable();
        waiting.truncate(max as usize);
        for (_, rev) in &waiting {
            assert!(
                self.sessions
                    .get_mut(rev)
                    .expect("it was listed")
                    .write_ending(index, now)
            );
        }
        self.forget_expired_visitors();
        waiting.len()
    }

    fn trim(&mut self, max: u64) {
        let retention = self
            .policy()
            .tombstone_retention_ms
            .max(TOMBSTONE_LIFE_MIN_MS);
        for _ in 0..max.min(1_000) {
            self.forget_oldest_tombstone(retention);
        }
    }

    pub(super) fn waiting(&self) -> usize {
        self.sessions
            .values()
            .filter(|it| it.waits_for.is_some())
            .count()
    }
}
