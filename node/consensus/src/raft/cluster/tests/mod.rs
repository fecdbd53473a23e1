//! Multi-node tests.

mod dial;
