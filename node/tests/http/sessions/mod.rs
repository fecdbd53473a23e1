//! Tests for the session routes.

mod anonymous;
mod application_revocation;
mod attacks;
mod browsers;
mod custom_tokens;
mod devices;
mod idempotency;
mod immediate_changes;
mod impersonation;
mod lifecycle;
mod own_sessions;
mod provisional;
mod refresh;
mod rejections;
mod response_cache;
mod revocation_targets;
mod session_data;
mod validation;
