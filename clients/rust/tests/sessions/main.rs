//! Behavior that `clients/suite` cannot observe or configure.

mod client;
mod data;
mod middleware;
mod requests;
mod selectors;
mod site;
mod streams;
