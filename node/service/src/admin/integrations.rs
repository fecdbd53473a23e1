//! Adds, changes, and removes identity providers and webhooks.

use crate::call::ServiceCall;
use crate::error::{Problem, problems};
use crate::webhooks::message::encode_secret;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::hash_api_key;
use curfew_model::command::{ChangeWebhook, Command, Declare, Rejection, WebhookChange};
use curfew_model::domain::{Owner, Provider, SecretHash, Webhook, WebhookSecret};

/// The hashes by which the state remembers a secret: for this webhook, and for any webhook. They
/// differ because webhooks may share a secret while it is valid.
pub type SecretHashes = [SecretHash; 2];

#[must_use]
pub fn hash_webhook_secret(name: &str, secret: &[u8]) -> SecretHashes {
    [name, ""].map(|name| hash_api_key(&format!("{name} {}", encode_secret(secret))))
}

/// Each write fails if it is not allowed or not applied, or if its outcome is unknown.
impl ServiceCall<'_> {
    pub async fn add_provider(self, provider: Provider) -> Result<AppliedWrite, Problem> {
        // Fetching the provider's metadata may have taken a while.
        self.revalidate_caller()?;
        let command = Command::AddProvider(Box::new(provider));
        self.write(command, None).await
    }

    pub async fn remove_provider(self, name: &str) -> Result<AppliedWrite, Problem> {
        if self.state().provider(name).is_none() {
            return Err(problems::from_rejection(Rejection::UnknownProvider));
        }
        self.audit
            .set_target(Some(format!("provider {name}")), None);
        let command = Command::RemoveProvider(name.to_owned());
        self.write(command, None).await
    }

    /// `issued_secret` is the secret that the response will contain.
    pub async fn change_webhook(
        self,
        name: &str,
        change: WebhookChange,
        issued_secret: Option<[u8; 32]>,
    ) -> Result<AppliedWrite, Problem> {
        let drops_secrets = matches!(change, WebhookChange::Rotate(_) | WebhookChange::Remove);
        let webhook = self.state().webhook(name).cloned();
        let name = name.to_owned();
        let command = Command::ChangeWebhook(ChangeWebhook { name, change });
        self.authorize(command.rules().permission)?;
        if let Some(webhook) = webhook.filter(|_| drops_secrets) {
            self.remember_webhook_secrets(&webhook).await;
        }
        self.write(command, issued_secret).await
    }

    /// Returns each of the webhook's secrets that this node can decrypt, with its hashes.
    #[must_use]
    pub fn hashed_webhook_secrets(self, webhook: &Webhook) -> Vec<(SecretHashes, &WebhookSecret)> {
        let owner = Owner::WebhookSecret(webhook.name.clone());
        let secrets = webhook.secrets.iter().filter_map(|secret| {
            let plaintext = self.service.secrets.decrypt(&owner, &secret.sealed).ok()?;
            Some((hash_webhook_secret(&webhook.name, &plaintext), secret))
        });
        secrets.collect()
    }

    /// Keeps a declaration from reviving the secrets that are about to be dropped. A failure doesn't
    /// stop the caller, because dropping a leaked secret matters more.
    pub(super) async fn remember_webhook_secrets(self, webhook: &Webhook) {
        let secrets = self.hashed_webhook_secrets(webhook);
        for hash in secrets.into_iter().flat_map(|(hashes, _)| hashes) {
            let is_used = self.state().is_secret_used(&hash);
            let command = Command::Declare(Declare::WebhookSecret(hash));
            if !is_used && let Err(problem) = self.without_idempotency().write(command, None).await
            {
                let (webhook, error) = (&webhook.name, problem.detail());
                tracing::warn!(
                    webhook,
                    error,
                    "a declaration could restore the webhook's old secret"
                );
            }
        }
    }
}
