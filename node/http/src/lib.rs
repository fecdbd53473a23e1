//! A node's HTTP API, which consists of two listeners and one route table.
//!
//! The listeners parse requests strictly, call the session service, and convert its results to
//! responses. The only state that they keep between requests is a response cache
//! (`request/response_cache.rs`).

#![forbid(unsafe_code)]

mod error_response;
mod format;
mod listeners;
#[expect(missing_docs, reason = "see `types`")]
mod request;
mod router;
mod routes;
#[cfg(test)]
#[path = "../../service/src/sample.rs"]
mod sample;
mod server;
mod starting;
pub mod types;

pub use error_response::{CURFEW_ERROR, problem_response};
pub use listeners::{HttpListeners, ListenerDeps};
pub use request::call::Effect;
pub use request::context::{ApiDeps, HttpSettings};
pub use request::route::{ListenerName, Route, RouteAccess, status_unavailable};
pub use routes::admin::policy::{AlgName, Exchange, LimitName, NamedSettings};
pub use routes::table::ROUTES;
pub use starting::StartProgress;

// Shared with scheduled backups.
pub use routes::admin::backup::{begin_backup, note_backup};

// The demo page reuses the console's `programs.js`.
pub use routes::console::page::console_file;

// Shared with the sidecar, which returns the same responses.
pub use format::query::Query;
pub use request::body::object_of;
pub use request::enter::{RequestIds, asks_for_upgrade, seal};
pub use routes::forward_auth::passed;
pub use routes::health::{Condition, alive, readiness, scraped};
pub use server::{answering, start_http};
