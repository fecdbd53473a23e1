//! Writes, signs and posts one message.

use crate::outbound::CallError;
use crate::service::node::Service;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_base::dice;
use curfew_base::secret::UnwrapError;
use curfew_consensus::feed::{RevocationData, RevocationShape};
use curfew_core::domain::{ClusterId, LogIndex, Moment, Owner, RevocationEntry, Webhook};
use serde::Serialize;
use serde_json::json;

/// A secret as the libraries of receivers take it.
pub(crate) fn secret_text(secret: &[u8]) -> String {
    format!("whsec_{}", STANDARD.encode(secret))
}

/// Why a receiver does not have a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("the call to the URL failed: {0}")]
    Call(#[from] CallError),
    #[error("the node cannot decrypt the secret: {0}")]
    Secret(#[from] UnwrapError),
    #[error("the webhook has had no secret since a theft; run `curfew webhooks rotate`")]
    NoSecret,
}

/// A message. Each attempt has the same id and body, and its own time and signature.
pub(crate) struct Message {
    id: String,
    body: String,
}

impl Message {
    pub(super) fn revoked(cluster: ClusterId, entry: &RevocationEntry) -> Self {
        let shapes = entry
            .revocations
            .iter()
            .map(|it| RevocationShape::new(entry, it));
        let data = RevocationData {
            index: entry.index,
            revocations: shapes.collect::<Vec<_>>(),
        };
        Self::new(
            format!("{cluster}_{}", entry.index),
            "session.revoked",
            entry.at,
            data,
        )
    }

    pub(super) fn dropped(cluster: ClusterId, through: LogIndex, now: Moment) -> Self {
        let id = format!("{cluster}_{through}_dropped");
        Self::new(id, "events.dropped", now, json!({"through_index": through}))
    }

    pub(crate) fn test(webhook: &Webhook, now: Moment) -> Self {
        let id = format!("test_{}", dice::request_id());
        Self::new(id, "webhook.test", now, json!({"webhook": webhook.name}))
    }

    fn new(id: String, kind: &str, at: Moment, data: impl Serialize) -> Self {
        let body = json!({"type": kind, "timestamp": at.to_string(), "data": data}).to_string();
        Self { id, body }
    }

    /// Makes one attempt.
    pub(crate) async fn send(self, service: &Service, webhook: &Webhook) -> Result<(), SendError> {
        let (now, owner) = (
            service.cluster.now(),
            Owner::WebhookSecret(webhook.name.clone()),
        );
        let timestamp = now.unix_seconds().to_string();
        let signed = format!("{}.{timestamp}.{}", self.id, self.body);
        let mut signatures = Vec::new();
        for sealed in webhook.secrets_at(now) {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &service.secrets.decrypt(&owner, sealed)?);
            signatures.push(format!(
                "v1,{}",
                STANDARD.encode(hmac::sign(&key, signed.as_bytes()))
            ));
        }
        if signatures.is_empty() {
            return Err(SendError::NoSecret);
        }
        let headers = [
            ("webhook-id", self.id),
            ("webhook-timestamp", timestamp),
            ("webhook-signature", signatures.join(" ")),
        ];
        Ok(service
            .outbound
            .post(&webhook.url, &headers, self.body)
            .await?)
    }
}
