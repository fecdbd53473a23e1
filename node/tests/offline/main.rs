//! Tests that need neither a running node nor another program: stored formats, properties of the
//! state machine, and consistency between the code, the configuration files, and the documentation.

mod archive;
mod golden;
mod links;
mod log_targets;
mod monitoring;
mod reference;
mod replay;
mod rotation;
mod tidy;
