//! Delivers revocations to webhook receivers, following the Standard Webhooks specification.
//!
//! `state/src/apply/webhook.rs` keeps the outbox, and `service/src/outbound/` sends the requests.

pub mod message;
pub mod sender;
