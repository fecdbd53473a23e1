//! `curfew verifier`: the verifier as a separate process, for services in any language.
//!
//! The sidecar serves `curfew_verifier` over HTTP. It stores nothing and is not a cluster member.
//! It uses the same error format as the nodes, and never includes tokens in logs or responses.

mod handlers;
mod server;
mod settings;
mod telemetry;

pub use server::{Sidecar, SidecarError};
pub use settings::SidecarSettings;
