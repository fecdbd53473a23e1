//! A webhook receiver that records every message and can simulate failures.

use super::server::Server;
use super::unix_seconds;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use std::sync::Arc;

/// The clock skew that the Standard Webhooks libraries tolerate.
const TOLERANCE_SECONDS: u64 = 300;

/// A single webhook delivery attempt.
#[derive(Debug, Clone)]
pub struct WebhookMessage {
    /// The `webhook-id` header.
    pub id: String,
    /// The body, as it was signed.
    pub body: String,
    /// Whether the receiver responded with a 2xx status.
    pub is_accepted: bool,
    /// The `Authorization` header, or an empty string.
    pub authorization: String,
    timestamp: String,
    signatures: String,
}

impl WebhookMessage {
    /// Verifies the signature and timestamp according to Standard Webhooks. `secret` must start
    /// with `whsec_`.
    pub fn is_signed_with(&self, secret: &str) -> bool {
        let secret = secret.strip_prefix("whsec_").expect("the prefix");
        let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(secret).expect("base64"));
        let signing_input = format!("{}.{}.{}", self.id, self.timestamp, self.body);
        let signature = STANDARD.encode(hmac::sign(&key, signing_input.as_bytes()));
        let is_recent = |timestamp: i64| timestamp.abs_diff(unix_seconds()) <= TOLERANCE_SECONDS;
        let mut signatures = self.signatures.split(' ');
        self.timestamp.parse().is_ok_and(is_recent)
            && signatures.any(|candidate| candidate.strip_prefix("v1,") == Some(&signature))
    }
}

#[derive(Debug)]
struct Inbox {
    status: Option<u16>,
    messages: Vec<WebhookMessage>,
}

#[derive(Debug)]
pub struct MockReceiver {
    server: Server,
    inbox: Arc<Mutex<Inbox>>,
}

impl MockReceiver {
    /// Starts a receiver on a free port. `status` is as in [`Self::respond_with`].
    pub fn start(status: Option<u16>) -> Self {
        let messages = Vec::new();
        let inbox = Arc::new(Mutex::new(Inbox { status, messages }));
        let shared = inbox.clone();
        let server = Server::start(move |_, request| {
            let header = |name: &str| request.headers.get(name).cloned().unwrap_or_default();
            let mut inbox = shared.lock();
            let status = inbox.status;
            inbox.messages.push(WebhookMessage {
                id: header("webhook-id"),
                authorization: header("authorization"),
                timestamp: header("webhook-timestamp"),
                signatures: header("webhook-signature"),
                is_accepted: matches!(status, Some(200..300)),
                body: request.body,
            });
            status.map(|status| (status, String::new()))
        });
        Self { server, inbox }
    }

    pub fn url(&self) -> String {
        format!("{}/curfew", self.server.url())
    }

    /// Sets the status of subsequent responses. `None` closes each connection without a response.
    pub fn respond_with(&self, status: Option<u16>) {
        self.inbox.lock().status = status;
    }

    /// Returns all delivery attempts so far, in arrival order.
    pub fn messages(&self) -> Vec<WebhookMessage> {
        self.inbox.lock().messages.clone()
    }
}
