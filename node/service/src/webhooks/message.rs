//! Builds, signs, and posts one webhook message.

use crate::outbound::OutboundError;
use crate::service::Service;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_consensus::feed::{RevocationData, RevocationView};
use curfew_crypto::secret::DecryptError;
use curfew_model::command::NoteDelivery;
use curfew_model::domain::{
    ClusterId, LogIndex, Owner, Revocation, RevocationEntry, RevocationScope, Timestamp, Webhook,
    WebhookHeaders,
};
use curfew_platform::random;
use curfew_state::State;
use serde::Serialize;
use serde_json::json;

/// Keeps each message below 70 KB, because Express rejects bodies over 100 KB.
const REVOCATIONS_MAX: usize = 50;

/// Encodes a secret in the Standard Webhooks format.
pub fn encode_secret(secret: &[u8]) -> String {
    format!("whsec_{}", STANDARD.encode(secret))
}

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("the request to the URL failed: {0}")]
    Request(#[from] OutboundError),
    #[error("the node cannot decrypt the secret: {0}")]
    Secret(#[from] DecryptError),
    #[error("the webhook's secret was removed after a compromise; run `curfew webhooks rotate`")]
    NoSecret,
    #[error(
        "its header values were compromised; change them at the receiver, and run `curfew webhooks headers`"
    )]
    NoHeaders,
}

/// A revocation in the feed's format, plus the user's application.
#[derive(Serialize)]
struct RevocationPayload<'a> {
    #[serde(flatten)]
    revocation: RevocationView<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<&'a str>,
}

/// Returns the application that a revoked session's user belongs to. Other revocation scopes apply
/// to all applications.
fn find_user_application<'a>(revocation: &Revocation, state: &'a State) -> Option<&'a str> {
    let is_session = matches!(revocation.scope, RevocationScope::Session(_));
    let session = revocation.sessions.first().filter(|_| is_session)?;
    Some(&state.first_application(session.users)?.name)
}

/// A webhook message. Retries reuse the ID and body, with a new timestamp and signature.
pub struct OutgoingMessage {
    pub id: String,
    pub body: String,
}

#[derive(Clone, Copy)]
pub enum NextDelivery {
    /// A notice that messages up to this index were dropped.
    Gap(LogIndex),
    /// The messages for the log entry at this index.
    Entry(LogIndex),
}

impl OutgoingMessage {
    /// Returns the next messages to send, given the receiver's `progress`.
    pub fn next(
        (cluster, now): (ClusterId, Timestamp),
        state: &State,
        webhook: &Webhook,
        progress: &NoteDelivery,
    ) -> Option<(NextDelivery, Vec<Self>)> {
        let gap = webhook.dropped_through;
        if let Some(through) = gap.filter(|_| gap > progress.dropped_through) {
            return Some((
                NextDelivery::Gap(through),
                vec![Self::gap_notice(cluster, through, now)],
            ));
        }
        let entry = state.next_message(webhook, progress.cursor)?;
        Some((
            NextDelivery::Entry(entry.index),
            Self::from_entry(cluster, &entry, state),
        ))
    }

    fn from_entry(cluster: ClusterId, entry: &RevocationEntry, state: &State) -> Vec<Self> {
        let index = entry.index;
        let message = |(number, chunk): (usize, &[_])| {
            let payloads = chunk.iter().map(|revocation| RevocationPayload {
                revocation: RevocationView::new(entry, revocation),
                application: find_user_application(revocation, state),
            });
            let revocations: Vec<_> = payloads.collect();
            let id = match number {
                0 => format!("{cluster}_{index}"),
                _ => format!("{cluster}_{index}_{number}"),
            };
            Self::new(
                id,
                "session.revoked",
                entry.at,
                RevocationData { index, revocations },
            )
        };
        entry
            .revocations
            .chunks(REVOCATIONS_MAX)
            .enumerate()
            .map(message)
            .collect()
    }

    fn gap_notice(cluster: ClusterId, through: LogIndex, now: Timestamp) -> Self {
        let id = format!("{cluster}_{through}_dropped");
        Self::new(id, "events.dropped", now, json!({"through_index": through}))
    }

    pub fn test(webhook: &Webhook, now: Timestamp) -> Self {
        let id = format!("test_{}", random::request_id());
        Self::new(id, "webhook.test", now, json!({"webhook": webhook.name}))
    }

    fn new(id: String, kind: &str, at: Timestamp, data: impl Serialize) -> Self {
        let body = json!({"type": kind, "timestamp": at.to_string(), "data": data}).to_string();
        Self { id, body }
    }

    /// Makes a single delivery attempt.
    pub async fn send(self, service: &Service, webhook: &Webhook) -> Result<(), SendError> {
        let now = service.cluster.now();
        let owner = Owner::WebhookSecret(webhook.name.clone());
        let timestamp = now.unix_seconds().to_string();
        let signing_input = format!("{}.{timestamp}.{}", self.id, self.body);
        let mut signatures = Vec::new();
        for encrypted in webhook.active_secrets(now) {
            let key = hmac::Key::new(
                hmac::HMAC_SHA256,
                &service.secrets.decrypt(&owner, encrypted)?,
            );
            signatures.push(format!(
                "v1,{}",
                STANDARD.encode(hmac::sign(&key, signing_input.as_bytes()))
            ));
        }
        if signatures.is_empty() {
            return Err(SendError::NoSecret);
        }
        let mut headers = vec![
            ("webhook-id", self.id),
            ("webhook-timestamp", timestamp),
            ("webhook-signature", signatures.join(" ")),
        ];
        let WebhookHeaders { names, values } = &webhook.headers;
        if !names.is_empty() {
            let encrypted = values.as_ref().ok_or(SendError::NoHeaders)?;
            let values = service.secrets.decrypt(&owner, encrypted)?;
            let values = String::from_utf8_lossy(&values);
            let names = names.iter().map(String::as_str);
            headers.extend(names.zip(values.lines().map(str::to_owned)));
        }
        Ok(service
            .outbound
            .post(&webhook.url, &headers, self.body)
            .await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{SessionId, SessionScope};

    #[test]
    fn large_entry_is_split_into_multiple_messages() {
        let longest = || "\"".repeat(255);
        let scope = RevocationScope::Session(SessionScope {
            session_id: SessionId([1; 16]),
            user_id: longest(),
        });
        let entry = RevocationEntry {
            index: 7,
            at: Timestamp(0),
            until: Timestamp(0),
            revocations: vec![Revocation::new(scope, Some(longest())); 101],
        };
        let messages =
            OutgoingMessage::from_entry(ClusterId(0x7f3a_c210), &entry, &State::default());
        let actual = messages
            .iter()
            .map(|message| (&*message.id, message.body.matches("session_id").count()));
        let expected = [
            ("7f3ac210_7", 50),
            ("7f3ac210_7_1", 50),
            ("7f3ac210_7_2", 1),
        ];
        assert_eq!(actual.collect::<Vec<_>>(), expected);
        assert!(
            messages
                .iter()
                .all(|message| message.body.len() < 64 * 1024)
        );
    }
}
