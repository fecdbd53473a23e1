//! `curfew verifier`: the verifier as a separate process, for services in any language.
//!
//! The sidecar is the library `curfew_verifier` behind an HTTP listener. The sidecar stores nothing
//! and is not a member of a cluster. It reports request errors in the same format as the nodes. No
//! token appears in a log line or a response.

mod answers;
mod measure;
mod server;
mod settings;

pub use server::{Sidecar, SidecarError};
pub use settings::SidecarSettings;
