//! The HTTP API of a node: two listeners, and one table of routes. A third listener speaks the
//! Redis protocol.
//!
//! The listeners read requests strictly, call one session service (`service/`), and turn its results
//! into responses. Between two requests, they keep only responses that are still the same
//! (`request/kept_responses.rs`).
//!
//! The folders, each of which uses only those before it: `error`, `format`, `connection`,
//! `outbound`, `findings`, `service`, `request`, `sessions`, `oauth`, `webhooks`, `admin`,
//! `console`, `redis`.

#![forbid(unsafe_code)]

pub mod actors;
#[expect(missing_docs, reason = "see `types`")]
mod admin;
mod ca;
mod checkup;
mod connection;
mod console;
#[expect(missing_docs, reason = "see `types`")]
mod error;
mod findings;
mod format;
#[expect(missing_docs, reason = "see `types`")]
mod health;
mod listeners;
mod oauth;
mod openapi;
mod outbound;
mod providers;
mod redis;
#[expect(missing_docs, reason = "see `types`")]
mod request;
mod router;
mod routes;
mod service;
#[expect(missing_docs, reason = "see `types`")]
mod sessions;
mod starting;
pub mod types;
mod webhooks;

pub use admin::policy::{AlgName, Exchange, LimitName, NamedSettings};
pub use connection::certificate::{Certificate, CertificateError, crypto_provider};
pub use connection::tls::{IssuedCertificate, ListenerTls};
pub use error::response::CURFEW_ERROR;
pub use error::{Kind, Problem};
pub use format::network::IpNetwork;
pub use listeners::{ListenerDeps, Listeners, TlsOfListeners};
pub use outbound::OutboundRules;
pub use redis::listener::{RedisListener, SentinelListener};
pub use request::call::Effect;
pub use request::context::{ApiDeps, HttpSettings};
pub use request::route::{ListenerName, Route, RouteAccess, status_unavailable};
pub use routes::ROUTES;
pub use service::node::SigningKeySource;
pub use service::scope::ApiScope;
pub use starting::StartProgress;

// The CLI uses the same cryptography for its connections, and reads JSON files as strictly as the
// API reads bodies.
pub use format::json::{canonical, read_value};

// A scheduled backup is made like one that is requested.
pub use admin::backup::{begin_backup, note_backup};

// The page of the demo shows the same programs as the console.
pub use console::page::console_file;

// The sidecar gives the same responses.
pub use connection::server::{RunningServer, answering};
pub use format::query::Query;
pub use health::{Condition, alive, readiness, scraped};
pub use request::body::object_of;
pub use request::enter::{RequestIds, asks_for_upgrade, seal};
pub use sessions::forward_auth::passed;
