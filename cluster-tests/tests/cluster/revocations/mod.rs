//! Revocations take effect on all nodes, and their confirmations are accurate.

mod accepting_while_stale;
mod confirmed_everywhere;
mod everywhere_under_faults;
mod providers_and_webhooks;
mod receipts_and_activity;
