//! The errors that stop the demo.

use std::io;

/// Why the demo could not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// A port is in use, or not allowed.
    #[error("the shop cannot listen on {0}: {1}; choose another port with --port")]
    Port(String, io::Error),
    /// The folder of the demo or a process cannot be created.
    #[error("the demo cannot {0}: {1}")]
    Io(&'static str, io::Error),
    /// A node has ended, or was not ready in time.
    #[error("node {0} did not start: {1}")]
    Node(usize, String),
    /// The nodes refused a request that the demo needs.
    #[error("the nodes did not respond as expected: {0}")]
    Answer(String),
    /// The settings of a verifier are wrong.
    #[error("the verifier failed to start: {0}")]
    Verifier(String),
}
