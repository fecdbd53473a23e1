//! Delivers revocations to webhook receivers, following the Standard Webhooks specification.

pub mod message;
pub mod sender;
