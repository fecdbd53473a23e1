//! Rotates and withdraws signing keys, and changes the CAs.

use crate::actors::NextSigningKey;
use crate::call::ServiceCall;
use crate::error::{Problem, problems};
use crate::write::AppliedWrite;
use curfew_model::command::{Command, Outcome, Rejection, RotateSigningKey, WithdrawSigningKey};
use curfew_model::domain::CaChange;
use curfew_telemetry::names;

/// Maximum attempts at an update that conflicts with concurrent keyring updates.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// Each operation fails if it is not allowed or not applied, or if its outcome is unknown.
impl ServiceCall<'_> {
    /// Replaces the signing key with the next key. Fails if `expected_kid` no longer signs, so that
    /// two simultaneous requests rotate only once.
    pub async fn rotate_signing_key(
        self,
        expected_kid: Option<&str>,
        force: bool,
    ) -> Result<AppliedWrite, Problem> {
        let update = self.update_keyring(|NextSigningKey { keyring, key }| {
            let generation = keyring.generation;
            if keyring.signing().map(|signer| &*signer.kid) != expected_kid {
                return Err(problems::from_rejection(Rejection::KeyringChanged(
                    generation,
                )));
            }
            Ok(Command::RotateSigningKey(RotateSigningKey {
                generation,
                force,
                next: key,
            }))
        });
        let write = update.await?;
        metrics::counter!(names::KEYS_ROTATED_TOTAL).increment(1);
        let (index, by) = (write.index, self.caller.name());
        tracing::info!(index, %by, "the signing key was rotated");
        Ok(write)
    }

    /// Invalidates a key and all JWTs that it signed. This is idempotent.
    pub async fn withdraw_signing_key(
        self,
        kid: &str,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        let mut was_valid = false;
        let update = self.update_keyring(|NextSigningKey { keyring, key }| {
            was_valid = keyring.can_verify(kid);
            Ok(Command::WithdrawSigningKey(WithdrawSigningKey {
                generation: keyring.generation,
                kid: kid.to_owned(),
                next: key,
                reason: reason.map(str::to_owned),
            }))
        });
        let write = update.await?;
        if was_valid {
            metrics::counter!(names::KEYS_WITHDRAWN_TOTAL).increment(1);
            let (index, by) = (write.index, self.caller.name());
            tracing::warn!(index, %by, kid, "a signing key was withdrawn");
        }
        Ok(write)
    }

    /// `ca` is the name of the affected CA.
    pub async fn change_ca(self, change: CaChange, ca: &str) -> Result<AppliedWrite, Problem> {
        self.audit.set_target(Some(ca.to_owned()), None);
        let step = change.variant();
        let write = self.write(Command::ChangeCa(change), None).await?;
        let (index, by) = (write.index, self.caller.name());
        tracing::info!(step, ca, index, %by, "the CAs were updated");
        Ok(write)
    }

    /// Generates a next key and proposes a keyring update with it, retrying on conflict.
    async fn update_keyring(
        self,
        mut build_command: impl FnMut(NextSigningKey) -> Result<Command, Problem>,
    ) -> Result<AppliedWrite, Problem> {
        let mut attempts = 1;
        loop {
            let next_key = self.service.actors.generate_next_key().await?;
            let applied = self.propose(build_command(next_key)?, None).await?;
            if attempts == ATTEMPTS_MAX || !is_keyring_conflict(&applied.outcome) {
                return AppliedWrite::from_applied(applied);
            }
            attempts += 1;
            self.catch_up().await?;
        }
    }
}

pub(super) fn is_keyring_conflict(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::KeyringChanged(_)))
}
