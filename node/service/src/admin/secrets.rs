//! Moves the cluster to a new cluster secret: re-encrypts what the old one protects, or revokes it
//! after a leak.

use super::signing_keys::{ATTEMPTS_MAX, is_keyring_conflict};
use crate::audit::AuditContext;
use crate::call::ServiceCall;
use crate::configuration::Change;
use crate::error::{Problem, problems};
use crate::rewrap;
use crate::write::AppliedWrite;
use curfew_consensus::propose::NotApplied;
use curfew_consensus::raft::RewrapPlan;
use curfew_crypto::secret::{SecretRing, hex};
use curfew_model::command::{Command, Rejection, RevokeExposed};
use curfew_model::domain::EncryptedKind;
use curfew_state::EncryptedPage;
use std::time::Duration;

/// How long to wait for each rewrap entry to be applied locally.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Each write fails if it is not allowed or not applied, or if its outcome is unknown.
impl ServiceCall<'_> {
    /// Re-encrypts the signing keys with this node's active secret. Also returns their IDs.
    pub async fn rewrap_signing_keys(self) -> Result<(AppliedWrite, Vec<String>), Problem> {
        let cluster = &self.service.cluster;
        for _ in 0..ATTEMPTS_MAX {
            let RewrapPlan {
                secret_id, command, ..
            } = cluster.prepare_rewrap().await?;
            let kids: Vec<_> = command.wrapped.iter().map(|(kid, _)| kid.clone()).collect();
            if kids.is_empty() {
                return Ok((self.record_for_retries(cluster.last_applied()).await, kids));
            }
            let command = Command::RewrapSigningKeys(command);
            let applied = self.propose(command, None).await?;
            if !is_keyring_conflict(&applied.outcome) {
                let write = AppliedWrite::from_applied(applied)?;
                let (secret, keys, index) = (hex(&secret_id), kids.len(), write.index);
                tracing::info!(secret, keys, index, "the signing keys were rewrapped");
                return Ok((write, kids));
            }
        }
        Err(problems::from_rejection(Rejection::KeyringChanged(0)).mark_final())
    }

    /// Re-encrypts all values of one kind, one log entry at a time.
    pub async fn rewrap_values(self, kind: EncryptedKind) -> Result<(), Problem> {
        let mut from = 0;
        while let Some((reseal, next)) = self
            .scan_encrypted(move |ring, read| {
                rewrap::next_command(ring, kind, from, |from| read(kind, from))
            })
            .await?
        {
            let call = self.without_idempotency();
            let write = call.write(Command::Reseal(reseal), None).await?;
            // Wait for this entry, so that the next batch sees values that earlier writes have
            // moved.
            let cluster = &self.service.cluster;
            cluster.wait_for_applied(write.index, APPLY_TIMEOUT).await?;
            from = next;
        }
        Ok(())
    }

    /// Scans the encrypted values on a blocking thread, holding the state lock for one batch at a
    /// time.
    pub async fn scan_encrypted<T: Send + 'static>(
        self,
        work: impl FnOnce(&SecretRing, &dyn Fn(EncryptedKind, u64) -> EncryptedPage) -> T
        + Send
        + 'static,
    ) -> Result<T, Problem> {
        let ring = self.service.secrets.clone();
        let view = self.service.cluster.view().clone();
        let now = self.now();
        let scan = move || {
            work(&ring, &|kind, from| {
                view.read().encrypted_values(kind, from, now)
            })
        };
        let result = tokio::task::spawn_blocking(scan).await;
        result.map_err(|_| NotApplied::Draining.into())
    }

    /// Revokes everything that an attacker could use with a copy of the data and the old secret.
    pub async fn revoke_exposed(self, revoke: RevokeExposed) -> Result<AppliedWrite, Problem> {
        // A failure doesn't stop the recovery, because deleting the leaked secrets matters more.
        let audit = AuditContext::default();
        let call = ServiceCall {
            audit: &audit,
            ..self.without_idempotency()
        };
        if let Err(problem) = call.configure(&Change::RevokeWebhookSecrets, false).await {
            let error = problem.detail();
            tracing::warn!(
                error,
                "a file could restore the old secrets of the webhooks"
            );
        }
        let secret = hex(&revoke.secret_id);
        let write = self.write(Command::RevokeExposed(revoke), None).await?;
        tracing::warn!(
            secret,
            index = write.index,
            by = %self.caller.name(),
            "audit: replaced the leaked cluster secret, the signing keys and the root API key"
        );
        Ok(write)
    }
}
