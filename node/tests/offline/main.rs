//! Tests that need neither a running node nor another program: stored formats, properties of the
//! state machine, and consistency between the code, the configuration files, and the documentation.

mod archive;
mod config_reference;
mod golden;
mod key_rotation;
mod links;
mod monitoring;
mod quoted_messages;
mod reference;
mod replay;
mod tidy;
