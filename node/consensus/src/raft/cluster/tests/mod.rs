//! Tests with several nodes.

mod dial;
mod large_entries;
