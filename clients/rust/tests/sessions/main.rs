//! Behavior that `clients/suite` cannot observe or configure.

mod client;
mod middleware;
