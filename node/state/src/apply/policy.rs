//! Applies changes to the policy, the issuer, and the JWT type.
//!
//! The proposer validates a new policy. `apply` cannot, because the rules also depend on node
//! settings, which are not in the log.

use super::Entry;
use super::deduplication::CommandResult;
use super::signing_keys::as_next_key;
use crate::rows::{Issuers, StoredOutcome};
use crate::{AUDIT_ENTRIES_MAX, PREVIOUS_ISSUERS_MAX, State};
use curfew_model::command::{Event, Rejection, SetIssuer, SetJwtTyp, SetPolicy, SetSettings};
use curfew_model::domain::{
    ActivePolicy, JwtTyp, Keyring, LogIndex, Policy, SigningKeyRecord, SigningKeyState,
};
use std::collections::VecDeque;
use std::sync::Arc;

const POLICY_HISTORY_MAX: usize = 1_000;

/// The policies replaced since this node loaded the state. Not persisted.
#[derive(Clone, Default)]
pub(crate) struct PolicyHistory {
    /// The history includes every policy in effect after this entry.
    complete_after: LogIndex,
    /// Each replaced policy, with the index of the entry that replaced it.
    policies: VecDeque<(LogIndex, Arc<Policy>)>,
}

impl PolicyHistory {
    pub(crate) fn new(complete_after: LogIndex) -> Self {
        Self {
            complete_after,
            policies: VecDeque::new(),
        }
    }

    fn add(&mut self, index: LogIndex, policy: Arc<Policy>) {
        self.policies.push_back((index, policy));
        if self.policies.len() > POLICY_HISTORY_MAX
            && let Some((index, _)) = self.policies.pop_front()
        {
            self.complete_after = index;
        }
    }
}

impl State {
    /// Returns every policy in effect after `index`, including the current one, or `None` if the
    /// history is incomplete.
    pub fn policies_after(&self, index: LogIndex) -> Option<impl Iterator<Item = &Arc<Policy>>> {
        let replaced = self
            .policy_history
            .policies
            .iter()
            .filter(move |(end, _)| *end > index)
            .map(|(_, policy)| policy);
        (index >= self.policy_history.complete_after).then(|| replaced.chain([self.policy()]))
    }

    pub(super) fn set_policy(
        &mut self,
        entry: Entry,
        command: SetPolicy,
    ) -> Result<CommandResult, Rejection> {
        self.require_policy_version(command.expected_version)?;
        let (current, policy) = (self.active_policy().clone(), command.policy);
        if *current.policy == policy {
            return Ok(CommandResult::applied(StoredOutcome::Done));
        }
        self.adapt_keyring_to_policy(entry, &current.policy, &policy, command.next)?;
        self.adapt_sessions_to_policy(&current.policy, &policy);
        self.policy_history.add(entry.index, current.policy.clone());
        let longest_jwt_seconds = self.longest_jwt_ttl_seconds();
        let max_staleness_ms = policy.max_staleness_ms;
        self.tables.policy.put(
            current.next_version(policy, entry.at, longest_jwt_seconds),
            &mut self.ledger,
        );
        self.ledger.emit(Event::Policy { max_staleness_ms });
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn set_issuer(
        &mut self,
        entry: Entry,
        command: SetIssuer,
    ) -> Result<CommandResult, Rejection> {
        self.require_policy_version(command.expected_version)?;
        self.replace_issuer(entry, command.issuer);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn set_jwt_typ(
        &mut self,
        entry: Entry,
        command: SetJwtTyp,
    ) -> Result<CommandResult, Rejection> {
        self.require_policy_version(command.expected_version)?;
        self.replace_jwt_typ(entry, command.typ);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn set_settings(
        &mut self,
        entry: Entry,
        command: SetSettings,
    ) -> Result<CommandResult, Rejection> {
        // Only this check and `set_policy` can fail, so the update is atomic.
        if command.audit_entries_max > Some(AUDIT_ENTRIES_MAX) {
            return Err(Rejection::AboveCap(AUDIT_ENTRIES_MAX));
        }
        let version = command.policy.expected_version;
        let result = self.set_policy(entry, command.policy)?;
        if let Some(issuer) = command.issuer {
            self.replace_issuer(entry, issuer);
        }
        if let Some(typ) = command.jwt_typ {
            self.replace_jwt_typ(entry, typ);
        }
        if let Some(max) = command.audit_entries_max {
            self.update_audit_limits(entry, |chain| chain.entries_max = max);
        }
        if let Some(seconds) = command.audit_retention_seconds {
            let limit = (seconds > 0).then_some(seconds);
            self.update_audit_limits(entry, |chain| chain.retention_seconds = limit);
        }
        // Each step incremented the version, but callers should see a single change.
        let mut updated = ActivePolicy::clone(self.active_policy());
        if updated.version > version {
            updated.version = version + 1;
            self.tables.policy.put(updated, &mut self.ledger);
        }
        Ok(result)
    }

    pub(super) fn require_policy_version(&self, expected: u64) -> Result<(), Rejection> {
        match self.active_policy().version {
            version if version == expected => Ok(()),
            version => Err(Rejection::PolicyChanged(version)),
        }
    }

    /// Records a change to a setting that is stored alongside the policy.
    pub(super) fn increment_policy_version(&mut self, entry: Entry) {
        let mut policy = ActivePolicy::clone(self.active_policy());
        policy.version += 1;
        policy.since = entry.at;
        self.tables.policy.put(policy, &mut self.ledger);
    }

    fn replace_issuer(&mut self, entry: Entry, current: String) {
        let old = self.issuer().unwrap_or_default();
        if old == current {
            return;
        }
        let others = self.previous_issuers().filter(|other| *other != current);
        let mut previous = Vec::from_iter(others.chain([old]).map(str::to_owned));
        let excess = previous.len().saturating_sub(PREVIOUS_ISSUERS_MAX);
        previous.drain(..excess);
        let issuers = Issuers { current, previous };
        self.tables.issuers.put(issuers, &mut self.ledger);
        self.increment_policy_version(entry);
    }

    fn replace_jwt_typ(&mut self, entry: Entry, typ: JwtTyp) {
        if self.jwt_typ() != typ {
            self.tables.jwt_typ.put(typ, &mut self.ledger);
            self.increment_policy_version(entry);
            // Every node must sign with the new header from now on.
            self.ledger.emit_once(Event::SigningKeys);
        }
    }

    /// Adapts the keyring to a new policy. The next key must use the policy's algorithm, and the
    /// signing key must record the longest JWT lifetime that it has used.
    fn adapt_keyring_to_policy(
        &mut self,
        entry: Entry,
        old: &Policy,
        new: &Policy,
        next: Option<SigningKeyRecord>,
    ) -> Result<(), Rejection> {
        let mut keyring = Keyring::clone(self.keyring());
        let alg_changed = old.jwt_alg != new.jwt_alg;
        if alg_changed {
            // Reject a key that was encrypted with a different cluster secret from the current
            // signing key. This happens if the secret changed after the key was generated.
            let secret_id = keyring.signing().map(|signer| signer.wrapped.secret_id);
            let is_compatible = |key: &SigningKeyRecord| {
                key.alg == new.jwt_alg && secret_id.is_none_or(|id| id == key.wrapped.secret_id)
            };
            let next = next.filter(|key| is_compatible(key) && keyring.get(&key.kid).is_none());
            let next = next.ok_or(Rejection::KeyringChanged(keyring.generation))?;
            // The key that was due to sign next has never signed, so it can be removed. Its
            // replacement must be published for the full `key_lead_ms` before it signs.
            keyring
                .keys
                .retain(|key| !matches!(key.state, SigningKeyState::Next));
            keyring.keys.push(as_next_key(entry, next));
        }
        if let Some(signer) = keyring
            .keys
            .iter_mut()
            .find(|key| matches!(key.state, SigningKeyState::Signing))
        {
            signer.max_jwt_ttl_seconds = signer.max_jwt_ttl_seconds.max(new.jwt_ttl_seconds);
        }
        if alg_changed {
            self.put_keyring(keyring);
        } else {
            // No key was added or removed, so don't increment `generation`. In-flight commands that
            // expect the current generation would be rejected.
            self.tables.keyring.put(keyring, &mut self.ledger);
        }
        Ok(())
    }
}
