//! Request handling that all routes share: admission, read consistency, proposing, retrying, and
//! confirming writes, and producing the response, log line, and metrics.
//!
//! Every request starts at `dispatch::handle_request`.

pub(crate) mod admission;
pub(crate) mod audit_guard;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod client_address;
pub(crate) mod confirm;
pub(crate) mod consistency;
pub(crate) mod console_cookie;
pub(crate) mod context;
pub(crate) mod dispatch;
pub(crate) mod handler;
mod hints;
pub(crate) mod idempotency;
mod oauth_client;
pub(crate) mod position;
pub(crate) mod receipt_quota;
pub(crate) mod response_cache;
pub(crate) mod route;
