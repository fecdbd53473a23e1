//! The errors that stop the demo.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// A port is in use, or not allowed.
    #[error("the shop cannot listen on {0}: {1}; choose another port with --port")]
    Port(String, io::Error),
    #[error("the demo cannot {0}: {1}")]
    Io(&'static str, io::Error),
    /// A node exited or did not become ready in time.
    #[error("node {0} did not start: {1}")]
    Node(usize, String),
    #[error("the nodes did not respond as expected: {0}")]
    UnexpectedResponse(String),
    #[error("the verifier failed to start: {0}")]
    Verifier(String),
}
