//! The HTTP API of a node: two listeners, and one table of routes. A third listener speaks the
//! Redis protocol.
//!
//! This crate reads requests strictly, calls the [`actors`] and the cluster, and turns their results
//! into HTTP responses. It decides nothing about sessions. Between two requests, it keeps only
//! responses that are still the same (`request/kept_responses.rs`).
//!
//! The folders, each of which uses only those before it: `error`, `format`, `connection`,
//! `request`, `sessions`, `oauth`, `admin`, `console`, `store`, `redis`.

#![forbid(unsafe_code)]

pub mod actors;
mod admin;
mod connection;
mod console;
mod error;
mod format;
mod health;
mod listeners;
mod oauth;
mod openapi;
mod redis;
mod request;
mod routes;
mod sessions;
mod starting;
mod store;

pub use admin::policy::{AlgName, Exchange, LimitName, NamedSettings};
pub use connection::certificate::{Certificate, CertificateError, crypto_provider};
pub use connection::tls::ListenerTls;
pub use error::{CURFEW_ERROR, Kind, Problem};
pub use listeners::{ListenerDeps, Listeners, TlsOfListeners};
pub use redis::listener::RedisListener;
pub use request::call::Effect;
pub use request::client_address::IpNetwork;
pub use request::context::{ApiDeps, HttpSettings, SigningKeySource};
pub use request::route::{ListenerName, Route, RouteAccess, status_unavailable};
pub use request::scope::ApiScope;
pub use routes::ROUTES;
pub use starting::StartProgress;

// The CLI uses the same cryptography for its connections, and reads JSON files as strictly as the
// API reads bodies.
pub use format::json::{canonical, read_value};

// A scheduled backup is made like one that is requested.
pub use admin::backup::{begin_backup, note_backup};

// The sidecar gives the same responses.
pub use connection::server::RunningServer;
pub use format::query::Query;
pub use health::{Condition, alive, readiness, scraped};
pub use request::body::object_of;
pub use request::enter::{RequestIds, asks_for_upgrade, seal};
pub use sessions::forward_auth::passed;
