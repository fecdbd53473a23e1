//! Multi-node tests.

mod connections;
