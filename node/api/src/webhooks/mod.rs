//! Sends the revocations to the receivers of webhooks, by Standard Webhooks.

pub(crate) mod message;
pub(crate) mod sender;
