//! Verifies Curfew JWTs inside your service, without a network request for each JWT.
//!
//! A verifier follows the cluster's revocation feed. It accepts JWTs only while it can prove that
//! its state is at most `max_staleness` old, so it rejects a revoked JWT within that bound even
//! during a failure. [`StaleMode`] controls what it does when it has no such proof.
//!
//! ```no_run
//! # async fn serve(jwt: &str) -> Result<(), curfew_verifier::BuildError> {
//! use curfew_verifier::{Builder, Refused};
//!
//! // Reads the variables that `curfew applications add` prints.
//! let verifier = Builder::from_env()?.connect().await?;
//! match verifier.verify(jwt) {
//!     Ok(verified) => println!("hello {}", verified.claims().user_id),
//!     Err(Refused::Stale { retry_after_seconds }) => println!("503, come back in {retry_after_seconds} s"),
//!     Err(refused) => println!("401 {}", refused.code()),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! To log users in and manage their cookies, use the `curfew-sessions` crate.
//!
//! Optional features, all disabled by default:
//!
//! - `actix-web`: the `middleware::actix` middleware for actix-web.
//! - `tower`: the `middleware::tower` middleware for tower, axum, and hyper.
//! - `tls`: HTTPS connections to nodes. If the nodes use a private CA, see `Builder::ca_pem`.
//! - `jsonwebtoken-aws-lc`: enables jsonwebtoken's `aws_lc_rs` provider and verifies through it.
//!
//! The core is deterministic: [`clock`] and [`freshness`] calculate the lease, [`memory`] stores
//! revocations, [`jwt`] validates JWTs, and [`core`] combines them in the required order. `feed`
//! translates a node's messages into calls on the core, and `client` performs the I/O.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod build_error;
mod builder;
mod client;
pub mod clock;
pub mod core;
mod events;
pub mod feed;
#[cfg(test)]
mod fixtures;
pub mod freshness;
pub mod jwt;
mod key_refresh;
mod keys;
pub mod memory;
pub mod middleware;
mod rejection;
#[doc(hidden)]
pub mod seen;
mod session_id;
mod settings;
mod state;
mod status;
mod verified_jwt;
mod verifier;
mod watch;

pub use build_error::{BuildError, NODES_MAX};
pub use builder::Builder;
pub use client::Follower;
// Exported so that the Curfew CLI can load certificates and report TLS errors the same way.
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use client::{ca_certificates, tls_fault};
pub use events::{Fact, Loss, TlsFault};
pub use freshness::DRIFT_PPM;
pub use keys::{JWKS_MAX_BYTES, KEYS_MAX, KeysError};
pub use rejection::Refused;
pub use session_id::SessionId;
pub use settings::{LEEWAY_MAX, StaleMode};
pub use status::{Status, Verdicts};
pub use verified_jwt::Verified;
pub use verifier::Verifier;
pub use watch::{Ended, Reason, WATCHES_MAX, Watch};

#[doc(hidden)]
pub use build_error::ACCEPT_MAX;
#[doc(hidden)]
pub use builder::variables;
// Exported so that `curfew-sessions` shares the HTTP client, timers, and random numbers.
#[doc(hidden)]
pub use client::{HttpResponse, NodeClient, NodeRequest, jitter, nonce, sleep, timeout};
// Exported so that the sidecar can reread its files in the formats that the CLI accepts.
#[doc(hidden)]
pub use client::CredentialFiles;
#[doc(hidden)]
pub use keys::Keys;
#[doc(hidden)]
pub use settings::Settings;
