//! Tests with several nodes.

mod dial;
