//! Operator routes: the cluster and its members, the policy, signing keys, API keys, invitations,
//! backups, the audit log, recent activity, session search, and receipts.
//!
//! These routes expose all sessions, which is safe because an API key with `own_sessions` cannot
//! have their scopes.

pub(crate) mod activity;
pub(crate) mod api_keys;
pub(crate) mod applications;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod configuration;
pub(crate) mod connection;
pub(crate) mod delivery_status;
pub(crate) mod export;
pub(crate) mod fields;
pub(crate) mod import;
pub(crate) mod invitations;
pub(crate) mod keys;
pub(crate) mod policy;
pub(crate) mod providers;
pub(crate) mod receipts;
pub(crate) mod sessions;
pub(crate) mod webhook_messages;
pub(crate) mod webhooks;
