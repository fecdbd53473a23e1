//! A node's HTTP API, which consists of two listeners and one route table.
//!
//! The listeners parse requests strictly, call the session service, and convert its results to
//! responses. The only state that they keep between requests is a response cache
//! (`request/response_cache.rs`).

#![forbid(unsafe_code)]

mod error_response;
mod format;
mod listeners;
mod request;
mod router;
mod routes;
mod server;
mod startup;
#[cfg(test)]
#[path = "../../service/src/test_fixtures.rs"]
mod test_fixtures;
pub mod types;

pub use error_response::{CURFEW_ERROR, problem_response};
pub use listeners::{HttpListeners, ListenerDeps};
pub use request::call::Effect;
pub use request::context::{ApiDeps, HttpSettings};
pub use request::route::{ListenerName, Route, RouteAccess, unavailable_status};
pub use routes::table::{ROUTES, openapi_document};
pub use startup::StartupProgress;

// Shared with the CLI.
pub use format::percent::{percent_decode, percent_encode};

// The demo page reuses the console's `programs.js`.
pub use routes::console::assets::console_file;

// Shared with the sidecar, which returns the same responses.
pub use format::query::Query;
pub use request::body::read_json_object;
pub use request::dispatch::{RequestIds, add_common_headers, is_upgrade_request};
pub use routes::forward_auth::allow_response;
pub use routes::health::{Condition, liveness_response, metrics_response, readiness_response};
pub use server::{handler_service, start_http};
