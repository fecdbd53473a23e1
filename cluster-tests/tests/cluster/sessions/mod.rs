//! The session lifecycle is consistent across nodes.

mod idempotency;
mod idle_timeout;
mod impersonation;
mod memory_limit;
mod parallel_refreshes;
mod policy;
mod refresh_tokens;
mod replication_lag;
mod retry_after_revocation;
mod sessions_per_user;
