//! Sends the revocations to the receivers of webhooks, by Standard Webhooks.

pub mod message;
pub mod sender;
