//! Revocations take effect on all nodes, and their confirmations are accurate.

mod confirmation;
mod operations;
mod providers_and_webhooks;
mod random_faults;
mod receipts_and_activity;
mod stale_verifiers;
