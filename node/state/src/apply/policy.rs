//! Applies changes to the policy, the issuer, and the JWT type.
//!
//! The proposer validates a new policy. `apply` cannot, because the rules also depend on node
//! settings, which are not in the log.

use super::Entry;
use super::keys::made;
use super::remember::CommandResult;
use crate::rows::{Issuers, StoredOutcome};
use crate::{AUDIT_ENTRIES_MAX, EARLIER_ISSUERS_MAX, State};
use curfew_model::command::{
    Event, Refusal, SetAuditEntriesMax, SetIssuer, SetJwtTyp, SetPolicy, SetSettings,
};
use curfew_model::domain::{
    Keyring, LogIndex, Policy, PolicyInForce, SigningKeyRecord, SigningKeyState,
};
use std::collections::VecDeque;
use std::sync::Arc;

const REPLACED_MAX: usize = 1_000;

/// The policies replaced since this node loaded the state. Not persisted.
#[derive(Clone, Default)]
pub(crate) struct Replaced {
    /// The history includes every policy in effect after this entry.
    from: LogIndex,
    /// Each replaced policy, with the index of the entry that replaced it.
    policies: VecDeque<(LogIndex, Arc<Policy>)>,
}

impl Replaced {
    pub(crate) fn after(from: LogIndex) -> Self {
        Self {
            from,
            policies: VecDeque::new(),
        }
    }

    fn add(&mut self, index: LogIndex, policy: Arc<Policy>) {
        self.policies.push_back((index, policy));
        if self.policies.len() > REPLACED_MAX
            && let Some((index, _)) = self.policies.pop_front()
        {
            self.from = index;
        }
    }
}

impl State {
    /// Returns every policy in effect after `index`, including the current one, or `None` if the
    /// history is incomplete.
    pub fn policies_after(&self, index: LogIndex) -> Option<impl Iterator<Item = &Arc<Policy>>> {
        let replaced = self
            .replaced
            .policies
            .iter()
            .filter(move |(end, _)| *end > index)
            .map(|(_, policy)| policy);
        (index >= self.replaced.from).then(|| replaced.chain([self.policy()]))
    }

    pub(super) fn set_policy(
        &mut self,
        entry: Entry,
        command: SetPolicy,
    ) -> Result<CommandResult, Refusal> {
        let SetPolicy {
            expected_version,
            policy,
            next,
        } = command;
        let present = self.policy_in_force().clone();
        if present.version != expected_version {
            return Err(Refusal::PolicyChanged(present.version));
        }
        if *present.policy == policy {
            return Ok(CommandResult::once(StoredOutcome::Done(())));
        }
        self.follow_policy(entry, &present.policy, &policy, next)?;
        self.replaced.add(entry.index, present.policy.clone());
        let (longest_jwt_seconds, max_staleness_ms) =
            (self.longest_jwt_ttl_seconds(), policy.max_staleness_ms);
        self.tables.policy.put(
            present.replaced_by(policy, entry.at, longest_jwt_seconds),
            &mut self.ledger,
        );
        self.ledger.tell(Event::Policy { max_staleness_ms });
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn set_issuer(
        &mut self,
        entry: Entry,
        command: SetIssuer,
    ) -> Result<CommandResult, Refusal> {
        let SetIssuer {
            expected_version,
            issuer,
        } = command;
        let policy = self.policy_in_force().clone();
        if policy.version != expected_version {
            return Err(Refusal::PolicyChanged(policy.version));
        }
        let present = self.issuer().unwrap_or_default().to_owned();
        if present == issuer {
            return Ok(CommandResult::once(StoredOutcome::Done(())));
        }
        let mut earlier: Vec<String> = self
            .earlier_issuers()
            .filter(|known| *known != issuer)
            .map(str::to_owned)
            .collect();
        earlier.push(present);
        let too_many = earlier.len().saturating_sub(EARLIER_ISSUERS_MAX);
        earlier.drain(..too_many);
        self.tables.issuers.put(
            Issuers {
                present: issuer,
                earlier,
            },
            &mut self.ledger,
        );
        self.tables.policy.put(
            PolicyInForce {
                version: policy.version + 1,
                since: entry.at,
                ..PolicyInForce::clone(&policy)
            },
            &mut self.ledger,
        );
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn set_jwt_typ(
        &mut self,
        entry: Entry,
        command: SetJwtTyp,
    ) -> Result<CommandResult, Refusal> {
        let SetJwtTyp {
            expected_version,
            typ,
        } = command;
        let policy = self.policy_in_force().clone();
        if policy.version != expected_version {
            return Err(Refusal::PolicyChanged(policy.version));
        }
        if self.jwt_typ() != typ {
            self.tables.jwt_typ.put(typ, &mut self.ledger);
            self.tables.policy.put(
                PolicyInForce {
                    version: policy.version + 1,
                    since: entry.at,
                    ..PolicyInForce::clone(&policy)
                },
                &mut self.ledger,
            );
            // Every node must sign with the new header from now on.
            self.ledger.tell_once(Event::SigningKeys);
        }
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn set_settings(
        &mut self,
        entry: Entry,
        command: SetSettings,
    ) -> Result<CommandResult, Refusal> {
        let SetSettings {
            policy,
            issuer,
            jwt_typ,
            audit_entries_max,
            audit_retention_seconds,
        } = command;
        // Only this check and `set_policy` can fail, so the update is atomic.
        if audit_entries_max.is_some_and(|max| max > AUDIT_ENTRIES_MAX) {
            return Err(Refusal::AboveCap(AUDIT_ENTRIES_MAX));
        }
        let version = policy.expected_version;
        let mut done = self.set_policy(entry, policy)?;
        if let Some(issuer) = issuer {
            done = self.set_issuer(
                entry,
                SetIssuer {
                    expected_version: self.policy_in_force().version,
                    issuer,
                },
            )?;
        }
        if let Some(typ) = jwt_typ {
            done = self.set_jwt_typ(
                entry,
                SetJwtTyp {
                    expected_version: self.policy_in_force().version,
                    typ,
                },
            )?;
        }
        if let Some(max) = audit_entries_max {
            done = self.set_audit_entries_max(
                entry,
                SetAuditEntriesMax {
                    expected_version: self.policy_in_force().version,
                    max,
                },
            )?;
        }
        if let Some(seconds) = audit_retention_seconds {
            let limit = (seconds > 0).then_some(seconds);
            self.limit_audit_log(entry, |chain| chain.retention_seconds = limit);
        }
        // Each step incremented the version, but callers should see a single change.
        let changed = self.policy_in_force().clone();
        if changed.version > version {
            self.tables.policy.put(
                PolicyInForce {
                    version: version + 1,
                    ..PolicyInForce::clone(&changed)
                },
                &mut self.ledger,
            );
        }
        Ok(done)
    }

    /// Adapts the keyring to a new policy. The next key must use the policy's algorithm, and the
    /// signing key must record the longest JWT lifetime that it has used.
    fn follow_policy(
        &mut self,
        entry: Entry,
        old: &Policy,
        new: &Policy,
        next: Option<SigningKeyRecord>,
    ) -> Result<(), Refusal> {
        let mut keyring = Keyring::clone(self.keyring());
        let other_alg = old.jwt_alg != new.jwt_alg;
        if other_alg {
            // The new key must be encrypted with the same cluster secret as the signing key.
            // Otherwise, it was generated before a rewrap.
            let secret_id = keyring.signing().map(|signer| signer.wrapped.secret_id);
            let fits = |key: &SigningKeyRecord| {
                key.alg == new.jwt_alg && secret_id.is_none_or(|id| id == key.wrapped.secret_id)
            };
            let next = next.filter(|key| fits(key) && keyring.get(&key.kid).is_none());
            let next = next.ok_or(Refusal::KeyringChanged(keyring.generation))?;
            // The old next key has never signed, so it can be removed. The lead time restarts with
            // the new key.
            keyring
                .keys
                .retain(|key| !matches!(key.state, SigningKeyState::Next(())));
            keyring.keys.push(made(entry, next));
        }
        if let Some(signer) = keyring
            .keys
            .iter_mut()
            .find(|key| matches!(key.state, SigningKeyState::Signing(())))
        {
            signer.max_jwt_ttl_seconds = signer.max_jwt_ttl_seconds.max(new.jwt_ttl_seconds);
        }
        if other_alg {
            self.put_keyring(keyring);
        } else {
            // The keys are unchanged, so keep the generation to avoid invalidating in-flight
            // commands.
            self.tables.keyring.put(keyring, &mut self.ledger);
        }
        Ok(())
    }
}
